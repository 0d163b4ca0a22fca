//! Stable machine-readable error codes: the `code` of a problem document.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $text:literal, $status:literal;)*) => {
        /// Why a request was not served. The meaning of a code never changes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum Code { $($(#[$doc])* #[serde(rename = $text)] $name,)* }

        impl Code {
            /// All variants.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The code's text.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            /// The HTTP status it is sent with.
            pub const fn status(self) -> u16 {
                match self { $(Self::$name => $status,)* }
            }
        }
    };
}

codes! {
    /// The body is not JSON, or does not have the shape that the route requires.
    MalformedBody = "malformed_body", 400;
    /// The bytes are not an HTTP/1.1 request.
    MalformedRequest = "malformed_request", 400;
    /// A query parameter or field is missing, given twice, or invalid.
    InvalidParameter = "invalid_parameter", 400;
    /// The key is empty.
    KeyEmpty = "key_empty", 400;
    /// The key is over `max_value_size`.
    KeyTooLarge = "key_too_large", 400;
    /// The value is over `max_value_size`, or the whole body or batch is too large.
    ValueTooLarge = "value_too_large", 400;
    /// The write would bring the scope over `bytes_on_disk`.
    DiskQuotaExceeded = "disk_quota_exceeded", 400;
    /// The write would bring the scope over `bytes_in_memory`.
    MemoryQuotaExceeded = "memory_quota_exceeded", 400;
    /// bump: the stored value or the increment is not an integer.
    NotAnInteger = "not_an_integer", 400;
    /// bump: the sum is above the range of a 64-bit integer.
    SumOutOfRange = "sum_out_of_range", 400;
    /// The API key already has the maximum number of aliases.
    TooManyAliases = "too_many_aliases", 400;
    /// An alias tried to create another alias.
    AliasCannotCreate = "alias_cannot_create", 400;
    /// The API key is missing, malformed, unknown, deleted or expired.
    Unauthorized = "unauthorized", 401;
    /// The API key is valid but lacks the permission.
    Forbidden = "forbidden", 403;
    /// The client's address is outside `permitted_ips`.
    AddressForbidden = "address_forbidden", 403;
    /// The key does not exist in the store.
    KeyNotFound = "key_not_found", 404;
    /// The API key or alias does not exist.
    ApiKeyNotFound = "api_key_not_found", 404;
    /// There is no such route.
    RouteNotFound = "route_not_found", 404;
    /// The route does not take this method.
    MethodNotAllowed = "method_not_allowed", 405;
    /// The head of the request did not arrive in time; nothing was done.
    HeadTimeout = "head_timeout", 408;
    /// The request's body did not arrive in time; nothing was done.
    BodyTimeout = "body_timeout", 408;
    /// setnx: the key exists.
    KeyExists = "key_exists", 409;
    /// cas: the value differs, or the key is absent.
    ValueDiffers = "value_differs", 409;
    /// The URL is over 65,534 bytes.
    UrlTooLong = "url_too_long", 414;
    /// The body has a `Content-Encoding`.
    EncodedBody = "encoded_body", 415;
    /// The API key's rate limit is exceeded.
    RateLimited = "rate_limited", 429;
    /// The rate limit of the client's address is exceeded.
    AddressRateLimited = "address_rate_limited", 429;
    /// The headers are too large.
    HeadersTooLarge = "headers_too_large", 431;
    /// A bug or a failed disk.
    Internal = "internal", 500;
    /// No leader is known; nothing was done.
    NoLeader = "no_leader", 503;
    /// The leader cannot reach a majority; nothing was done.
    NoQuorum = "no_quorum", 503;
    /// The node is overloaded or shutting down, or the API key or its limits are being changed; nothing was done.
    Overloaded = "overloaded", 503;
    /// The node's disk is full, so it cannot accept a write or catch up for a read. Nothing was done, and another node
    /// may be able to serve the request.
    DiskFull = "disk_full", 503;
    /// The node's cache memory is full; nothing was done.
    MemoryFull = "memory_full", 503;
    /// A membership change was refused, and the message says why; nothing was done.
    ClusterChangeRefused = "cluster_change_refused", 409;
    /// Another node is the leader, and `Location` has its URL; nothing was done.
    LeaderElsewhere = "leader_elsewhere", 307;
    /// The write may or may not have been done.
    OutcomeUnknown = "outcome_unknown", 503;
    /// The key was last written at another revision than `if_revision` says.
    RevisionDiffers = "revision_differs", 409;
    /// The requested values are over 16 MiB in total.
    AnswerTooLarge = "answer_too_large", 400;
    /// A node still runs an earlier release that lacks the requested feature; nothing was done.
    UpgradeUnfinished = "upgrade_unfinished", 503;
    /// `If-Match` or `If-None-Match` does not hold; nothing was done.
    PreconditionFailed = "precondition_failed", 412;
    /// The value is not UTF-8, so it cannot be returned as a JSON string.
    NotText = "not_text", 400;
    /// The `Idempotency-Key` belongs to another request; nothing was done.
    IdempotencyKeyReused = "idempotency_key_reused", 422;
    /// The API key already has `watches_max` open watches on this node.
    TooManyWatches = "too_many_watches", 429;
    /// The key holds a hash, set, sorted set, list or stream, and the operation needs a value.
    WrongType = "wrong_type", 409;
    /// A Redis command has replied with an error.
    CommandFailed = "command_failed", 400;
    /// The tenant has moved to another cluster; nothing was done.
    Moved = "moved", 421;
    /// The request does not fit the state of the tenant's move; nothing was done.
    MoveConflict = "move_conflict", 409;
    /// The request alone exceeds a limit, so a retry cannot succeed; nothing was done.
    RequestTooLarge = "request_too_large", 400;
    /// The history cannot yield that restore; nothing was done.
    RestoreRefused = "restore_refused", 409;
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
