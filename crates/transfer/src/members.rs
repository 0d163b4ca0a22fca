//! Reads a collection page by page with Redis commands, from InsiDB or from Redis.

mod stream;

use insidb_client::{Reply, Value};

use self::stream::Step;
use crate::command::{Command, PAGE_MEMBERS};
use crate::records::{Member, Text, Type};

/// The bytes that a page should not exceed.
pub(crate) const PAGE_BYTES: u64 = 1 << 20;
/// A collection of up to this many members is small. It is read together with others.
pub(crate) const SMALL_MEMBERS: u64 = 128;
/// A small stream may have many groups or pending entries. [`read_together`] gives it up beyond these.
const TOGETHER_PAGES_MAX: usize = 16;
const TOGETHER_MEMBERS_MAX: usize = 4 * SMALL_MEMBERS as usize;

/// The pages of one collection.
#[derive(Clone)]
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
        pages.resize(member_bytes, PAGE_MEMBERS);
        pages
    }

    /// Fits the next pages to the expected size of a member.
    pub(crate) fn resize(&mut self, member_bytes: u64, count_max: u64) {
        self.count = (PAGE_BYTES / member_bytes.max(1)).min(count_max).clamp(1, PAGE_MEMBERS);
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

/// Reads several streams side by side, with one request for the next page of each. For each, it returns its members, `None` if it has too many,
/// or a reply that is malformed.
pub(crate) async fn read_together<E>(
    streams: &mut [Pages],
    mut ask_all: impl AsyncFnMut(Vec<Command>) -> Result<Vec<Reply>, E>,
) -> Result<Vec<Result<Option<Vec<Member>>, Reply>>, E> {
    let mut read = vec![Ok(Some(Vec::new())); streams.len()];
    for _ in 0..TOGETHER_PAGES_MAX {
        let due = streams.iter().enumerate().filter(|(at, _)| matches!(read[*at], Ok(Some(_))));
        let (places, commands): (Vec<_>, Vec<_>) = due.filter_map(|(at, pages)| Some((at, pages.command()?))).unzip();
        if commands.is_empty() {
            break;
        }
        for (at, reply) in places.into_iter().zip(ask_all(commands).await?) {
            match (streams[at].advance(&reply), &mut read[at]) {
                (Some(page), Ok(Some(members))) if members.len() + page.len() <= TOGETHER_MEMBERS_MAX => {
                    members.extend(page)
                }
                (Some(_), result) => *result = Ok(None),
                (None, result) => *result = Err(reply),
            }
        }
    }
    let ended =
        |(members, pages): (Result<Option<_>, _>, &Pages)| members.map(|it| it.filter(|_| pages.command().is_none()));
    Ok(read.into_iter().zip(&*streams).map(ended).collect())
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

/// The command for a key's length, and the one for its content with the arguments after the key.
pub(crate) fn read_commands(kind: Option<Type>) -> (&'static str, Option<(&'static str, &'static [&'static str])>) {
    match kind {
        None => ("STRLEN", Some(("GET", &[]))),
        Some(Type::Hash) => ("HLEN", Some(("HGETALL", &[]))),
        Some(Type::Set) => ("SCARD", Some(("SMEMBERS", &[]))),
        Some(Type::Zset) => ("ZCARD", Some(("ZRANGE", &["0", "-1", "WITHSCORES"]))),
        Some(Type::List) => ("LLEN", Some(("LRANGE", &["0", "-1"]))),
        Some(Type::Stream) => ("XLEN", None),
    }
}
