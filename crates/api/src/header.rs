//! Names of the headers that InsiDB adds, in lower case as HTTP libraries hold them.

/// On a write: the scope's counter of accepted writes. On a get: the revision at which the key was last written.
pub const REVISION: &str = "x-insidb-revision";
/// The cache's generation: a new one means that the cache was lost and starts empty.
pub const CACHE_GENERATION: &str = "x-insidb-cache-generation";
/// With a stale read: the time since the node last heard from the leader, in milliseconds.
pub const STALENESS_MS: &str = "x-insidb-staleness-ms";
/// get: how long the key has left, in milliseconds; absent when it never expires.
pub const TTL_MS: &str = "x-insidb-ttl-ms";
/// With a refused batch: which of its writes was refused, from 0.
pub const FAILED_WRITE: &str = "x-insidb-failed-write";
/// In a request: a client-chosen key of 1 to 64 printable characters, which makes the write safe to retry.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// In a request to watch: the `id` of the last event that the client has received.
pub const LAST_EVENT_ID: &str = "last-event-id";
/// `true` if the request was a retry, and the response is that of its first attempt.
pub const IDEMPOTENT_REPLAYED: &str = "idempotent-replayed";
/// Without `types=all`: how many collections and binary keys the entries leave out. Absent if there are none.
pub const LEFT_OUT: &str = "x-insidb-left-out";
/// In a request with Redis commands: `base64` asks for the strings of the replies in base64.
pub const UPSTASH_ENCODING: &str = "upstash-encoding";
/// In a read of the Cache: `true` keeps the read from counting as a use of its keys, as `CLIENT NO-TOUCH` does.
pub const NO_TOUCH: &str = "x-insidb-no-touch";
/// The request's id, on every answer and in the log.
pub const REQUEST_ID: &str = "x-request-id";
/// With "Disk usage limit exceeded": bytes in use.
pub const CURRENT_DISK_USAGE: &str = "x-current-disk-usage";
/// With "Disk usage limit exceeded": the quota in bytes.
pub const DISK_USAGE_LIMIT: &str = "x-disk-usage-limit";
/// With "Memory usage limit exceeded": bytes in use.
pub const CURRENT_MEMORY_USAGE: &str = "x-current-memory-usage";
/// With "Memory usage limit exceeded": the quota in bytes.
pub const MEMORY_USAGE_LIMIT: &str = "x-memory-usage-limit";
/// With "Key is too large" and "Value is too large": the setting `max_value_size`, which is the most bytes of one key or
/// value. The keys and values of a batch may add up to three times as much. A problem document has the same number in its
/// field `max_value_size`.
pub const MAX_VALUE_SIZE: &str = "x-insidb-max-value-size";
/// With 421: the URLs of the cluster that the tenant has moved to, separated by commas.
pub const MOVED_TO: &str = "x-insidb-moved-to";
/// With 429: requests per second.
pub const RATE_LIMIT: &str = "x-ratelimit-limit";
/// With 429: the most requests allowed in one burst.
pub const RATE_BURST: &str = "x-ratelimit-burst";

/// All of these headers that a response may have. Web pages of `cors_origins` may read them.
pub const IN_RESPONSES: &[&str] = &[
    REVISION,
    CACHE_GENERATION,
    STALENESS_MS,
    TTL_MS,
    FAILED_WRITE,
    IDEMPOTENT_REPLAYED,
    LEFT_OUT,
    REQUEST_ID,
    CURRENT_DISK_USAGE,
    DISK_USAGE_LIMIT,
    CURRENT_MEMORY_USAGE,
    MEMORY_USAGE_LIMIT,
    MAX_VALUE_SIZE,
    MOVED_TO,
    RATE_LIMIT,
    RATE_BURST,
];
