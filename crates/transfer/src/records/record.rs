//! One line of an export: a key with its value, or with members of its collection, or a library of functions.

use std::time::{SystemTime, UNIX_EPOCH};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use insidb_client::Value;
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};

use super::member::{Member, Text, decode};

/// A key in the JSON Lines format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Record {
    /// The number of its database. Without one, the key goes where the import's command says.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) database: Option<u8>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) key: String,
    /// The key in base64, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<String>,
    /// The value in base64, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value_base64: Option<String>,
    /// The type of a collection, which has members instead of a value.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub(crate) kind: Option<Type>,
    /// Whether the members are added to those of the line before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) continues: bool,
    /// Whether the next line must continue this one. Earlier releases did not write this, so its absence promises nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) more: bool,
    /// Whether the collection of the lines before was deleted while they were read, so that they are void.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) vanished: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) members: Option<Vec<Member>>,
    /// In milliseconds since the Unix epoch; none: it never expires.
    #[serde(default, deserialize_with = "expiry", skip_serializing_if = "Option::is_none")]
    pub(crate) expires_at_ms: Option<u64>,
    /// The text of a library of functions. Such a record has no other field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) library: Option<Text>,
    /// Present in the last line of an export that has failed. Earlier releases refuse it as an unknown field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failed: Option<String>,
    /// Whether the key ends with a lease of etcd or a session of Consul, whose time is unknown.
    #[serde(skip)]
    pub(crate) is_leased: bool,
}

/// Reads an expiry. Tools that convert tables write it in quotation marks, or with `.0`.
fn expiry<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let text = match serde_json::Value::deserialize(deserializer)? {
        serde_json::Value::Null => return Ok(None),
        serde_json::Value::String(text) if text.is_empty() => return Ok(None),
        serde_json::Value::String(text) => text,
        other => other.to_string(),
    };
    let wrong = || D::Error::custom("`expires_at_ms` must be a whole number of milliseconds since 1970");
    parse_ms(&text).map(Some).ok_or_else(wrong)
}

/// A whole number. It may end with `.0`, as pandas writes the numbers of a column that has empty cells.
pub(super) fn parse_ms(text: &str) -> Option<u64> {
    text.strip_suffix(".0").unwrap_or(text).parse().ok()
}

/// The fields of a [`Record`] that share one cell of a table.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Collection {
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub(super) kind: Option<Type>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) continues: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) more: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) vanished: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) members: Option<Vec<Member>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) library: Option<Text>,
}

/// The type of a collection, as Redis names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Type {
    Hash,
    Set,
    Zset,
    List,
    Stream,
}

impl Type {
    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::deserialize(serde::de::value::StrDeserializer::<serde::de::value::Error>::new(name)).ok()
    }

    /// The number of arguments that one member takes in a command or a reply. Those of a stream vary.
    pub(crate) fn words(self) -> usize {
        if matches!(self, Self::Hash | Self::Zset) { 2 } else { 1 }
    }
}

impl Record {
    /// A record without content.
    pub(crate) fn new(key: &[u8], expires_at_ms: Option<u64>) -> Self {
        match Text::new(key) {
            Text::Text(key) => Self { key, expires_at_ms, ..Self::default() },
            Text::Bytes { base64 } => Self { key_base64: Some(base64), expires_at_ms, ..Self::default() },
        }
    }

    pub(crate) fn with_value(self, value: &[u8]) -> Self {
        match Text::new(value) {
            Text::Text(text) => Self { value: Some(text), ..self },
            Text::Bytes { base64 } => Self { value_base64: Some(base64), ..self },
        }
    }

    pub(crate) fn key(&self) -> Result<Value, String> {
        match &self.key_base64 {
            None => Ok(self.key.as_str().into()),
            Some(base64) if self.key.is_empty() => decode("key_base64", base64),
            Some(_) => Err("only one of `key` and `key_base64` may be given".to_owned()),
        }
    }

    pub(crate) fn value(&self) -> Result<Value, String> {
        match (&self.value, &self.value_base64) {
            (Some(text), None) => Ok(text.as_str().into()),
            (None, Some(base64)) => decode("value_base64", base64),
            _ => Err("exactly one of `value` and `value_base64` must be given".to_owned()),
        }
    }

    /// The key of a record that is known to be valid.
    pub(crate) fn key_bytes(&self) -> Vec<u8> {
        self.key_base64
            .as_ref()
            .and_then(|base64| STANDARD.decode(base64).ok())
            .unwrap_or_else(|| self.key.clone().into())
    }

    /// Names the key in a message.
    pub(crate) fn name(&self) -> String {
        key_name(&self.key_bytes())
    }

    pub(crate) fn has_deadlines(&self) -> bool {
        self.members.iter().flatten().any(|member| member.deadline().is_some())
    }

    /// Makes the fields last that have not expired yet, for a server without deadlines.
    pub(crate) fn drop_deadlines(&mut self) {
        let now = Some(unix_ms());
        self.members
            .iter_mut()
            .flatten()
            .filter(|field| field.deadline() > now)
            .for_each(|field| field.set_deadline(None));
    }

    /// Whether the record has any field of a collection.
    pub(crate) fn is_collection(&self) -> bool {
        self.kind.is_some() || self.members.is_some() || self.continues || self.more
    }
}

/// The wall clock of this machine.
#[expect(clippy::disallowed_methods, reason = "a client has no other")]
pub(crate) fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// A record, and the number of its first line or of its entry.
pub(crate) type Numbered = (u64, Record);

/// The most keys that warnings of one kind name. The others are counted.
pub(crate) const NAMED_MAX: u64 = 20;

/// Names a key in a message.
pub(crate) fn key_name(key: &[u8]) -> String {
    let shown = &key[..key.len().min(100)];
    let text = str::from_utf8(shown).map_or_else(|_| shown.escape_ascii().to_string(), str::to_owned);
    format!("key `{text}{}`", if shown.len() < key.len() { "…" } else { "" })
}

/// Names a library in a message, by its first line.
pub(crate) fn library_name(text: &[u8]) -> String {
    let line = text.split(|byte| matches!(byte, b'\r' | b'\n')).next().unwrap_or_default();
    format!("library `{}`", line[..line.len().min(100)].escape_ascii())
}

/// Deadlines that differ by no more than this are equal. Each side's is read with the delay of a request.
pub(crate) const TOLERANCE_MS: u64 = 2_000;
