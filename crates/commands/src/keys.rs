//! The commands on keys of any type, and on several keys.

use resp::reply::Sink;
use state::{
    collection::Kind,
    command::{Condition, Write},
};

use self::{
    expiry::Expire,
    moving::{copy_key, move_key, rename},
    scan::Scan,
};
use crate::{
    Database,
    arguments::{Args, bounded, integer, is},
    cluster::Slots,
    database::select,
    error::{Abort, Done, Error},
    options::Options,
    strings::set::{Expiry, SetOptions, Syntax},
    time::Unit,
    transaction::{Answer, Entry, Sizes, Transaction},
};

pub(crate) mod expiry;
mod moving;
pub(crate) mod scan;

/// A command on keys.
pub enum Op<'a> {
    Type(&'a [u8]),
    Encoding(&'a [u8]),
    MemoryUsage(&'a [u8]),
    /// A figure of `OBJECT` that is not tracked, with its neutral value. `FREQ` has none.
    Untracked(&'a [u8], Option<i64>),
    Expire(&'a [u8], Expire),
    Persist(&'a [u8]),
    /// `TTL`, `EXPIRETIME` and their forms in milliseconds.
    Expiry(&'a [u8], Unit),
    Rename {
        from: &'a [u8],
        to: &'a [u8],
        replaces: bool,
    },
    Copy {
        from: &'a [u8],
        to: &'a [u8],
        target: Option<i64>,
        replaces: bool,
    },
    /// `EXISTS` and `TOUCH`. A key that is given several times is counted each time.
    Exist(Args<'a>),
    GetMany(Args<'a>),
    SetMany {
        pairs: &'a [[&'a [u8]; 2]],

        /// Whether all keys must exist, or none may.
        must_exist: Option<bool>,
        expiry: Expiry,
        answer: Answer,
    },
    /// `MOVE`, with the number of the other database.
    Move(&'a [u8], i64),
    Count,
    Random,
    /// `KEYS`
    Matching(&'a [u8]),
    Scan(u64, Scan<'a>),
}

type Parsed<'a> = Result<Op<'a>, Error>;

/// `MEMORY USAGE key [SAMPLES count]`
pub(crate) fn memory_usage(args: Args<'_>) -> Parsed<'_> {
    match &args[3..] {
        [] => Ok(Op::MemoryUsage(args[2])),
        [samples, count] if is(samples, "SAMPLES") => integer(count).map(|_| Op::MemoryUsage(args[2])),
        _ => Err(Error::SYNTAX),
    }
}

/// `COPY source destination [DB database] [REPLACE]`
pub(crate) fn copy(args: Args<'_>) -> Parsed<'_> {
    let (mut target, mut replaces, mut options) = (None, false, Options::new(&args[3..]));
    while options.advance() {
        match options.name() {
            b"REPLACE" => replaces = true,
            b"DB" => target = Some(crate::arguments::integer(options.value()?)?),
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok(Op::Copy { from: args[1], to: args[2], target, replaces })
}

/// `<MSET | MSETNX> key value [key value ...]`
pub(crate) fn set_many(args: Args<'_>, if_absent: bool) -> Parsed<'_> {
    match args[1..].as_chunks() {
        (pairs, []) => Ok(Op::SetMany {
            pairs,
            must_exist: if_absent.then_some(false),
            expiry: Expiry::Never,
            answer: if if_absent { Answer::Integer } else { Answer::Status },
        }),
        _ => Err(Error::arity(if if_absent { "msetnx" } else { "mset" })),
    }
}

/// `MSETEX numkeys key value [key value ...] [NX | XX] [EX s | PX ms | EXAT unix-s | PXAT unix-ms | KEEPTTL]`
pub(crate) fn set_many_expiring(args: Args<'_>) -> Parsed<'_> {
    let count = bounded(args[1], 1..=i32::MAX.into(), "invalid numkeys value or out of range")? as usize;
    let (pairs, options) = args[2..].split_at_checked(2 * count).ok_or(Error::SYNTAX)?;
    let options = SetOptions::parse(options, Syntax::SetMany)?;
    Ok(Op::SetMany {
        pairs: pairs.as_chunks().0,
        must_exist: options.condition.existence(),
        expiry: options.expiry("msetex")?,
        answer: Answer::Integer,
    })
}

/// The writes of `DEL` and `UNLINK`.
pub fn deletes(
    names: Args<'_>,
    database: Database,
    sizes: Sizes,
) -> impl Iterator<Item = Result<Write, Error>> + Clone {
    names.iter().map(move |name| Ok(Write::Delete { key: sizes.key(database, name)?, condition: Condition::Always }))
}

impl Op<'_> {
    /// Whether the command may read all keys.
    pub(crate) fn is_scan(&self) -> bool {
        matches!(self, Self::Random | Self::Matching(_) | Self::Scan(..))
    }

    pub(crate) fn run(&self, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        match *self {
            Self::Type(key) => reply.simple(peek(tx, key)?.as_ref().map_or("none", Entry::type_name)),
            Self::Encoding(key) => reply.optional(get(tx, key)?.map(|entry| encoding(&entry).as_bytes())),
            Self::Untracked(key, _) if peek(tx, key)?.is_none() => reply.null(),
            Self::Untracked(_, neutral) => reply.integer(neutral.ok_or(Error::text(
                "An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching \
                 between policies at runtime LRU and LFU data will take some time to adjust.",
            ))?),
            // This is what counts against the quota.
            Self::MemoryUsage(key) => match peek(tx, key)? {
                Some(entry) => reply.count(key.len() + entry.content_bytes()),
                None => reply.null(),
            },
            Self::Expire(key, expire) => reply.count(expire.run(&tx.key(key)?, tx)?),
            Self::Persist(key) => reply.count(expiry::persist(&tx.key(key)?, tx)?),
            Self::Expiry(key, unit) => match peek(tx, key)?.map(|entry| entry.expires_at_ms) {
                None => reply.integer(-2),
                Some(None) => reply.integer(-1),
                Some(Some(at_ms)) => reply.count(unit.express(at_ms, tx)?),
            },
            Self::Rename { from, to, replaces } => match rename(tx.key(from)?, tx.key(to)?, replaces, tx)? {
                _ if replaces => reply.ok(),
                is_renamed => reply.count(is_renamed),
            },
            Self::Copy { from, to, target, replaces } => {
                let target = target.map_or(Ok(tx.database), |number| select(tx.databases(), number))?;
                tx.databases().admit(target)?;
                reply.count(copy_key(&tx.key(from)?, (tx.sizes().key(target, to)?, target), replaces, tx)?);
            }
            Self::Exist(keys) => {
                let count = keys.iter().try_fold(0, |count, key| peek(tx, key).map(|it| count + it.iter().len()))?;
                reply.count(count);
            }
            Self::GetMany(keys) => {
                reply.array(keys.len());
                for key in keys {
                    reply.optional(get(tx, key)?.as_ref().filter(|entry| entry.members().is_none()).map(Entry::value));
                    tx.check_reply(reply)?;
                }
            }
            Self::SetMany { pairs, must_exist, expiry, answer } => {
                answer.write(set_pairs(pairs, must_exist, expiry, tx)?.then_some(1), reply)
            }
            Self::Move(key, number) => reply.count(move_key(key, select(tx.databases(), number)?, tx)?),
            Self::Count => reply.count(tx.count()? * u64::from(tx.context.slots.is_none_or(Slots::counts_keys))),
            Self::Random => reply.optional(scan::random_key(tx)?.as_deref()),
            Self::Matching(pattern) => scan::matching(pattern, tx, reply)?,
            Self::Scan(cursor, scan) => scan.run(cursor, tx, reply)?,
        }
        Ok(())
    }
}

fn get(tx: &mut Transaction<'_>, key: &[u8]) -> Result<Option<Entry>, Abort> {
    tx.get(&tx.key(key)?)
}

fn peek(tx: &mut Transaction<'_>, key: &[u8]) -> Result<Option<Entry>, Abort> {
    tx.peek(&tx.key(key)?)
}

/// The name of Redis's encoding that comes closest.
fn encoding(entry: &Entry) -> &'static str {
    /// Redis allocates a string up to this length together with its object.
    const EMBEDDED_BYTES_MAX: usize = 44;
    match entry.members().map(|members| (members.summary().kind, members.is_inline())) {
        None if integer(entry.value()).is_ok() => "int",
        None if entry.value().len() <= EMBEDDED_BYTES_MAX => "embstr",
        None => "raw",
        Some((Kind::Stream, _)) => "stream",
        // Exports ask for the deadlines of these hashes alone.
        _ if entry.members().is_some_and(|members| members.first_deadline().is_some()) => "listpackex",
        Some((_, true)) => "listpack",
        Some((Kind::Hash | Kind::Set, false)) => "hashtable",
        Some((Kind::SortedSet, false)) => "skiplist",
        Some((Kind::List, false)) => "quicklist",
    }
}

/// Sets all keys or none, and returns whether it has set them.
fn set_pairs(
    pairs: &[[&[u8]; 2]],
    must_exist: Option<bool>,
    expiry: Expiry,
    tx: &mut Transaction<'_>,
) -> Result<bool, Abort> {
    for [key, _] in if must_exist.is_some() { pairs } else { &[] } {
        if must_exist != Some(peek(tx, key)?.is_some()) {
            return Ok(false);
        }
    }
    tx.expect_keys(pairs.len())?;
    let pairs = pairs.iter().map(|[key, value]| Ok((tx.key(key)?, tx.value(*value)?)));
    for (key, value) in pairs.collect::<Result<Vec<_>, Error>>()? {
        match expiry {
            Expiry::Never => tx.put(key, value, None)?,
            Expiry::Kept => tx.peek(&key).and_then(|old| tx.put(key, value, old.and_then(|old| old.expires_at_ms)))?,
            Expiry::At(time) => tx.put_until(key, value, time.at_ms(tx)?)?,
        }
    }
    Ok(true)
}
