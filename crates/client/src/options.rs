//! Values, and the options of a write.

use std::time::Duration;

use api::write::BatchWrite;
use base64::{Engine as _, engine::general_purpose::STANDARD};

/// A value: text, or any bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Value {
    /// Text.
    Text(String),
    /// Bytes.
    Bytes(Vec<u8>),
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Self::Bytes(bytes.to_vec())
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Bytes(bytes)
    }
}

impl Value {
    /// Converts to the fields `value` and `value_base64`. Exactly one of them is set.
    pub(crate) fn into_fields(self) -> (Option<String>, Option<String>) {
        match self {
            Self::Text(text) => (Some(text), None),
            Self::Bytes(bytes) => (None, Some(STANDARD.encode(bytes))),
        }
    }
}

/// The expiry and the condition of a write.
///
/// ```
/// use insidb_client::WriteOptions;
/// let options = WriteOptions::new().ttl(std::time::Duration::from_secs(60)).if_revision(0);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteOptions {
    ttl: Option<Duration>,
    keep_ttl: bool,
    if_revision: Option<u64>,
    if_value: Option<Value>,
}

impl WriteOptions {
    /// No options: the write is unconditional, and the key does not expire.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the time to live: 1 ms to ten years. A bump applies it only if it creates the key, and a touch refuses it.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self }
    }

    /// Keeps the key's current expiry.
    #[must_use]
    pub fn keep_ttl(self) -> Self {
        Self { keep_ttl: true, ..self }
    }

    /// The write is done only if the key was last written at this revision; 0: if it does not exist.
    #[must_use]
    pub fn if_revision(self, revision: u64) -> Self {
        Self { if_revision: Some(revision), ..self }
    }

    /// The write is done only if the key holds this value.
    #[must_use]
    pub fn if_value(self, value: impl Into<Value>) -> Self {
        Self { if_value: Some(value.into()), ..self }
    }

    /// Whether they have a time to live. A touch would have two then, and its request has a field for only one.
    pub(crate) fn has_ttl(&self) -> bool {
        self.ttl.is_some()
    }

    /// Writes the options into the fields of a write.
    pub(crate) fn applied_to(self, mut write: BatchWrite) -> BatchWrite {
        write.ttl_ms = self.ttl.map(|ttl| Some(whole_ms(ttl)));
        write.keep_ttl = self.keep_ttl.then_some(true);
        write.if_revision = self.if_revision;
        if let Some(value) = self.if_value {
            (write.if_value, write.if_value_base64) = value.into_fields();
        }
        write
    }
}

/// Rounds up, so that a key never expires early.
pub(crate) fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
