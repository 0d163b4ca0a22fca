//! The members of a stream in an export.

use serde::{Deserialize, Serialize};
use state::collection::stream::Id;

use super::Text;

/// Groups, consumers and pending entries come before the entries, and the counters last. `import/stream.rs` says why.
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
