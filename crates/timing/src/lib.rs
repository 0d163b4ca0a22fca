//! The time limits that depend on each other, and their relations. The comment on each assertion says what breaks
//! without it. A limit that concerns one file stays in that file.

use std::time::Duration;

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Durations cannot be added or compared in a constant, so the assertions use milliseconds.
const fn ms(time: Duration) -> u64 {
    time.as_millis() as u64
}

// Elections. Short timeouts speed up failover. Long ones keep a busy machine from being taken for dead.

/// The interval between a Raft leader's heartbeats.
pub const HEARTBEAT: Duration = millis(50);
/// The minimum time without a heartbeat before an election.
pub const ELECTION_TIMEOUT: Duration = millis(175);
/// The length of a Raft leader's lease, and the maximum time without a heartbeat before an election.
const RAFT_LEASE: Duration = ELECTION_TIMEOUT.saturating_mul(2);
/// The margin that is added to a Raft leader's lease for clock drift between members.
pub const LEASE_MARGIN: Duration = millis(50);
/// The time after which a Raft leader's lease has certainly ended.
pub const RAFT_LEASE_AND_MARGIN: Duration = RAFT_LEASE.saturating_add(LEASE_MARGIN);
/// How long a read or a write waits for a leader to be elected.
pub const LEADER_WAIT_MAX: Duration = millis(2_000);
/// How long a member waits for a peer that is alive to sync its log. It covers the sync in progress and the next, of a second each.
pub const SLOW_DISK_WAIT_MAX: Duration = millis(3_000);
/// A member of the cache group takes detours once its group's last quorum is this old.
pub const DETOUR_AFTER: Duration = millis(800);
/// The lower bound of the setting `cache_reset_after_ms`.
pub const CACHE_RESET_AFTER_MIN: Duration = millis(1_000);

// One or two late heartbeats would cause an election.
const _: () = assert!(3 * ms(HEARTBEAT) < ms(ELECTION_TIMEOUT));
// An ordinary election would fail requests, or start detours.
const _: () = assert!(ms(RAFT_LEASE_AND_MARGIN) < ms(LEADER_WAIT_MAX) && ms(RAFT_LEASE_AND_MARGIN) < ms(DETOUR_AFTER));
// The Cache would be discarded before a detour could save it.
const _: () = assert!(ms(DETOUR_AFTER) < ms(CACHE_RESET_AFTER_MIN));

// Node leases.

/// How long a node may serve clients, counted from the moment it sent its lease renewal.
pub const NODE_LEASE: Duration = millis(3_000);
/// The margin for clock drift that the leader adds to each node lease it grants.
pub const NODE_LEASE_MARGIN: Duration = millis(150);
/// The interval between a node's lease renewals.
pub const RENEWAL_INTERVAL: Duration = millis(250);
/// The timeout of a lease renewal, and of other short requests to a peer.
pub const RENEWAL_WAIT_MAX: Duration = millis(1_000);
/// The timeout of an operator's membership change.
pub const MEMBERSHIP_WAIT_MAX: Duration = millis(12_000);

// One lost renewal and an election would cost every node its lease.
const _: () = assert!(2 * ms(RENEWAL_INTERVAL) + ms(RENEWAL_WAIT_MAX) + ms(RAFT_LEASE_AND_MARGIN) < ms(NODE_LEASE));
// The removal of a dead node, which waits for its lease to expire, would always time out.
const _: () = assert!(ms(NODE_LEASE) + ms(NODE_LEASE_MARGIN) < ms(MEMBERSHIP_WAIT_MAX));

// Contact with the leader.

/// A leader whose last quorum is younger than this works. A commit that times out then was only slow.
pub const QUORUM_AGE_MAX: Duration = millis(250);
/// A leader that has been silent for this long gets no forwarded commands. They would end with an unknown outcome.
pub const LEADER_SILENCE_MAX: Duration = millis(300);
/// A follower asks the leader for a read index at least this often, even without a read. The requests show the leader
/// that the follower reaches it, and the responses show the follower that it is up to date.
pub const FOLLOWER_IDLE_MAX: Duration = millis(1_100);
/// A member that has sent no request for this long does not reach the leader.
pub const REQUEST_AGE_MAX: Duration = millis(2_500);
/// A member that was last in touch with its group this long ago is in an outage.
pub const TOUCH_AGE_MAX: Duration = millis(3_000);
/// How long waiting clients outlast an outage of their node or store.
pub const OUTAGE_TIME_MAX: Duration = millis(5_000);
/// For Sentinel, a node that has not answered for this long is down, and a leader without a quorum leads no more.
pub const DOWN_AFTER: Duration = millis(1_500);

