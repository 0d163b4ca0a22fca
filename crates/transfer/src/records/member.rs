//! The members of collections in an export.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use insidb_client::Value;
use serde::{Deserialize, Serialize};
use state::collection::stream::Id;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged, try_from = "AnyMember")]
pub(crate) enum Member {
    /// A field and its value, or a member and its score.
    Pair(Text, Text),
    /// A field, its value, and when it expires, in milliseconds since the Unix epoch.
    Expiring(Text, Text, u64),
    /// A member of a set, or an element of a list.
    One(Text),
    Stream(Part),
}

impl Member {
    pub(crate) fn pair(&self) -> Option<(&Text, &Text)> {
        if let Self::Pair(name, value) | Self::Expiring(name, value, _) = self { Some((name, value)) } else { None }
    }

    pub(crate) fn deadline(&self) -> Option<u64> {
        if let Self::Expiring(.., at_ms) = self { Some(*at_ms) } else { None }
    }

    pub(crate) fn set_deadline(&mut self, deadline: Option<u64>) {
        let Some((name, value)) = self.pair() else { return };
        *self = match deadline {
            Some(at_ms) => Self::Expiring(name.clone(), value.clone(), at_ms),
            None => Self::Pair(name.clone(), value.clone()),
        };
    }
}

/// An untagged enum hides the errors of its variants, so a stream's member is parsed in a second step.
#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "a member must be a string, or an array of two strings, or in a stream an object; a field that expires has a whole number after its value"
)]
enum AnyMember {
    Pair(Text, Text),
    Expiring(Text, Text, u64),
    One(Text),
    Object(serde_json::Map<String, serde_json::Value>),
}

impl TryFrom<AnyMember> for Member {
    type Error = String;

    fn try_from(member: AnyMember) -> Result<Self, String> {
        match member {
            AnyMember::Pair(name, value) => Ok(Self::Pair(name, value)),
            AnyMember::Expiring(name, value, at_ms) => Ok(Self::Expiring(name, value, at_ms)),
            AnyMember::One(name) => Ok(Self::One(name)),
            AnyMember::Object(object) if object.len() != 1 => {
                Err(r#"a member that is an object must have one field, such as {"entry":{…}} in a stream"#.to_owned())
            }
            AnyMember::Object(object) => serde_path_to_error::deserialize(serde_json::Value::Object(object))
                .map(Self::Stream)
                .map_err(|error| format!("an object is not a valid member of a stream: {error}")),
        }
    }
}

/// Bytes, as a string where they are UTF-8.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a string, or an object with `base64`")]
pub(crate) enum Text {
    Text(String),
    Bytes { base64: String },
}

impl Text {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        str::from_utf8(bytes)
            .map_or_else(|_| Self::Bytes { base64: STANDARD.encode(bytes) }, |text| Self::Text(text.to_owned()))
    }

    pub(crate) fn value(&self) -> Result<Value, String> {
        match self {
            Self::Text(text) => Ok(text.as_str().into()),
            Self::Bytes { base64 } => decode("base64", base64),
        }
    }
}

pub(super) fn decode(field: &str, base64: &str) -> Result<Value, String> {
    STANDARD.decode(base64).map(Value::from).map_err(|error| format!("`{field}` is not valid base64: {error}"))
}

/// Groups, consumers and pending entries come before the entries, and the counters last. `entry/stream.rs` says why.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub(crate) enum Part {
    Group {
        name: Text,
        last_id: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        entries_read: Option<u64>,
    },
    Consumer {
        group: Text,
        name: Text,
    },
    Pending {
        group: Text,
        id: String,
        consumer: Text,
        /// In milliseconds since the Unix epoch.
        delivered_at_ms: u64,
        deliveries: u64,
    },
    Entry {
        id: String,
        fields: Vec<(Text, Text)>,
    },
    /// Redis 6 has only the last id.
    Counters {
        last_id: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        entries_added: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        max_deleted_id: Option<String>,
    },
}

impl Part {
    /// An entry with these fields and values in turn.
    pub(crate) fn entry<'a>(id: Id, items: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut texts = items.into_iter().map(Text::new);
        Self::Entry { id: id.to_string(), fields: std::iter::from_fn(|| texts.next().zip(texts.next())).collect() }
    }
}

pub(crate) fn parse_id(text: &str) -> Result<Id, String> {
    let parse = |(ms, sequence): (&str, &str)| Some(Id::new(ms.parse().ok()?, sequence.parse().ok()?));
    let wrong = || format!("`{text:.50}` is not a stream id such as 1830297600000-0");
    text.split_once('-').and_then(parse).filter(|id| id.to_string() == text).ok_or_else(wrong)
}
