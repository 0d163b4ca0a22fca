//! The table of features, each with the feature level that has introduced it.
//!
//! A node stops at a command that it cannot decode, and diverges if it applies one differently. So a feature is used only once the
//! cluster has its level, and the level rises only when every member supports it. A released level never changes.

/// The level of a new state: the commands of the first release.
pub const FIRST_LEVEL: u32 = 1;
/// The highest level that this release supports.
pub const FEATURE_LEVEL: u32 = 11;

macro_rules! features {
    ($($level:literal $name:ident $meaning:literal)*) => {
        /// A command, a message or a rule of the state machine that the first release lacks.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Feature {
            $(#[doc = $meaning] $name,)*
        }

        impl Feature {
            /// The lowest level that has the feature.
            #[inline]
            pub const fn level(self) -> u32 {
                match self {
                    $(Self::$name => $level,)*
                }
            }

            /// Whether a cluster at this level has the feature.
            #[inline]
            pub const fn is_in(self, level: u32) -> bool {
                level >= self.level()
            }
        }
    };
}

features! {
    2 Expiry           "Keys that expire, transactions, and the conditions and writes that came with them."
    3 Idempotency      "Writes with an idempotency key, and eviction in the Cache."
    4 Pipelines        "Independent writes in one command, negative counters, and conditions on an expiry."
    5 Access           "Rights, the rotation of secrets, and operators."
    5 BackupNotes      "The record of the last scheduled backup."
    5 Listings         "Writes that a listing of keys guards."
    6 Collections      "Collections, published messages, and keys that are not UTF-8."
    6 BulkDeletes      "Flushes, and atomic deletes of many keys."
    6 EvictionByAge    "Eviction by age, also for another tenant's write."
    6 LazyDeadlines    "An extended expiry keeps its row in the deadline index."
    6 Forwarding       "Redis commands that a follower forwards to the leader."
    6 CacheLevel       "Each generation of the Cache is told the level."
    6 KeyUpkeep        "Names of aliases, changes of an API key's expiry, and idempotent requests for secrets."
    6 Moves            "Moves of tenants."
    7 Receipts         "Receipts of Redis commands."
    7 CollectionEvents "The events of changed collections."
    7 LazyFlushes      "Flushes that leave their rows to the reaper."
    7 Streams          "Streams."
    7 RankTrees        "The trees of ranks in sorted sets."
    7 Relays           "Relays of a moved tenant's connections."
    8 PendingIndex     "The index of a stream's pending entries by consumer."
    8 Producers        "One receipt for each producer."
    8 Bodies           "Long values have rows of their own."
    8 Databases        "Numbered databases, and their fence in the Value Store."
    8 QuotaGrace       "The grace beyond the quota in the Value Store."
    8 RecordBytes      "The Cache counts the memory of each scope's idempotency records."
    8 Footprints       "The leader reports the keys that a forwarded command has read."
    8 Labels           "Labels, and declared tenants and aliases."
    8 History          "The archive, restores and scrubs."
    9 FlushReceipts    "Receipts of flushes."
    9 Lines            "The lines of the archive, and restores that skip the revisions of an abandoned line."
    9 StuckRestores    "A stuck restore is given up."
    9 AliasRenames     "A declared alias is renamed."
    9 Records          "Commands carry a tenant's whole record, and a spent secret names its tenant."
    9 Patches          "Long strings that change in place are stored in pages, and nodes announce the prefixes that are watched."
    9 SharedRequests   "A forwarded request may use several databases, and a message has each script's text once."
    9 Capacity         "The larger transactions of patient tenants."
    9 FieldExpiry      "Fields of hashes have deadlines, and each scope counts what has expired."
    9 Scripts          "The Value Store keeps the tenants' scripts."
    9 Redirects        "Invalidations go to a connection on another node, and a transaction announces its flush."
    9 Declarations     "The Value Store keeps each node's settings."
    10 PooledMemory    "The Cache and single values may be larger than a node of level 9 could hold in the same budget."
    10 SettledTime     "While the disks are full, the voters' time files take the place of a logged time."
    10 ListGaps        "A removal in the middle of a large list leaves a gap."
    10 Passwords       "Every node takes the passwords of all tenants."
    10 OnlyMissing     "Restores of the keys that are absent."
    10 Functions       "Libraries of functions."
    10 LoadedScripts   "The scripts of `SCRIPT LOAD` are kept apart from those of `EVAL`."
    11 Credentials     "Every revoked secret is remembered, tenants are suspended, and passwords have random salts."
    11 PeerEncryption  "Nodes refuse peers that send plain text."
    11 RestoreCounts   "A restore of absent keys that resumes an earlier one counts only its own keys."
}