// One or two late heartbeats would make a healthy leader look lost.
const _: () = assert!(3 * ms(HEARTBEAT) < ms(QUORUM_AGE_MAX) && 3 * ms(HEARTBEAT) < ms(LEADER_SILENCE_MAX));
// One lost request of an idle follower would count against the leader.
const _: () = assert!(2 * ms(FOLLOWER_IDLE_MAX) < ms(REQUEST_AGE_MAX));
// An election would put an idle follower out of touch.
const _: () = assert!(ms(FOLLOWER_IDLE_MAX) + ms(RAFT_LEASE_AND_MARGIN) < ms(TOUCH_AGE_MAX));
// An election would end waiting clients, or make Sentinel announce a leader as down that keeps its place.
const _: () = assert!(ms(LEADER_WAIT_MAX) < ms(OUTAGE_TIME_MAX) && ms(RAFT_LEASE_AND_MARGIN) < ms(DOWN_AFTER));

// The time of a Redis command.

/// Some Redis clients give up after this time, and send their command again.
const CLIENT_TIMEOUT: Duration = millis(1_000);
/// The time from a command's arrival to the store's answer. A command that a stall or its own long work has delayed
/// gets it again, and a question to Sentinel waits as long for an election.
pub const REQUEST_TIME_MAX: Duration = millis(750);
/// The total time that the commands of a pipeline may wait for rate tokens and in-flight slots.
pub const ADMISSION_TIME_MAX: Duration = millis(300);
/// The pause before a command tries again for a leader, a rate token or an in-flight slot.
pub const RETRY_PAUSE: Duration = millis(5);
/// The time that one run of a script may spend in Lua.
pub const LUA_TIME_MAX: Duration = millis(250);
/// The time that a script must have left when it is submitted, to wait for its batch and to run.
pub const SCRIPT_TIME_MIN: Duration = millis(100);
/// The time that a script must have left when it starts. After a failover, many scripts are waiting.
pub const RUN_TIME_MIN: Duration = millis(20);
/// The time that scripts and scans leave for the commit.
pub const COMMIT_RESERVE: Duration = millis(150);
/// The time that any step must have left to commit. With less, its outcome would probably be unknown.
pub const COMMIT_TIME_MIN: Duration = millis(5);
/// How long a script is tried as a read. That time comes on top of the command's.
pub const TRIAL_TIME_MAX: Duration = millis(75);
/// How long a batch waits for the blocked clients that it has woken.
pub const SUMMONS_TIME_MAX: Duration = millis(10);
/// How long an element is kept for the blocked client that is next.
pub const WAITER_GRACE: Duration = millis(100);
/// A pop leaves elements to blocked clients while it has this much time left.
pub const YIELDING_TIME_MIN: Duration = millis(400);
/// The time for an executor's response that was decided at the deadline to reach the submitter.
pub const WAY_BACK: Duration = millis(50);
/// The time for the leader's response to a forwarded proposal to travel back, beyond the proposal's own timeout.
pub const PROPOSAL_WAY_BACK: Duration = millis(200);

// A client would send a write again while the node still waits for the reply to its first attempt.
const _: () = assert!(ms(TRIAL_TIME_MAX) + ms(REQUEST_TIME_MAX) + 3 * ms(WAY_BACK) < ms(CLIENT_TIMEOUT));
const _: () = assert!(ms(REQUEST_TIME_MAX) + ms(PROPOSAL_WAY_BACK) < ms(CLIENT_TIMEOUT));
// No command would outlast an election, and a leader that lost its quorum during a commit would pass for slow.
const _: () = assert!(ms(RAFT_LEASE_AND_MARGIN) < ms(REQUEST_TIME_MAX) && ms(QUORUM_AGE_MAX) < ms(REQUEST_TIME_MAX));
// A command would never try again to be admitted.
const _: () = assert!(ms(RETRY_PAUSE) < ms(ADMISSION_TIME_MAX));
// A script that has waited for the rate limit would not get its whole time.
const _: () = assert!(ms(ADMISSION_TIME_MAX) + ms(LUA_TIME_MAX) + ms(COMMIT_RESERVE) <= ms(REQUEST_TIME_MAX));
// A script would be submitted too late to start, or run until it is too late to commit.
const _: () = assert!(ms(RUN_TIME_MIN) < ms(SCRIPT_TIME_MIN) && ms(COMMIT_TIME_MIN) < ms(COMMIT_RESERVE));
// A woken client would lose its element while the batch still waits for it.
const _: () = assert!(ms(SUMMONS_TIME_MAX) < ms(WAITER_GRACE));
// A pop would overtake a blocked client within its grace.
const _: () = assert!(ms(WAITER_GRACE) + ms(YIELDING_TIME_MIN) < ms(REQUEST_TIME_MAX));
// Blocked clients that have gone could make a script's pop fail, and not only delay it.
const _: () = assert!(ms(SCRIPT_TIME_MIN) + ms(COMMIT_RESERVE) < ms(YIELDING_TIME_MIN));

