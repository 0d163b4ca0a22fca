//! Stable machine-readable error codes: the `code` of a problem document.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $text:literal, $status:literal;)*) => {
        /// Why a request was not served. The meaning of a code never changes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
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
}

/// Why a request was not served, including the codes added after the first release. [`Code`] cannot gain variants
/// without breaking exhaustive matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Reason {
    /// A code of the first release.
    Code(Code),
    /// The key was last written at another revision than `if_revision` says.
    RevisionDiffers,
    /// The requested values are over 16 MiB in total.
    AnswerTooLarge,
    /// A node still runs an earlier release that lacks the requested feature; nothing was done.
    UpgradeUnfinished,
    /// `If-Match` or `If-None-Match` does not hold; nothing was done.
    PreconditionFailed,
    /// The value is not UTF-8, so it cannot be returned as a JSON string.
    NotText,
    /// The `Idempotency-Key` belongs to another request; nothing was done.
    IdempotencyKeyReused,
    /// The API key already has `watches_max` open watches on this node.
    TooManyWatches,
    /// The key holds a hash, set, sorted set, list or stream, and the operation needs a value.
    WrongType,
    /// A Redis command has replied with an error.
    CommandFailed,
    /// The tenant has moved to another cluster; nothing was done.
    Moved,
    /// The request does not fit the state of the tenant's move; nothing was done.
    MoveConflict,
    /// The request alone exceeds a limit, so a retry cannot succeed; nothing was done.
    RequestTooLarge,
    /// The history cannot yield that restore; nothing was done.
    RestoreRefused,
}

impl Reason {
    /// The codes that came after the first release.
    pub const LATER: &[Self] = &[
        Self::RevisionDiffers,
        Self::AnswerTooLarge,
        Self::UpgradeUnfinished,
        Self::PreconditionFailed,
        Self::NotText,
        Self::IdempotencyKeyReused,
        Self::TooManyWatches,
        Self::WrongType,
        Self::CommandFailed,
        Self::Moved,
        Self::MoveConflict,
        Self::RequestTooLarge,
        Self::RestoreRefused,
    ];

    /// The code's text.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Code(code) => code.as_str(),
            Self::RevisionDiffers => "revision_differs",
            Self::AnswerTooLarge => "answer_too_large",
            Self::UpgradeUnfinished => "upgrade_unfinished",
            Self::PreconditionFailed => "precondition_failed",
            Self::NotText => "not_text",
            Self::IdempotencyKeyReused => "idempotency_key_reused",
            Self::TooManyWatches => "too_many_watches",
            Self::WrongType => "wrong_type",
            Self::CommandFailed => "command_failed",
            Self::Moved => "moved",
            Self::MoveConflict => "move_conflict",
            Self::RequestTooLarge => "request_too_large",
            Self::RestoreRefused => "restore_refused",
        }
    }

    /// The HTTP status it is sent with.
    pub const fn status(self) -> u16 {
        match self {
            Self::Code(code) => code.status(),
            Self::RevisionDiffers | Self::WrongType | Self::MoveConflict | Self::RestoreRefused => 409,
            Self::Moved => 421,
            Self::AnswerTooLarge | Self::NotText | Self::CommandFailed | Self::RequestTooLarge => 400,
            Self::PreconditionFailed => 412,
            Self::IdempotencyKeyReused => 422,
            Self::TooManyWatches => 429,
            Self::UpgradeUnfinished => 503,
        }
    }
}

impl From<Code> for Reason {
    fn from(code: Code) -> Self {
        Self::Code(code)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
