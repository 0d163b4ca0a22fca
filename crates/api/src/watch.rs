//! The `data` of the server-sent events of a watch.

use serde::{Deserialize, Serialize};

/// The `data` of an `entry`, `set`, `touch` or `delete` event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Change {
    /// The key, if it is UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key in base64 (RFC 4648, section 4), if it is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// The value of an `entry` or a `set`, if it is UTF-8. Absent with `values=false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The value in base64, if it is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    /// With `types=all`: `hash`, `set`, `zset`, `list` or `stream`, if the key holds a collection instead of a value.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The number of a collection's members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub length: Option<u64>,
    /// The revision of the change. In an `entry`, the revision at which the key was last written.
    pub revision: u64,
    /// The remaining time to live, in milliseconds. Absent if the key never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The reason for a `delete` that no client asked for: `expired` or `evicted`. Later releases may add reasons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Whether further events of the same batch follow.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more: bool,
}