// Commands that wait longer.

/// The longest time by which a deadline moves while a member applies a long entry, or a lone command waits for its thread.
pub const STALL_DELAY_MAX: Duration = millis(10_000);
/// The pause between two attempts during an outage.
pub const OUTAGE_PAUSE: Duration = millis(50);
/// How long one step of a long delete may take.
pub const DELETE_STEP_TIME_MAX: Duration = millis(10_000);
/// The longest time that a wait queue keeps an entry without a further attempt of its client.
pub const QUEUE_ENTRY_TIME_MAX: Duration = millis(60_000);
/// The upper bound of a tenant's patience: how long its commands wait through a failover or a slow commit.
pub const PATIENCE_MAX: Duration = millis(30_000);
/// How long receipts and other idempotency records are kept. Replicas must agree on it, so a change needs a feature level.
pub const RECEIPT_KEPT: Duration = millis(600_000);

// A waiting command would notice a new leader later than the election takes.
const _: () = assert!(ms(OUTAGE_PAUSE) < ms(ELECTION_TIMEOUT));
// A change of leader between two steps would end a long delete.
const _: () = assert!(ms(LEADER_WAIT_MAX) + ms(REQUEST_TIME_MAX) < ms(DELETE_STEP_TIME_MAX));
// A blocked client renews its entry one outage before the entry ends. It would do so without a pause.
const _: () = assert!(ms(OUTAGE_TIME_MAX) < ms(QUEUE_ENTRY_TIME_MAX));
// The last repeat of a write would find no receipt, and take effect a second time.
const _: () = assert!(ms(OUTAGE_TIME_MAX) <= ms(PATIENCE_MAX));
const _: () = assert!(ms(PATIENCE_MAX) + ms(REQUEST_TIME_MAX) + 2 * ms(STALL_DELAY_MAX) < ms(RECEIPT_KEPT));

// Shutdown.

/// The timeout of a leadership transfer.
pub const HAND_OVER_WAIT_MAX: Duration = millis(2_000);
/// The default of the setting `shutdown_timeout_ms`.
pub const SHUTDOWN_TIMEOUT_DEFAULT: Duration = millis(10_000);
/// At shutdown, how long an idle connection stays open for one more request.
pub const FAREWELL_TIME_MAX: Duration = millis(1_000);
/// How long a node keeps reading from a closing connection, so that the client receives the last reply.
pub const LINGER_TIME_MAX: Duration = millis(2_000);
/// The time limit for the final checkpoint.
pub const LAST_CHECKPOINT_MAX: Duration = millis(1_000);
/// How long a shutdown waits for the log to be purged.
pub const PURGE_WAIT_MAX: Duration = millis(2_000);
/// How long a node of `insid dev --nodes` may take to stop.
pub const STOP_TIME_MAX: Duration = millis(20_000);

// A shutdown would cut off the reply to a connection's last command.
const _: () = assert!(ms(FAREWELL_TIME_MAX) + ms(CLIENT_TIMEOUT) + ms(LINGER_TIME_MAX) < ms(SHUTDOWN_TIMEOUT_DEFAULT));
// A node would be killed during an orderly shutdown.
const _: () = assert!(
    ms(HAND_OVER_WAIT_MAX) + ms(SHUTDOWN_TIMEOUT_DEFAULT) + ms(LAST_CHECKPOINT_MAX) + ms(PURGE_WAIT_MAX)
        < ms(STOP_TIME_MAX)
);

/// How often an idle route of invalidations sends a message to the node of its target.
pub const ROUTE_HEARTBEAT: Duration = Duration::from_secs(1);

/// How long such a route lasts without an acknowledgement. The target gets a flush one heartbeat later.
pub const ROUTE_LEASE: Duration = Duration::from_secs(4);
