//! A checked record, as the arguments of its write.

use insidb_client::Value;

use super::writes::{SCRIPT_BYTES, STAGED_SUFFIX};
use crate::records::{Member, Record, Text, Type, key_name, unix_ms};

/// An upper bound on the bytes that a node adds to a write when it weighs a command.
const WRITE_OVERHEAD_BYTES: usize = 80;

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
    /// The number of all its members.
    pub(super) members: u64,
    /// The size of all its members in a collection's head, which decides whether the collection is large.
    pub(super) packed_bytes: usize,
    /// The packed size of its largest member.
    member_bytes_max: usize,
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
        let packed = || record.kind.into_iter().flat_map(|kind| packed_sizes(kind, &words));
        let (members, packed_bytes, member_bytes_max) = (packed().count() as u64, packed().sum(), packed().max());
        Ok(Self {
            place,
            key,
            kind: record.kind,
            words,
            usage_bytes,
            members,
            packed_bytes,
            member_bytes_max: member_bytes_max.unwrap_or(0),
            expires_at_ms: record.expires_at_ms,
            is_staged: false,
        })
    }

    /// Adds the members of a record that continues the collection.
    pub(super) fn append(&mut self, mut more: Self) {
        self.usage_bytes += more.usage_bytes - bytes(&more.key).len() as u64;
        (self.members, self.packed_bytes) = (self.members + more.members, self.packed_bytes + more.packed_bytes);
        self.member_bytes_max = self.member_bytes_max.max(more.member_bytes_max);
        self.words.append(&mut more.words);
    }

    /// The size of the largest command that a collection needs and that cannot be split. 0 for a value.
    pub(super) fn command_bytes(&self) -> usize {
        let suffix_bytes = if self.is_staged { STAGED_SUFFIX.len() } else { 0 };
        let write_bytes = bytes(&self.key).len() + suffix_bytes + WRITE_OVERHEAD_BYTES;
        // Renaming a staged collection checks both keys, names both again, and then sets the expiry.
        let rename_bytes = if self.is_staged { 5 * write_bytes } else { 0 };
        self.kind.map_or(0, |_| rename_bytes.max(SCRIPT_BYTES + write_bytes + self.member_bytes_max))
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

/// The size of each member as a node packs it: a name and a value, each after its length as a varint.
fn packed_sizes(kind: Type, words: &[Value]) -> impl Iterator<Item = usize> {
    let packed = |length: usize| length + length.max(1).ilog2() as usize / 7 + 1;
    words.chunks(kind.words()).map(move |member| {
        let (name, value) = match kind {
            Type::Hash => (bytes(&member[0]).len(), bytes(&member[1]).len()),
            Type::Set => (bytes(&member[0]).len(), 0),
            Type::Zset => (bytes(&member[1]).len(), size_of::<f64>()),
            Type::List => (size_of::<i64>(), bytes(&member[0]).len()),
        };
        packed(name) + packed(value)
    })
}

/// Whether `ZADD` takes the text as a score. It refuses digits that round to zero or to infinity.
fn is_score(text: &str) -> bool {
    let has_digits =
        text.split(['e', 'E']).next().is_some_and(|mantissa| mantissa.contains(|c| matches!(c, '1'..='9')));
    text.parse::<f64>().is_ok_and(|score| !(score.is_nan() || (has_digits && (score.is_infinite() || score == 0.0))))
}

/// The arguments that add a record's members, and the bytes that they count.
fn member_words(kind: Type, record: &Record) -> Result<(Vec<Value>, usize), String> {
    let (Some(members @ [_, ..]), None, None) = (record.members.as_deref(), &record.value, &record.value_base64) else {
        return Err("a line with `type` must have one or more `members`, and no value".to_owned());
    };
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
