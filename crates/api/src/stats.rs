//! The statistics of tenants' data requests, over HTTP and the Redis protocol.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::macros::{answer, response};

/// The most minutes that the statistics reach back.
pub const MINUTES_MAX: u32 = 60;
/// The most tenants in one response.
pub const TENANTS_MAX: usize = 20_000;
/// The most tenants whose single minutes one response has.
pub const DETAILED_TENANTS_MAX: usize = 100;

response! {
    /// The counts of one tenant over some time.
    Counts {
        /// HTTP data requests and Redis commands, refused ones included.
        requests: u64,
        /// The bytes of the requests, without HTTP headers.
        bytes_in: u64,
        /// The bytes of the responses, without HTTP headers and streamed bodies.
        bytes_out: u64,
        /// Reads of a key that existed.
        hits: u64,
        /// Reads of a key that did not exist.
        misses: u64,
        /// Keys that the Cache has evicted.
        evictions: u64,
        /// The processor time that the nodes have used for the tenant, in microseconds.
        #[serde(default)]
        processor_us: u64,
        /// The time that its connections have waited for its share of the processors, all added up, in microseconds.
        #[serde(default)]
        waiting_us: u64,
        /// The time that its requests have waited, by cause and all added up, in microseconds. Absent if none has. Later releases may add causes.
        waits_us?: BTreeMap<String, u64>,
        /// Refused requests by reason. Reasons that did not occur are absent, and later releases may add reasons.
        refusals: BTreeMap<String, u64>,
        /// The median latency in microseconds, rounded up to a power of two. Absent without requests.
        latency_p50_us?: u64,
        /// The 99th percentile of the latency in microseconds, rounded up to a power of two. Absent without requests.
        latency_p99_us?: u64,
    }
}

answer! {
    /// The statistics of one API key and its aliases.
    TenantStats {
        /// The API key's name.
        key_name: String,
        /// The API key's public id.
        key_uuid: String,
        /// The sum of the requested minutes.
        total: Counts,
        /// Each minute, oldest first. The last one is still running. Absent in a list of the busiest tenants.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        minutes: Vec<Counts>,
    } added {
        /// The memory that its connections and requests have reserved now, in bytes.
        memory_bytes: u64,
        /// Its open connections.
        connections: u64,
        /// How many of them are relayed to the cluster that the tenant has moved to.
        relayed_connections: u64,
    }
}
answer! {
    /// The time and the nodes that statistics cover.
    Coverage {
        /// The length of the covered time, which includes the running minute.
        seconds: u64,
        /// The number of nodes in the cluster.
        nodes: u64,
        /// The number of nodes whose counts are included.
        nodes_answered: u64,
    }
}
answer! {
    /// The caller's statistics.
    OwnStats {
        /// The counts.
        #[serde(flatten)]
        tenant: TenantStats,
        /// The time and the nodes that the counts cover.
        #[serde(flatten)]
        coverage: Coverage,
    }
}
answer! {
    /// The statistics of several tenants.
    Stats {
        /// The tenants, ordered by their requests, most first.
        tenants: Vec<TenantStats>,
        /// The time and the nodes that the counts cover.
        #[serde(flatten)]
        coverage: Coverage,
    }
}
