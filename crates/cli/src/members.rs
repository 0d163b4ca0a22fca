//! Reads a collection page by page with Redis commands, from InsiDB or from Redis.

mod stream;

use insidb_client::{Reply, Value};

use self::stream::Step;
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
    /// The cursor or index of the next page. `None` after the last.
    from: Option<u64>,
    /// A stream has this stack of reads instead.
    steps: Vec<Step>,
    /// The number of pages that were read.
    pub(crate) read: u64,
}

impl Pages {
    pub(crate) fn new(key: Value, kind: Type, member_bytes: u64) -> Self {
        let steps = Vec::from_iter((kind == Type::Stream).then_some(Step::Info));
        let mut pages = Self { key, kind, count: 0, from: Some(0), steps, read: 0 };
        pages.resize(member_bytes);
        pages
    }

    /// Fits the next pages to the expected size of a member.
    pub(crate) fn resize(&mut self, member_bytes: u64) {
        self.count = (PAGE_BYTES / member_bytes.max(1)).clamp(1, PAGE_MEMBERS);
    }

    /// The command that reads the next page. `None` after the last.
    pub(crate) fn command(&self) -> Option<Command> {
        let (key, from, number) = (self.key.clone(), self.from?, |number: u64| number.to_string().into());
        let scan = match self.kind {
            Type::Hash => "HSCAN",
            Type::Set => "SSCAN",
            Type::Zset => "ZSCAN",
            Type::List => return Some(vec!["LRANGE".into(), key, number(from), number(from + self.count - 1)]),
            Type::Stream => return Some(self.steps.last()?.command(key, self.count)),
        };
        Some(vec![scan.into(), key, number(from), "COUNT".into(), number(self.count)])
    }

    /// Returns the members in the reply to [`Pages::command`], and turns to the next page. `None` if it is malformed.
    pub(crate) fn advance(&mut self, reply: &Reply) -> Option<Vec<Member>> {
        self.read += 1;
        if let Some(step) = self.steps.pop() {
            return Some(step.parse(reply, self.count, &mut self.steps)?.into_iter().map(Member::Stream).collect());
        }
        let (items, next) = match (self.kind, reply) {
            (Type::List, Reply::Array(items)) => {
                (&items[..], (items.len() as u64 == self.count).then_some(self.from? + self.count))
            }
            _ => scanned(reply)?,
        };
        self.from = next;
        parse_members(self.kind, items)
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
