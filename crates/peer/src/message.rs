//! The requests and replies that nodes exchange, apart from Raft's own messages.
//!
//! The messages are encoded with postcard, under the protocol version that every call carries. The order of variants
//! and fields **is the format**: new ones go to the end.

use std::{fmt, time::Duration};

use consensus::types::MemberId;
use serde::{Deserialize, Serialize};
use state::{
    hash::StateHash,
    ids::{NodeId, ScopeId, Store},
    kv::Fingerprint,
};
use uuid::Uuid;

use super::{share::Share, starts::Starts};

/// A request to a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Ask {
    /// Asks for the node's identity. Used to find a cluster, to add a node, and to probe an address.
    Identify,
    /// Asks the leader of the `values` group to add this node to the cluster, or to update its address.
    Join(Newcomer),
    /// Asks the leader to make a change that an operator has requested.
    Change(Change),
    /// Asks for the node's status in both groups.
    Status,
    /// Asks the leader to renew the sender's lease.
    Renew(Renewal),
    /// Asks the leader to reply once every node with a lease has applied everything that the leader has applied so far.
    Barrier {
        /// The timeout, in milliseconds.
        wait_ms: u64,
    },
    /// Asks the node to reply once it has applied the `values` log up to `index`.
    AwaitApplied {
        /// The index.
        index: u64,
        /// The timeout, in milliseconds.
        wait_ms: u64,
    },
    /// Asks for the node's state hash after the log entry at `index`.
    HashAt {
        /// The generation of the cache group, or `None` for the `values` group.
        generation: Option<u64>,
        /// The index.
        index: u64,
    },
    /// Asks the leader of the cache group to transfer its leadership to `node`.
    TransferCache {
        /// The node.
        node: NodeId,
    },
    /// Reports the sender's rate limit shares and demand to the leader. The leader delays its reply briefly unless the
    /// shares change.
    Shares(ShareReport),
    /// Asks the node to accept the sending process as the only valid process of its node.
    Handshake(Hello),
    /// Asks for the ids of the node and its process.
    Process,
    /// Retired. It keeps the numbers of the later variants.
    Time,
    /// Asks for the highest feature level that the node's release supports.
    FeatureLevel,
    /// Asks the node to mark its data directory so that releases without this feature level refuse it. Sent before the
    /// level is raised.
    PinLevel(u32),
    /// Asks which release the node runs.
    Program,
    /// Asks a store's leader to execute clients' requests. It must not be delivered twice.
    Execute(Opaque),
    /// Asks the node to keep the history of these scopes, because they have watchers.
    Watched {
        /// The store.
        store: Store,
        /// The scopes.
        scopes: Vec<ScopeId>,
    },
    /// Asks for the node's tenant statistics or its health. It changes nothing.
    Report(Opaque),
    /// Asks where and whether the node serves Redis clients.
    Presence,
    /// As [`Ask::Watched`], for watchers who need the values under these prefixes.
    WatchedPrefixes(Store, Vec<(ScopeId, Vec<u8>)>),
    /// Asks for the highest feature level that the node's settings allow.
    AllowedLevel,
    /// Asks the leader to hand both groups to the sender, whose settings prefer it.
    Prefer(NodeId),
    /// Tells the leader of the sender's volume (feature level 11).
    Volume(VolumeReport),
    /// Tells of keys in the Cache that were used on the sender, oldest first (feature level 11).
    KeysUsed(Vec<(ScopeId, Vec<(Fingerprint, Access)>)>),
    /// Asks what the node knows about the use of keys, from this scope and key on (feature level 11).
    UsePage((ScopeId, Fingerprint)),
}

