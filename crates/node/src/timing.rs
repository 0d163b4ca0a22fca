//! The node's timeouts and intervals. Those that depend on limits of other crates come from the crate `timing`.

use std::time::Duration;

pub(crate) use timing::{
    ELECTION_TIMEOUT, HAND_OVER_WAIT_MAX, HEARTBEAT, NODE_LEASE, NODE_LEASE_MARGIN, RAFT_LEASE_AND_MARGIN,
    RENEWAL_INTERVAL, RENEWAL_WAIT_MAX,
};

/// The timeout for asking a voter for its state hash.
pub(crate) const HASH_WAIT_MAX: Duration = Duration::from_millis(300);
/// How long a node's report that it suspects the cache group stays valid.
pub(crate) const SUSPICION_AGE_MAX: Duration = Duration::from_millis(1_500);
/// The most time between two checks of the cache group that counts toward suspecting it. A longer gap means that this
/// process was paused.
pub(crate) const SUSPICION_GAP_MAX: Duration = Duration::from_millis(500);
/// The interval at which tasks poll for changes of leadership, membership and feature level.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A member that has replied within this time counts as alive.
pub(crate) const CONTACT_AGE_MAX: Duration = Duration::from_millis(1_500);
/// The timeout of a membership change in the cache group.
pub(crate) const CHANGE_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long the removal of a node waits for the registry to ban that node.
pub(crate) const BAN_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long the removal of a node waits for the cache group to remove that node too.
pub(crate) const CACHE_WAIT_MAX: Duration = Duration::from_secs(5);
/// The timeout of one read, proposal or peer request of a background task.
pub(crate) const STEP_WAIT_MAX: Duration = Duration::from_secs(5);
/// A cache leader that has lost contact with the `values` group transfers its leadership. If it is elected again within
/// this time, it stays the leader.
pub(crate) const HAND_OVER_PAUSE: Duration = Duration::from_secs(10);
/// The interval at which a waiting node logs what it is waiting for.
pub(crate) const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(30);
/// The pause between two requests to join the cluster, and between two handshakes to one address.
pub(crate) const JOIN_PAUSE: Duration = Duration::from_millis(200);
/// The interval at which a member without a leader repeats its request to join. It is longer than an election, which is
/// the usual reason for having no leader.
pub(crate) const REJOIN_PAUSE: Duration = Duration::from_secs(3);
/// The interval at which a starting node checks whether it is ready to serve.
pub(crate) const READY_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long the leader holds back its reply to a share report while the node's shares are unchanged (a long poll).
pub(crate) const SHARES_HOLD: Duration = Duration::from_millis(100);
/// The minimum time between two share reports of a node.
pub(crate) const SHARES_PAUSE: Duration = Duration::from_millis(2);
/// The time that each scope that the node tracks adds to [`SHARES_PAUSE`].
pub(crate) const SHARES_PAUSE_PER_SCOPE: Duration = Duration::from_micros(25);
/// The interval at which a founder that is still alone checks whether its cluster existed before.
pub(crate) const FOUNDING_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node that is about to found its cluster waits for each peer's status. Resolving the peer's name may take
/// seconds.
pub(crate) const FOUNDING_WAIT_MAX: Duration = Duration::from_secs(5);
