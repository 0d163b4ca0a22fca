//! Keys with their values.

use std::time::Duration;

use api::many;
use base64::{Engine as _, engine::general_purpose::STANDARD};

/// A key with its value, revision and time to live.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key.
    pub key: String,
    /// Its value.
    pub value: Vec<u8>,
    /// The revision at which it was last written.
    pub revision: u64,
    /// The remaining time to live; `None` if the key does not expire.
    pub ttl: Option<Duration>,
}

impl Entry {
    /// The value, if it is text.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(&self.value).ok()
    }

    /// `None` if the entry is malformed.
    pub(crate) fn read(entry: many::Entry) -> Option<Self> {
        let many::Entry { key, value, value_base64, revision, ttl_ms, .. } = entry;
        let value = match (value, value_base64) {
            (Some(text), None) => text.into_bytes(),
            (None, Some(base64)) => STANDARD.decode(base64).ok()?,
            _ => return None,
        };
        Some(Self { key, value, revision, ttl: ttl_ms.map(Duration::from_millis) })
    }
}