/// A node's reply to an [`Ask`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Told {
    /// To [`Ask::Identify`].
    Identity(Identity),
    /// The request succeeded.
    Done,
    /// This node is not the leader. Names the leader if it is known.
    NotLeader(Option<Leader>),
    /// The request was refused. The reason is written for an operator.
    Refused(String),
    /// To [`Ask::Status`].
    Status(Box<Status>),
    /// To [`Ask::Renew`].
    Renewed(Renewed),
    /// The request timed out or its outcome is unknown. It may still take effect.
    Unknown,
    /// To [`Ask::AwaitApplied`]: the process has applied the index.
    Applied {
        /// The process that answers; see [`Renewal::process`].
        process: u64,
    },
    /// To [`Ask::Barrier`].
    InForce {
        /// Up to this index of the `values` group's log everything is in force on every node that may serve.
        index: u64,
    },
    /// To [`Ask::HashAt`]: the hash, if the node still has it.
    Hash(Option<StateHash>),
    /// To [`Ask::Shares`].
    Shares(Shares),
    /// To [`Ask::Join`]: the node can never join and must shut down.
    Condemned(Condemned),
    /// To [`Ask::Handshake`].
    Handshake(Greeting),
    /// To [`Ask::Process`].
    Process {
        /// The node.
        node: NodeId,
        /// The process id, chosen at random when the process started.
        process: u64,
    },
    /// Retired, like [`Ask::Time`].
    Time {
        /// The time, in milliseconds; none while the node does not know it.
        now_ms: Option<u64>,
    },
    /// To [`Ask::FeatureLevel`] and [`Ask::AllowedLevel`].
    FeatureLevel(u32),
    /// To [`Ask::Program`].
    Program(Program),
    /// To [`Ask::Execute`].
    Executed(Opaque),
    /// To [`Ask::Report`].
    Report(Opaque),
    /// To [`Ask::Presence`].
    Presence(Presence),
    /// To [`Ask::UsePage`].
    UsePage(UsePage),
}

/// How a key was used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// It existed, and was read.
    Read,
    /// It was created or changed.
    Write,
}

/// Some of the tables in which a node remembers the use of keys (`key_use.rs` in `node`).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UsePage {
    /// The tables, or parts of them.
    pub parts: Vec<UsePart>,
    /// Where the next page begins, unless this is the last.
    pub next: Option<(ScopeId, Fingerprint)>,
}

/// A part of one scope's table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UsePart {
    /// The scope.
    pub scope: ScopeId,
    /// The size of the whole table.
    pub buckets: usize,
    /// Its clock.
    pub tick: u16,
    /// The keys, each with its last use.
    pub entries: Vec<(Fingerprint, u16)>,
}

/// What a Sentinel must know about a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    /// The node that answers.
    pub node: NodeId,
    /// Where clients reach it.
    pub advertised: Advertised,
    /// Whether it is in touch with the Value Store.
    pub serves_values: bool,
    /// Whether it is in touch with the Cache.
    pub serves_cache: bool,
    /// Whether it is about to stop.
    pub is_stopping: bool,
}

/// The addresses at which clients reach a node's listeners, as `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advertised {
    /// Its Redis port, if it has one.
    pub resp: Option<String>,
    /// Its Sentinel port, if it has one.
    pub sentinel: Option<String>,
}

/// A request or reply that the crate which handles it has encoded. `Debug` shows only their size.
#[derive(Clone, Serialize, Deserialize)]
pub struct Opaque(#[serde(with = "serde_bytes")] pub Vec<u8>);

impl fmt::Debug for Opaque {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Opaque({} bytes)", self.0.len())
    }
}

/// The executable that a node runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// The highest supported feature level, then the major, minor and patch version. A later release compares greater.
    pub release: (u32, [u32; 3]),
    /// Whether the executable file was replaced after the process started.
    pub is_replaced: bool,
}

/// The handshake by which a process introduces itself to a peer (`members/handshake.rs` in `node`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The node.
    pub node: NodeId,
    /// The process id, chosen at random when the process started.
    pub process: u64,
    /// The start history of its data directory.
    pub starts: Starts,
    /// Where its peers reach it, as `host:port`.
    pub address: String,
    /// The last index of its `values` log.
    pub last_index: u64,
}

/// The answer to a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greeting {
    /// The node that answers.
    pub node: NodeId,
    /// Whether it accepts the process.
    pub verdict: Verdict,
    /// The addresses that the other nodes have announced in their handshakes.
    pub addresses: Vec<(NodeId, String)>,
}

