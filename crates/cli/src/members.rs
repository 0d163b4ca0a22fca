//! Reads a collection page by page with Redis commands, from InsiDB or from Redis.

use insidb_client::{Reply, Value};

use crate::records::{Member, Text, Type};

/// The most members of one page, and the bytes that a page should not exceed.
pub(crate) const PAGE_MEMBERS: u64 = 1_000;
const PAGE_BYTES: u64 = 1 << 20;

/// A command's name and its arguments.
pub(crate) type Command = Vec<Value>;

/// The pages of one collection.
pub(crate) struct Pages {
    key: Value,
    pub(crate) kind: Type,
    /// The members of one page.
    count: u64,
}

impl Pages {
    /// `member_bytes` is the expected size of a member.
    pub(crate) fn new(key: Value, kind: Type, member_bytes: u64) -> Self {
        Self { key, kind, count: (PAGE_BYTES / member_bytes.max(1)).clamp(1, PAGE_MEMBERS) }
    }

    /// The command that reads a page, from a cursor or an index on.
    pub(crate) fn command(&self, from: u64) -> Command {
        let (key, number) = (self.key.clone(), |number: u64| number.to_string().into());
        let scan = match self.kind {
            Type::Hash => "HSCAN",
            Type::Set => "SSCAN",
            Type::Zset => "ZSCAN",
            Type::List => return vec!["LRANGE".into(), key, number(from), number(from + self.count - 1)],
        };
        vec![scan.into(), key, number(from), "COUNT".into(), number(self.count)]
    }

    /// The members in the reply to [`Pages::command`], and where the next page begins. `None` if it is malformed.
    pub(crate) fn parse(&self, from: u64, reply: &Reply) -> Option<(Vec<Member>, Option<u64>)> {
        let (items, next) = match (self.kind, reply) {
            (Type::List, Reply::Array(items)) => {
                (&items[..], (items.len() as u64 == self.count).then_some(from + self.count))
            }
            _ => scanned(reply)?,
        };
        Some((parse_members(self.kind, items)?, next))
    }
}

/// The items and the next cursor in the reply to a scan.
pub(crate) fn scanned(reply: &Reply) -> Option<(&[Reply], Option<u64>)> {
    let Reply::Array(parts) = reply else { return None };
    let [Reply::Bytes(cursor), Reply::Array(items)] = &parts[..] else { return None };
    Some((items, Some(str::from_utf8(cursor).ok()?.parse().ok()?).filter(|cursor| *cursor != 0)))
}

/// The members in a flat list of names, values and scores.
pub(crate) fn parse_members(kind: Type, items: &[Reply]) -> Option<Vec<Member>> {
    let member = |items: &[Reply]| match items {
        [Reply::Bytes(name)] => Some(Member::One(Text::new(name))),
        [Reply::Bytes(name), Reply::Bytes(value)] => Some(Member::Pair(Text::new(name), Text::new(value))),
        _ => None,
    };
    items.chunks(kind.words()).map(member).collect()
}
