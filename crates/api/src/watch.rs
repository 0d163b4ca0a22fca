//! The `data` of the server-sent events of a watch.

use serde::{Deserialize, Serialize};

use crate::macros::response;

response! {
    /// The `data` of an `entry`, `set`, `touch` or `delete` event.
    Change {
        /// The key, if it is UTF-8.
        key?: String,
        /// The key in base64 (RFC 4648, section 4), if it is not UTF-8.
        key_base64?: String,
        /// The value of an `entry` or a `set`, if it is UTF-8. Absent with `values=false`.
        value?: String,
        /// The value in base64, if it is not UTF-8.
        value_base64?: String,
        /// With `types=all`: `hash`, `set`, `zset`, `list` or `stream`, if the key holds a collection instead of a value.
        #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
        kind: Option<String>,
        /// The number of a collection's members.
        length?: u64,
        /// The revision of the change. In an `entry`, the revision at which the key was last written.
        revision: u64,
        /// The remaining time to live, in milliseconds. Absent if the key never expires.
        ttl_ms?: u64,
        /// The reason for a `delete` that no client asked for: `expired` or `evicted`. Later releases may add reasons.
        reason?: String,
        /// Whether further events of the same batch follow.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        more: bool,
    }
}