/// A peer's decision on a handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The process is accepted.
    Accepted,
    /// The peer cannot decide yet, for this reason. The process should try again.
    NotYet(String),
    /// The process is refused. It shuts down if the peer is known to be at that address, and so is not itself a copy.
    Condemned(Condemned),
}

/// A node's ids and address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The node's cluster, or `None` if it has not found one yet.
    pub cluster_id: Option<Uuid>,
    /// The node.
    pub node: NodeId,
    /// Where its peers reach it, as `host:port`.
    pub address: String,
}

/// The leader of the `values` group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// The node.
    pub node: NodeId,
    /// Where its peers reach it, as `host:port`.
    pub address: String,
}

/// A node that asks to join the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Newcomer {
    /// The node.
    pub node: NodeId,
    /// Where its peers reach it, as `host:port`.
    pub address: String,
}

/// A change of the cluster that an operator requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Add the node that listens at this peer address.
    Add {
        /// `host:port`.
        address: String,
    },
    /// Remove a node, whether or not it is running. A removed voter cannot join again.
    Remove {
        /// The node.
        node: NodeId,
    },
    /// Transfer the leadership of both groups to a node, or by default to the voter with the most up-to-date log.
    Transfer {
        /// The node.
        node: Option<NodeId>,
    },
}

/// A node's status in both groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The node that answers.
    pub node: NodeId,
    /// Its program's version.
    pub version: String,
    /// Its member of the `values` group.
    pub values: GroupStatus,
    /// Its member of the running cache generation, when it has one.
    pub cache: Option<GroupStatus>,
}

/// One member's view of its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// The member.
    pub member: MemberId,
    /// The generation, for the cache group; else 0.
    pub generation: u64,
    /// Its leader, when it knows one.
    pub leader: Option<MemberId>,
    /// Its term.
    pub term: u64,
    /// The last index of its log.
    pub last_index: u64,
    /// The last index that it has applied.
    pub applied_index: u64,
    /// The hash of its state at that index; none before the first entry.
    pub state_hash: Option<StateHash>,
    /// The replication progress of the members. Empty unless this member is the leader.
    pub followers: Vec<Follower>,
}

/// A member's replication progress, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Follower {
    /// The member.
    pub member: MemberId,
    /// The last index at which the member's log is known to match the leader's.
    pub matched_index: Option<u64>,
    /// How long ago it last answered.
    pub last_contact: Option<Duration>,
}

/// A node's request for a lease, with a report on its state and health.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Renewal {
    /// The node.
    pub node: NodeId,
    /// The index and hash of its `values` state. `None` before the first entry.
    pub values: Option<Sample>,
    /// The generation, index and hash of its cache state.
    pub cache: Option<(u64, Sample)>,
    /// The cache generation that it suspects to have lost its majority (`ARCHITECTURE.md`, rule 6).
    pub suspects: Option<u64>,
    /// The id of the requesting process, chosen at random when it started.
    pub process: u64,
    /// The applied index of the `values` log. Every later client request on this process sees at least that state.
    pub applied: u64,
    /// Whether the node refuses log entries because its disk is full.
    pub is_disk_full: bool,
}

/// What a node's volume can hold, and what the node needs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct VolumeReport {
    /// The node.
    pub node: NodeId,
    /// The most keys and values that its volume should hold.
    pub stored_bytes_max: u64,
    /// The number of runs by which its compaction is so far behind that writes should be slowed.
    pub excess_runs: u32,
    /// If it has no space for a snapshot or for entries: the most keys and values of a snapshot that would help.
    pub rebuilt_bytes_max: Option<u64>,
    /// The index of its last entry, if it is being sent entries that it cannot take: it has discarded its store, or has no space.
    pub refuses_after: Option<u64>,
}

/// A state hash, with the log index at which it was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The last applied index.
    pub index: u64,
    /// The state's hash there.
    pub hash: StateHash,
}

