//! A checked record, as the arguments of its write.

mod content;
pub(crate) mod stream;

use api::write::TTL_MS_MAX;
use insidb_client::Value;

use self::{
    content::{Content, packed_bytes},
    stream::Rebuild,
};
use crate::command::{Command, STAGED_SUFFIX, bytes, request_bytes};
use crate::records::{Member, Record, Text, Type, key_name, unix_ms};

/// An upper bound on the bytes that a node adds to a write when it weighs a command.
const WRITE_OVERHEAD_BYTES: usize = 80;

/// A smaller time is in seconds, or a duration. As milliseconds it is in 1970.
pub(crate) const SECONDS_END: u64 = 10_000_000_000;

/// Over a thousand years. Redis refuses deadlines that are twice as far.
const FIELD_TTL_MS_MAX: u64 = 1 << 45;

/// Where a file has a record: the word for what is counted, and the number.
pub(crate) type Place = Option<(&'static str, u64)>;

pub(crate) struct Entry {
    pub(crate) place: Place,
    pub(crate) key: Value,
    /// `None` for a value.
    pub(crate) kind: Option<Type>,
    /// The value, or the arguments that add the members which are not written yet.
    pub(crate) words: Vec<Value>,
    /// For each field in `words`, when it expires.
    pub(crate) deadlines: Vec<Option<u64>>,
    /// The number of all its fields that expire.
    pub(crate) expiring: usize,
    /// What the key and all its members count against the quota.
    pub(crate) usage_bytes: u64,
    /// The number of all its members.
    pub(crate) members: u64,
    /// The size of all its members in a collection's head, which decides whether the collection is large.
    pub(crate) packed_bytes: usize,
    /// The packed size of its largest member.
    member_bytes_max: usize,
    pub(crate) expires_at_ms: Option<u64>,
    /// In a dry run: whether the collection would be staged.
    pub(crate) is_staged: bool,
}

impl Entry {
    /// Checks a record, and puts `prefix` before its key. The error says what is wrong.
    pub(crate) fn new(place: Place, record: &Record, prefix: &str, stream: &mut Rebuild) -> Result<Self, String> {
        let Content { words, deadlines, usage_bytes: content_bytes, packed_sizes } = match record.kind {
            Some(kind) => members(kind, record, stream)?,
            None if record.is_collection() => return Err("`members`, `more` and `continues` need a `type`".to_owned()),
            None => {
                let value = record.value()?;
                Content { usage_bytes: bytes(&value).len(), words: vec![value], ..Content::default() }
            }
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
            words: words.into_iter().map(compact).collect(),
            expiring: deadlines.iter().flatten().count(),
            deadlines,
            usage_bytes,
            members: packed_sizes.len() as u64,
            packed_bytes: packed_sizes.iter().sum(),
            member_bytes_max: packed_sizes.into_iter().max().unwrap_or(0),
            expires_at_ms: record.expires_at_ms,
            is_staged: false,
        })
    }

    /// Adds the members of a record that continues the collection.
    pub(crate) fn append(&mut self, mut more: Self) {
        self.usage_bytes += more.usage_bytes - bytes(&more.key).len() as u64;
        (self.members, self.packed_bytes) = (self.members + more.members, self.packed_bytes + more.packed_bytes);
        self.member_bytes_max = self.member_bytes_max.max(more.member_bytes_max);
        self.expiring += more.expiring;
        self.deadlines.append(&mut more.deadlines);
        self.words.append(&mut more.words);
    }

    /// The commands that write its words, without the key.
    pub(crate) fn additions(&self) -> Vec<Command> {
        additions(self.kind, &self.words, &self.deadlines)
    }

    /// Takes so many words out, as the commands that write them.
    pub(crate) fn take_page(&mut self, words: usize) -> Vec<Command> {
        let fields = self.deadlines.len().min(words / 2);
        additions(self.kind, self.words.drain(..words).as_slice(), self.deadlines.drain(..fields).as_slice())
    }

    /// An upper bound on the size of its commands, as a multiple of its words. Each deadline takes a command.
    pub(crate) fn weight(&self) -> usize {
        if self.expiring > 0 { 5 } else { 1 }
    }

    /// The size of the largest command that a collection needs and that cannot be split. 0 for a value.
    pub(crate) fn command_bytes(&self, script_bytes: impl Fn(Type) -> usize) -> usize {
        let suffix_bytes = if self.is_staged { STAGED_SUFFIX.len() } else { 0 };
        let write_bytes = bytes(&self.key).len() + suffix_bytes + WRITE_OVERHEAD_BYTES;
        // Renaming a staged collection checks both keys, names both again, and then sets the expiry.
        let rename_bytes = if self.is_staged { 5 * write_bytes } else { 0 };
        self.kind.map_or(0, |kind| rename_bytes.max(script_bytes(kind) + write_bytes + self.member_bytes_max))
    }

    /// The time to live in milliseconds. `None` if the key has expired, and `Some(None)` if it never expires.
    pub(crate) fn ttl_ms(&self) -> Option<Option<u64>> {
        let Some(at_ms) = self.expires_at_ms else { return Some(None) };
        at_ms.checked_sub(unix_ms()).filter(|left_ms| *left_ms > 0).map(Some)
    }

    /// A key that has expired while it waited for its request lives for one millisecond.
    pub(crate) fn written_ttl_ms(&self) -> Option<u64> {
        self.ttl_ms().unwrap_or(Some(1)).map(|ttl_ms| ttl_ms.min(TTL_MS_MAX))
    }

    /// The size of its largest key, value or member.
    pub(crate) fn longest_bytes(&self) -> usize {
        self.words.iter().chain([&self.key]).map(|word| bytes(word).len()).max().unwrap_or(0)
    }

    /// About the size of its write.
    pub(crate) fn request_bytes(&self) -> usize {
        request_bytes(std::slice::from_ref(&self.key)) + self.weight() * request_bytes(&self.words)
    }

    /// Names the entry in a message.
    pub(crate) fn name(&self) -> String {
        self.place.map_or_else(|| key_name(bytes(&self.key)), |(unit, number)| format!("{unit} {number}"))
    }
}

