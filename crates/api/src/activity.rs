//! What a tenant's clients are doing: slow requests, commands, busy keys, refusals and connections.
//!
//! Keys and arguments are shortened, and bytes that are not UTF-8 are written as `\xNN`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::macros::{request, response};

/// The most items of each list in one response, and the most connections that one request closes.
pub const ITEMS_MAX: usize = 10_000;

response! {
    /// The activity of one tenant or of all, summed over the nodes.
    Activity {
        /// The slow log, newest first.
        slow: Vec<SlowRequest>,
        /// A request enters the slow log if it takes this many microseconds.
        slow_threshold_us: u64,
        /// Each Redis command and data route since the nodes started, longest running time first.
        commands: Vec<CommandStats>,
        /// The number of errors by their code, since the nodes started. Operators get none, because a script chooses its codes.
        errors: BTreeMap<String, u64>,
        /// The most used keys of this minute and the one before, busiest first.
        busiest_keys: Vec<BusyKey>,
        /// The last refused requests, newest first.
        refusals: Vec<RefusedRequest>,
        /// The open connections, oldest first.
        connections: Vec<Connection>,
        /// The number of open connections, including those beyond the limit of the list.
        connection_count: u64,
        /// The open connections by their client, largest group first.
        connection_groups: Vec<ConnectionGroup>,
        /// The number of nodes in the cluster.
        nodes: u64,
        /// The number of nodes whose activity is included.
        nodes_answered: u64,
    }
}
response! {
    /// The sender of a request, or the owner of a connection.
    Sender {
        /// The name of the tenant's API key.
        key_name: String,
        /// The public id of the tenant's API key.
        key_uuid: String,
        /// The public id of the alias, if one was used.
        alias_uuid: Option<String>,
        /// The id of the node.
        node: String,
        /// The client's IP address, with its port if that is known.
        address: String,
        /// The name from `CLIENT SETNAME`, or an empty string.
        name: String,
    }
}

impl Sender {
    /// The client's IP address alone.
    #[must_use]
    pub fn host(&self) -> &str {
        let has_port = self.address.parse::<std::net::SocketAddr>().is_ok();
        self.address
            .rsplit_once(':')
            .filter(|_| has_port)
            .map_or(&self.address, |(host, _)| host.trim_matches(['[', ']']))
    }
}

response! {
    /// An entry of the slow log. Its three times add up to `total_us`.
    SlowRequest {
        /// A number that grows with the entry's time.
        id: u64,
        /// When the request ended, in milliseconds since the Unix epoch.
        at_unix_ms: u64,
        /// Who sent it.
        sender: Sender,
        /// A Redis command in lower case, such as `hgetall`, or a route, such as `GET /vs`.
        command: String,
        /// The arguments after the command; `null` without the right to read them.
        arguments: Option<Vec<String>>,
        /// The number of pipelined commands that shared this time. The entry shows the one that ran longest.
        batch_size: u64,
        /// The whole time, in microseconds.
        total_us: u64,
        /// The time waited for the tenant's share of the processors, for its rate limit, or behind its other commands.
        waiting_us: u64,
        /// The time that it computed, or read from the disk.
        running_us: u64,
        /// The time waited for the cluster to commit its writes, or to confirm its read.
        commit_us: u64,
        /// The parts of `waiting_us` and `commit_us` by their cause, such as `rate_limit` or `leader`. Absent if none is known.
        waits_us?: BTreeMap<String, u64>,
    }
}
response! {
    /// The calls of one Redis command or data route.
    CommandStats {
        /// Its name, as in the slow log.
        command: String,
        /// The number of calls.
        calls: u64,
        /// The number of calls that got an error.
        errors: u64,
        /// The running time of all calls, in microseconds.
        running_us: u64,
        /// Their whole time, with waiting and commits, in microseconds.
        total_us: u64,
    }
}
response! {
    /// A key that many requests name.
    BusyKey {
        /// The name of the tenant's API key.
        key_name: String,
        /// The public id of the tenant's API key.
        key_uuid: String,
        /// `vs` or `cache`.
        store: String,
        /// The key; `null` without the right to read it.
        key: Option<String>,
        /// The number of requests, estimated from a sample.
        requests: u64,
    }
}
response! {
    /// The last of the refused requests that had the same command and error.
    RefusedRequest {
        /// When it was refused, in milliseconds since the Unix epoch.
        at_unix_ms: u64,
        /// Who sent it.
        sender: Sender,
        /// The command, as in the slow log.
        command: String,
        /// Its arguments; `null` without the right to read them.
        arguments: Option<Vec<String>>,
        /// The reason, as in the statistics.
        reason: String,
        /// The error that the client got; `null` without the right to read the arguments, which it may quote.
        message: Option<String>,
        /// The number of such requests.
        count: u64,
    }
}
response! {
    /// An authenticated connection.
    Connection {
        /// Its id in the cluster, as `CLIENT ID` reports it.
        id: u64,
        /// Its owner.
        sender: Sender,
        /// `http`, `resp2` or `resp3`.
        protocol: String,
        /// The library from `CLIENT SETINFO` or the first `User-Agent`, or an empty string.
        library: String,
        /// The version from `CLIENT SETINFO`, or an empty string.
        library_version: String,
        /// The selected Redis database.
        database: u8,
        /// The seconds since it was opened.
        age_s: u64,
        /// The seconds since its last request.
        idle_s: u64,
        /// Its last command, as in the slow log.
        command: String,
        /// What it waits for: the client's next `request`, the `reply` to a running one, the client's `read` of a reply, the client's
        /// `exec`, an `element` of a blocking pop, a `message` of a subscription or watch, or the `relay` to another cluster.
        waits_for: String,
        /// The number of channels that it has subscribed to.
        channels: u64,
        /// The number of patterns that it has subscribed to.
        patterns: u64,
        /// The number of commands after `MULTI`; `null` outside a transaction.
        queued_commands: Option<u64>,
        /// The number of keys under `WATCH`.
        watched_keys: u64,
        /// Whether `CLIENT TRACKING` is on.
        is_tracking: bool,
    }
}
response! {
    /// The connections that have the same tenant, IP address, name and library.
    ConnectionGroup {
        /// The name of the tenant's API key.
        key_name: String,
        /// The public id of the tenant's API key.
        key_uuid: String,
        /// The IP address.
        host: String,
        /// The name of the connections.
        name: String,
        /// Their library.
        library: String,
        /// Their number.
        connections: u64,
        /// How many of them have waited for a request for ten seconds or more.
        idle: u64,
    }
}
request! {
    /// Names connections to close.
    KillConnections {
        /// Their ids. Ids that are unknown, or that the caller may not see, are skipped.
        ids: Vec<u64>,
    }
}
response! {
    /// The result of closing connections.
    Killed {
        /// The number of connections that were closed.
        killed: u64,
        /// The number of nodes in the cluster.
        nodes: u64,
        /// The number of nodes that have answered.
        nodes_answered: u64,
    }
}