/// The leader's answer to a [`Renewal`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Renewed {
    /// Whether the lease is granted, for its full length from the moment the renewal was sent.
    pub granted: bool,
    /// The applied index that the node needs to get a lease.
    pub floor: u64,
    /// The base URL at which clients reach the leader.
    pub leader_public_url: String,
    /// The cache generation to drop, because the nodes that suspect it or are outside it are a majority. The receiver
    /// shuts its member down only if it suspects that generation too.
    pub drop_generation: Option<u64>,
    /// Why the process must shut down, if it must.
    pub condemned: Option<Condemned>,
    /// Whether the node must stop serving for now, because its state differs from another node's and no majority has
    /// decided which is correct.
    pub is_doubted: bool,
}

/// Why a process must shut down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condemned {
    /// Its state differs from the majority's. The text gives the index and the hashes.
    Differs(String),
    /// Its log has lost entries that it had acknowledged.
    LogWentBack,
    /// Another process runs under the same identity.
    RunsTwice,
    /// The node was removed from the cluster, and both groups go on without it.
    Removed,
    /// Its data directory is a copy, and the original is running.
    Copied {
        /// Where the original is reached, as `host:port`.
        address: String,
    },
    /// Its data directory is a copy that was made before the original's last start.
    StayedBehind,
}

impl std::fmt::Display for Condemned {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Differs(difference) => write!(
                f,
                "this node's state differs from the other nodes': {difference}. Start it with an empty data directory to \
                 rebuild it"
            ),
            Self::LogWentBack => f.write_str(
                "this node's log has lost what it had acknowledged: its data directory is an old copy, or its disk has lost \
                 writes. Start it with an empty data directory, and it joins as a new node",
            ),
            Self::RunsTwice => f.write_str(
                "another process runs with this node's identity: its data directory was copied. Stop both; start the \
                 original, and the other one with an empty data directory",
            ),
            Self::Copied { address } => write!(
                f,
                "this data directory is a copy of one that is in use: its node runs at {address}. To try the copy out, make a \
                 cluster of its own from it with `insid recover`"
            ),
            Self::StayedBehind => f.write_str(
                "this data directory is a copy that stayed behind: its node has been started elsewhere since. To try the copy \
                 out, make a cluster of its own from it with `insid recover`; to bring the node back, start it with an empty \
                 data directory, and it joins as a new node",
            ),
            Self::Removed => f.write_str(
                "this node was removed from the cluster. Start it with an empty data directory to bring it back as a new one",
            ),
        }
    }
}

/// Identifies one reply with [`Shares`]. A node repeats it in its next report, to acknowledge that reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// The term of the leader that sent the reply.
    pub term: u64,
    /// The reply's number within the term, from 1. Zero means that there was no reply.
    pub number: u64,
}

/// A node's report of its rate limit shares and its clients' demand (`rate_limit.rs` in `node`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareReport {
    /// The node.
    pub node: NodeId,
    /// The latest reply that the node has applied.
    pub taken: Round,
    /// The node's share of every scope that has no specific share.
    pub default: Share,
    /// The scopes that have specific shares or significant demand.
    pub scopes: Vec<ScopeReport>,
}

/// The part of a [`ShareReport`] about one scope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScopeReport {
    /// The scope.
    pub scope: ScopeId,
    /// The node's share of the scope's limit, or `None` if it uses the default.
    pub share: Option<Share>,
    /// The requests in the last second, granted or refused, as a fraction of the limit, capped at 1.
    pub demand: Share,
    /// Whether the scope's token bucket has run low since the previous report.
    pub is_short: bool,
    /// The tokens that the node returns to the leader, as nanoseconds of refill at the full limit.
    pub returned_ns: u32,
}

/// The leader's reply to a [`ShareReport`], with the node's new shares.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shares {
    /// Identifies this reply.
    pub round: Round,
    /// The node's share of every scope that has no specific share.
    pub default: Share,
    /// The scopes whose shares change.
    pub scopes: Vec<ScopeShare>,
}

/// A scope's share on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScopeShare {
    /// The scope.
    pub scope: ScopeId,
    /// The node's share of the scope's limit, or `None` to use the default.
    pub share: Option<Share>,
    /// The tokens to add to the bucket at once, as nanoseconds of refill at the full limit.
    pub gift_ns: u32,
}
