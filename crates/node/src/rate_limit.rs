//! The rate limit of each scope. One limit applies to the whole cluster, yet a request that finds a token does not wait
//! for the network.
//!
//! # How it works
//!
//! 1. A request takes a token from its scope's [`Bucket`] on the node that received it. The bucket is two atomic words.
//! 2. A bucket refills at the node's [`Share`] of the limit, and holds that share of the burst. A single node has the
//!    whole limit.
//! 3. Each node (`NodeShares`) reports its shares and each scope's recent demand to the leader of the `values` group. A
//!    bucket that runs low triggers a report at once.
//! 4. The leader (`ClusterShares`) assigns the shares. It holds back its reply briefly while nothing has changed, so a
//!    change reaches the node at once and does not wait for the next report.
//! 5. A request that finds no token waits for that exchange, but only in the first moments of a shortage
//!    ([`Bucket::awaits_exchange`]).
//!
//! # How a limit is divided
//!
//! - A lightly used scope causes no extra messages. Each node has an equal share of its limit, the *default*. The
//!   leader starts tracking a scope, and dividing its limit by demand, only when one of its buckets runs low. A node's
//!   demand is the number of requests in the last second, granted or refused. Nodes that need less than an even share
//!   get their demand, and the others split the rest evenly. If the total demand is below the limit, the whole limit is
//!   divided in proportion to demand.
//! - A node without demand keeps a *reserve*. All reserves together are at most 0.06 of the limit, in addition to the
//!   limit. So the shares of a scope add up to at most 1.06.
//! - After a minute without demand, the leader stops tracking the scope and the default applies again.
//! - At most 16,384 scopes (`SCOPES_MAX`) are reported and divided by demand. All others stay at the default. A long
//!   report delays the next one, so 10,000 scopes that all exceed their limits cost each node 270 kB every quarter of a
//!   second. (In the model, each such round took at most 40 ms of one core, for node and leader together.)
//! - If a limit of one or two requests a second is spread over several nodes, each bucket usually holds less than one
//!   token, and may overflow between requests. A client just above such a limit gets at least 0.7 of it (measured in
//!   the model, with three nodes and a limit of 1). Through a single node it gets 0.9.
//!
//! # Why the cluster keeps to the limit
//!
//! Let `L` be a scope's limit, and a bucket's content be what it could grant now.
//!
//! 1. *Lower first, raise after.* For every node and scope, the leader keeps an upper bound on the share that the node
//!    may be using. It raises a share only as far as the sum of these bounds stays within 1.06. It lowers a bound only
//!    when the node reports the lower share and acknowledges the leader's latest reply by its number. A report without
//!    that acknowledgement can only raise the bound.
//! 2. *A share is a lease.* It expires `NODE_LEASE` after the node sent its report, by the node's own clock, and only
//!    the next reply extends it. After that the node has no shares and answers 503. The leader reuses the shares once
//!    the lease and a margin have passed since the report. The node discards a reply that arrives after its lease has
//!    expired.
//! 3. *A new leader knows no shares.* It learns them from the reports. It raises none until every member has reported,
//!    or one lease and the margin have passed since it became the leader. It replies only after confirming its
//!    leadership later than it received the report. A node has one report open at a time and discards replies to older
//!    ones. So an old leader's reply cannot add to what the node has reported to a new leader.
//! 4. *Tokens are moved, never created.* Raising a share adds no tokens. Lowering a share removes the same fraction of
//!    the bucket's tokens, and the node returns them to the leader. The leader passes them on with raised shares, and
//!    never keeps more than the unassigned part of 1.06. A node that has just started, or has no lease, has no tokens.
//!
//! So at every moment the contents of all buckets, and what the leader keeps, are at most `1.06 L` and one request a
//! node: a bucket holds 0.9 of a request more than its share of the burst, and one request at least. They grow by at
//! most `1.06 L` a second. Hence all nodes together grant in any time `T` at most `1.06 L (1 + T)` and one request a
//! node. For 10 s that is `11.66 L`, where `docs/api.md` allows `L + 12 L`.
//!
//! The extra 0.9 of a request matters for small limits. Without it, a request that arrives slightly early is refused,
//! and the bucket then overflows until the next request. The client would get only half of its limit.
//!
//! # Failures
//!
//! - If a node dies, its shares are reused when its lease expires. If a node joins, the other nodes' shares are lowered
//!   first.
//! - If the leader dies, every node keeps its shares until its lease expires. The dead node's shares are reused one
//!   lease after the new leader took over.
//! - If a message is lost, so are the tokens in it. That costs at most about one second's worth of the limit.
//! - Shares are fractions of the limit, so a changed limit applies at once. A request is counted when it is admitted,
//!   so it may be counted under the old limit and take effect under the new one.
//!
//! `rate_limit/cluster_shares/model.rs` checks all this under random schedules, and shows that each rule is needed.

mod bucket;
mod buckets;
mod cluster_shares;
mod demand;
mod divide;
mod node_shares;

use peer::share::Share;

pub use self::{
    bucket::{Bucket, Limited, Refused},
    buckets::Buckets,
};
pub(crate) use self::{cluster_shares::ClusterShares, node_shares::NodeShares};

/// The most scopes that a node reports, and that the leader starts tracking.
pub(crate) const SCOPES_MAX: usize = 16_384;
