//! The request rate of each scope. One limit holds for the whole cluster. A request that finds a token does not wait for the
//! network.
//!
//! # What flows
//!
//! 1. A request takes a token from its scope's [`Bucket`] on the node that it reached: two atomic words.
//! 2. A bucket fills at the node's [`Share`] of the limit, and holds that share of the burst. A single node has all of
//!    it.
//! 3. [`NodeShares`], the node's side, reports to the leader of the `values` group what each scope was asked for
//!    lately, and what the node holds. A bucket that gets low causes a report at once.
//! 4. [`ClusterShares`], the leader's side, takes the reports and decides which node gets what. While there is no news
//!    it delays its answer for a moment. So news travels at once, and does not wait for the next report.
//! 5. A request that finds no token waits for that exchange, but only in the first moments of a shortage
//!    ([`Bucket::awaits_exchange`]).
//!
//! # Who gets what
//!
//! - A scope that is little used costs no share and no message. Each node has an equal part of its limit, the
//!   *default*. Only when a bucket gets low does the leader keep a record of the scope and divide its limit by demand.
//!   A node's demand is what it was asked for in the last second, granted or refused. Nodes that ask for less than an
//!   even part get that, and the others divide the rest evenly. While the nodes together ask for less than the limit,
//!   all of it is divided in proportion.
//! - No node goes without. One that asks for nothing has a *reserve*: 0.06 of the limit for all such nodes together, on
//!   top of the limit. So the shares of a scope add up to 1.06 at most.
//! - A record ends after a minute without demand. Then the default is in force again.
//! - At most [`SCOPES_MAX`] scopes are divided by demand, and as many are reported. All others stay at the default. A
//!   report's length delays the next one, so 10,000 scopes that all want more cost each node 270 kB every quarter of a
//!   second. (Measured by the model: each such round took 40 ms of one core at most, for node and leader together.)
//! - A limit of one or two requests a second may be spread over several nodes. Then each has less than a request for
//!   most of the time, and its bucket may be full when the next request comes. A client that asks for hardly more than
//!   its limit gets 0.7 of it at worst (measured by the model, three nodes and a limit of 1). Through one node it gets
//!   0.9.
//!
//! # Why the cluster keeps to the limit
//!
//! Let `L` be a scope's limit, and a bucket's content be what it could grant now.
//!
//! 1. *Lower first, raise after.* For every node and scope the leader keeps the most that the node may be using. It
//!    raises a share only into what is left of 1.06 then. It counts a share as lowered only when the node's report says
//!    so, and when the report proves, by the number of the last answer, that it was made after that answer. A report
//!    that proves nothing can only add to what the node may be using.
//! 2. *A share is a lease.* It ends [`NODE_LEASE`] after the node asked, by the node's own clock, and only the next
//!    answer extends it. From then on the node answers 503, and what it held is gone. The leader relies on that when
//!    the lease and a margin have passed since the report. An answer that comes when the lease is over is not taken.
//! 3. *A new leader knows no shares.* It learns them from the nodes' reports. It raises none before every member has
//!    reported, or one lease and the margin have passed since it began. It answers only after it has confirmed its
//!    leadership later than the question. A node has one question open at a time, and drops the answer to an older one.
//!    So no answer of an old leader can add to what a new one has heard.
//! 4. *Tokens are moved, not made.* A raised share adds no content. A lowered one takes away the same part of the content,
//!    and the node hands that in. The leader passes it on with raised shares, and never keeps more than what is left of 1.06.
//!    A node whose process begins, or that has no lease, has nothing.
//!
//! So at every moment the contents of all buckets, and what the leader keeps, are at most `1.06 L` and one request a
//! node: a bucket holds 0.9 of a request more than its share of the burst, and one request at least. They grow by at
//! most `1.06 L` a second. Hence all nodes together grant in any time `T` at most `1.06 L (1 + T)` and one request a
//! node. For 10 s that is `11.66 L`, where `docs/api.md` allows `L + 12 L`.
//!
//! The 0.9 of a request is for small limits. Without it, a request that comes a hair too early is refused and leaves a
//! full bucket, which cannot take what flows in until the next request. The client would get half of its limit.
//!
//! # What fails, and what it costs
//!
//! - A node dies: its share is free again when its lease is over. A node joins: the others are lowered first.
//! - The leader dies: every node goes on with what it holds, for as long as the lease. What the dead node held is given
//!   out again a lease after its successor began.
//! - A message is lost: the tokens that it carried are lost too. A second of the limit fills any bucket.
//! - A limit changes: shares are parts of it, so the change is in force with the limit itself. A request counts when
//!   it is admitted, so one that was counted under a limit may take effect under the next.
//!
//! `rate_limit/cluster_shares/model.rs` checks all this under random schedules, and that the rules are needed.
//!
//! [`NODE_LEASE`]: crate::timing::NODE_LEASE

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

/// How many scopes a node reports, and for how many a leader begins a record.
pub(crate) const SCOPES_MAX: usize = 16_384;