/// Sends a long text with many control characters as bytes. JSON writes each as six, which a node's `memory` may not allow.
fn compact(word: Value) -> Value {
    match word {
        Value::Text(text) if text.len() > 1 << 20 && text.bytes().filter(|it| *it < b' ').count() > text.len() / 4 => {
            Value::Bytes(text.into_bytes())
        }
        word => word,
    }
}

/// Whether `ZADD` takes the text as a score. It refuses digits that round to zero or to infinity.
fn is_score(text: &str) -> bool {
    let has_digits =
        text.split(['e', 'E']).next().is_some_and(|mantissa| mantissa.contains(|c| matches!(c, '1'..='9')));
    text.parse::<f64>().is_ok_and(|score| !(score.is_nan() || (has_digits && (score.is_infinite() || score == 0.0))))
}

/// The arguments that add a record's members, and the bytes that they count.
fn members(kind: Type, record: &Record, stream: &mut Rebuild) -> Result<Content, String> {
    let (Some(members @ [_, ..]), None, None) = (record.members.as_deref(), &record.value, &record.value_base64) else {
        return Err("a line with `type` must have one or more `members`, and no value".to_owned());
    };
    let (mut content, now_ms) = (Content::default(), unix_ms());
    for member in members {
        let mut push = |text: &Text| text.value().map(|word| bytes(content.words.push_mut(word)).len());
        let (name_bytes, value_bytes) = match (kind, member) {
            (Type::Stream, _) => return stream.content(members, record.continues),
            (Type::Hash, Member::Expiring(.., ..SECONDS_END)) => {
                return Err("the expiry of a field must count milliseconds since 1970".to_owned());
            }
            (Type::Hash, Member::Expiring(.., at_ms)) if *at_ms <= now_ms => continue,
            (Type::Hash, Member::Pair(field, value) | Member::Expiring(field, value, _)) => {
                content.deadlines.push(member.deadline());
                (push(field)?, push(value)?)
            }
            (Type::Zset, Member::Pair(name, score @ Text::Text(text))) if is_score(text) => {
                push(score)?;
                (push(name)?, size_of::<f64>())
            }
            (Type::Set, Member::One(name)) => (push(name)?, 0),
            (Type::List, Member::One(element)) => (size_of::<i64>(), push(element)?),
            (Type::Hash, _) => return Err(r#"each member of this type must be ["field","value"]"#.to_owned()),
            (Type::Zset, _) => return Err(r#"each member of this type must be ["member","1.5"]"#.to_owned()),
            (Type::Set | Type::List, _) => return Err("each member of this type must be a string".to_owned()),
        };
        content.usage_bytes += (value_bytes + if kind == Type::List { 0 } else { name_bytes }).max(1);
        content.packed_sizes.push(packed_bytes(name_bytes, value_bytes));
    }
    Ok(content)
}

/// A field that has expired while it waited for its request lives for one millisecond.
fn additions(kind: Option<Type>, words: &[Value], deadlines: &[Option<u64>]) -> Vec<Command> {
    let name = match kind {
        _ if words.is_empty() => return Vec::new(),
        None => "SET",
        Some(Type::Hash) => "HSET",
        Some(Type::Set) => "SADD",
        Some(Type::Zset) => "ZADD",
        Some(Type::List) => "RPUSH",
        Some(Type::Stream) => return stream::commands(words).map(|counted| counted[1..].to_vec()).collect(),
    };
    let expiries = deadlines.iter().zip(words.iter().step_by(2)).filter_map(|(&at_ms, field)| {
        let ttl_ms = at_ms?.saturating_sub(unix_ms()).clamp(1, FIELD_TTL_MS_MAX);
        Some(vec!["HPEXPIRE".into(), ttl_ms.to_string().into(), "FIELDS".into(), "1".into(), field.clone()])
    });
    [[&[name.into()], words].concat()].into_iter().chain(expiries).collect()
}
