//! A checked record, as the arguments of its write.

use insidb_client::Value;

use crate::records::{Member, Record, Text, Type, unix_ms};

/// Where a file has a record: the word for what is counted, and the number.
pub(super) type Place = Option<(&'static str, u64)>;

pub(super) struct Entry {
    pub(super) place: Place,
    pub(super) key: Value,
    /// `None` for a value.
    pub(super) kind: Option<Type>,
    /// The value, or the arguments that add the members which are not written yet.
    pub(super) words: Vec<Value>,
    /// What the key and all its members count against the quota.
    pub(super) usage_bytes: u64,
    pub(super) expires_at_ms: Option<u64>,
    /// In a dry run: whether the collection would be staged.
    pub(super) is_staged: bool,
}

impl Entry {
    /// Checks a record, and puts `prefix` before its key. The error says what is wrong.
    pub(super) fn new(place: Place, record: &Record, prefix: &str) -> Result<Self, String> {
        let (words, content_bytes) = match record.kind {
            Some(kind) => member_words(kind, record)?,
            None if record.is_collection() => return Err("`members` and `continues` need a `type`".to_owned()),
            None => record.value().map(|value| (bytes(&value).len(), value)).map(|(size, it)| (vec![it], size))?,
        };
        let key = match record.key()? {
            Value::Text(key) => Value::Text(format!("{prefix}{key}")),
            key => Value::Bytes([prefix.as_bytes(), bytes(&key)].concat()),
        };
        let usage_bytes = (bytes(&key).len() + content_bytes) as u64;
        Ok(Self {
            place,
            key,
            kind: record.kind,
            words,
            usage_bytes,
            expires_at_ms: record.expires_at_ms,
            is_staged: false,
        })
    }

    /// The time to live in milliseconds. `None` if the key has expired, and `Some(None)` if it never expires.
    pub(super) fn ttl_ms(&self) -> Option<Option<u64>> {
        let Some(at_ms) = self.expires_at_ms else { return Some(None) };
        at_ms.checked_sub(unix_ms()).filter(|left_ms| *left_ms > 0).map(Some)
    }

    /// The size of its largest key, value or member.
    pub(super) fn longest_bytes(&self) -> usize {
        self.words.iter().chain([&self.key]).map(|word| bytes(word).len()).max().unwrap_or(0)
    }

    /// About the size of its write.
    pub(super) fn request_bytes(&self) -> usize {
        request_bytes(std::slice::from_ref(&self.key)) + request_bytes(&self.words)
    }

    /// Names the entry in a message.
    pub(super) fn name(&self) -> String {
        self.place.map_or_else(|| key_name(bytes(&self.key)), |(unit, number)| format!("{unit} {number}"))
    }
}

pub(super) fn key_name(key: &[u8]) -> String {
    let shown = &key[..key.len().min(100)];
    let text = str::from_utf8(shown).map_or_else(|_| shown.escape_ascii().to_string(), str::to_owned);
    format!("key `{text}{}`", if shown.len() < key.len() { "…" } else { "" })
}

pub(super) fn request_bytes(words: &[Value]) -> usize {
    words.iter().map(|word| 16 + bytes(word).len()).sum()
}

pub(super) fn bytes(value: &Value) -> &[u8] {
    match value {
        Value::Text(text) => text.as_bytes(),
        Value::Bytes(bytes) => bytes,
        _ => unreachable!("records hold text or bytes"),
    }
}

/// The arguments that add a record's members, and the bytes that they count.
fn member_words(kind: Type, record: &Record) -> Result<(Vec<Value>, usize), String> {
    let (Some(members @ [_, ..]), None, None) = (record.members.as_deref(), &record.value, &record.value_base64) else {
        return Err("a line with `type` must have one or more `members`, and no value".to_owned());
    };
    let is_score = |score: &str| score.parse::<f64>().is_ok_and(|score| !score.is_nan());
    let (mut words, mut total) = (Vec::new(), 0);
    for member in members {
        match (kind, member) {
            (Type::Hash, Member::Pair(field, value)) => words.extend([field.value()?, value.value()?]),
            (Type::Zset, Member::Pair(name, Text::Text(score))) if is_score(score) => {
                words.extend([score.as_str().into(), name.value()?]);
            }
            (Type::Set | Type::List, Member::One(name)) => words.push(name.value()?),
            (Type::Hash, _) => return Err(r#"each member of this type must be ["field","value"]"#.to_owned()),
            (Type::Zset, _) => return Err(r#"each member of this type must be ["member","1.5"]"#.to_owned()),
            (Type::Set | Type::List, _) => return Err("each member of this type must be a string".to_owned()),
        }
        let size = |from_end: usize| bytes(&words[words.len() - from_end]).len();
        total += match kind {
            Type::Hash => size(1) + size(2),
            Type::Zset => size(1) + size_of::<f64>(),
            Type::Set | Type::List => size(1),
        }
        .max(1);
    }
    Ok((words, total))
}
