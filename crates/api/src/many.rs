//! The bodies of requests for many keys, and of their answers.

use serde::{Deserialize, Serialize};

use crate::macros::{answer, request, response};

/// A key with its value, revision and time to live.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Entry {
    /// The key. Absent if it is not UTF-8.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// With `types=all`: the key in base64, if it is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// The value, if it is UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The value in base64 (RFC 4648, section 4), if it is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    /// With `types=all`: `hash`, `set`, `zset`, `list` or `stream`, if the key holds a collection instead of a value.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The number of a collection's members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub length: Option<u64>,
    /// The bytes of a collection's members, or of the value in an iterate with `values=false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The revision at which it was last written.
    pub revision: u64,
    /// The remaining time to live, in milliseconds. Absent if the key never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
}

answer! {
    /// The response to a get of several keys: one entry for each requested key, in order, from one consistent snapshot.
    #[derive(Default)]
    Entries {
        /// `None` for a key that is absent.
        entries: Vec<Option<Entry>>,
    }
}

response! {
    /// One page of the entries whose keys have a prefix.
    Page {
        /// The entries, in the byte order of their keys.
        entries: Vec<Entry>,
        /// With a `delimiter`: the prefixes under which further keys lie, in byte order. Each ends with the delimiter.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        folders: Vec<String>,
        /// With `types=all`: the folders that are not UTF-8, in base64.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        folders_base64: Vec<String>,
        /// Present if more entries or folders follow. Pass it as `after` to get the next page.
        next?: String,
        /// Replaces `next` if that is not UTF-8. Pass it as `after_base64`.
        next_base64?: String,
    }
}

request! {
    /// The body of an iterate request.
    Iterate {
        /// The prefix of the keys to list.
        prefix?: String,
        /// `prefix` in base64, for any bytes.
        prefix_base64?: String,
        /// How many keys to skip.
        offset?: u64,
        /// The most keys to return: 1 to 1,000.
        limit?: u64,
        /// Start after this key.
        after?: String,
        /// `after` in base64, for any bytes.
        after_base64?: String,
        /// Whether to return a [`Page`] of entries instead of only the keys.
        entries?: bool,
        /// With `entries`: lists keys that have this text after the prefix as folders, and skips their contents.
        delimiter?: String,
        /// With `entries`: `false` returns the size of each value instead of the value.
        values?: bool,
        /// With `entries`: `all` includes collections, and keys that are not UTF-8.
        types?: String,
    }
}

answer! {
    /// The result of one step of a clear.
    #[derive(Copy, Default)]
    Cleared {
        /// How many keys it deleted.
        deleted: u64,
        /// Whether all matching keys have been deleted.
        done: bool,
        /// Pass this value in the next step, so that keys written since the first step are kept.
        up_to_revision: u64,
    }
}

answer! {
    /// The response to a successful batch.
    #[derive(Default)]
    Written {
        /// The store's counter of accepted writes in the caller's scope.
        revision: u64,
        /// One result for each write, in order.
        results: Vec<WriteResult>,
    }
}

answer! {
    /// The result of one write of a batch.
    #[derive(Default)]
    WriteResult {
        /// bump: the new value.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        data: Option<String>,
        /// The scope's revision after this write. Absent for a check.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        revision: Option<u64>,
    }
}

impl Entry {
    /// Builds an entry without a value. The caller then sets `value` or `value_base64`.
    #[must_use]
    pub fn new(key: String, revision: u64, ttl_ms: Option<u64>) -> Self {
        Self {
            key,
            key_base64: None,
            value: None,
            value_base64: None,
            kind: None,
            length: None,
            size: None,
            revision,
            ttl_ms,
        }
    }
}

impl Page {
    /// Builds the response from its entries.
    #[must_use]
    pub fn new(entries: Vec<Entry>, next: Option<String>) -> Self {
        Self { entries, next, ..Self::default() }
    }
}
