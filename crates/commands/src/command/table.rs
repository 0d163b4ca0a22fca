//! The command table. Flags, arities and key positions are the same as in Redis. Each row ends with its parser.

use state::collection::Kind;

use super::{
    Op::{self, *},
    describe,
    spec::{
        self,
        Access::{self, *},
        Parser, Spec,
    },
};
use crate::{
    algebra::{self, Operation::*},
    arguments::{Args, integer, is_flush_mode},
    blocking::{BlockingPop, Take},
    channels::{
        self,
        Kind::{Channel, Pattern, Shard},
        Topic,
    },
    cluster,
    connection::{self, Hello},
    error::Error,
    function::{self, Manage},
    geo::{
        self,
        search::{Form, search},
    },
    hashes::{self, expiry as fields},
    hyperloglog,
    inspect::{self, Inspect},
    keys::{self, expiry::expire},
    lists::{self, End::*, Move},
    lookups::{Lookups, Touch},
    members::{self, Shape},
    script, server, sets, sort,
    sorted_sets::{
        self,
        Order::*,
        ranges::{self, By},
    },
    streams::{
        self, Read,
        claim::{self, Claim},
        groups, info,
    },
    strings::{self, bitmaps, bits, set},
    time::Unit::*,
    tracking,
    transaction::Answer,
};

/// Commands whose second argument names a subcommand.
pub(super) const WITH_SUBCOMMANDS: &[&str] =
    &["client", "command", "config", "function", "memory", "object", "pubsub", "script", "slowlog", "xgroup", "xinfo"];

const NONE: spec::Keys = spec::Keys::at(0, 0, 0);
const ONE: spec::Keys = spec::Keys::at(1, 1, 1);
const SECOND: spec::Keys = spec::Keys::at(2, 2, 1);
const TWO: spec::Keys = spec::Keys::at(1, 2, 1);
const ALL: spec::Keys = spec::Keys::at(1, -1, 1);
const BEFORE_LAST: spec::Keys = spec::Keys::at(1, -2, 1);
const PAIRS: spec::Keys = spec::Keys::at(1, -1, 2);
/// The keys follow their number, which is the first argument or the second.
const COUNTED: spec::Keys = NONE.and(spec::counted::<1>);
const COUNTED_LATER: spec::Keys = NONE.and(spec::counted::<2>);
const STORED: spec::Keys = ONE.and(spec::counted::<2>).writing(1, 1);
const STREAMS: spec::Keys = NONE.and(Read::positions);
const SEARCHED: spec::Keys = ONE.and(geo::search::target_position).writing(2, usize::MAX);
const SORTED: spec::Keys = ONE.and(sort::Sort::target_position).writing(2, usize::MAX);

const OPEN: &str = "noscript loading stale fast no_auth allow_busy";
const SCRIPT: &str = "noscript stale skip_monitor no_mandatory_keys movablekeys";
const MULTI: &str = "noscript loading stale fast allow_busy";
const SUBSCRIBE: &str = "pubsub noscript loading stale";
const CLIENT: &str = "noscript loading stale";

const fn row(
    name: &'static str,
    arity: i8,
    access: Access,
    flags: &'static str,
    keys: spec::Keys,
    parse: Parser,
) -> Spec {
    let lookups = Lookups { are_counted: matches!(access, Reads), touch: Touch::Usually };
    Spec { name, arity, access, flags, keys, lookups, parse }
}

/// The parser of a command that requires a subcommand. The check of the arity rejects such a command first.
fn no_subcommand(_: Args<'_>) -> Result<Op<'_>, Error> {
    Err(Error::SYNTAX)
}

/// `PING [message]`
fn ping(args: Args<'_>) -> Result<Op<'_>, Error> {
    if args.len() <= 2 { Ok(Ping(args.get(1).copied())) } else { Err(Error::arity("ping")) }
}

/// `<FLUSHDB | FLUSHALL> [ASYNC | SYNC]`
fn flush<'a>(args: Args<'a>, op: Op<'a>) -> Result<Op<'a>, Error> {
    if is_flush_mode(&args[1..]) { Ok(op) } else { Err(Error::SYNTAX) }
}

fn inspection(inspect: Inspect<'_>) -> Op<'_> {
    Local(connection::Local::Inspect(inspect))
}

fn manage(manage: Manage<'_>) -> Op<'_> {
    Local(connection::Local::Function(manage))
}

fn pop(pop: BlockingPop<'_>) -> Op<'_> {
    Pop(Box::new(pop))
}

fn try_pop(pop: BlockingPop<'_>) -> Op<'_> {
    TryPop(Box::new(pop))
}

fn stream(op: streams::Op<'_>) -> Op<'_> {
    Stream(Box::new(op))
}

fn read_streams(args: Args<'_>, has_group: bool) -> Result<Op<'_>, Error> {
    let read = Read::parse(args, has_group)?;
    match read.block {
        Some(timeout) => BlockingPop::entries(read).waiting(timeout).map(pop),
        None => Ok(try_pop(BlockingPop::entries(read))),
    }
}

/// All commands and subcommands.
#[rustfmt::skip]
pub(super) static COMMANDS: &[Spec] = &[
    row("auth", -2, Nothing, OPEN, NONE, |a| Ok(Control(connection::auth(a)))),
    row("hello", -1, Nothing, OPEN, NONE, |a| Ok(Control(connection::Control::Hello(Hello::parse(a))))),
    row("reset", 1, Nothing, OPEN, NONE, |_| Ok(Control(connection::Control::Reset))),
    row("quit", -1, Nothing, OPEN, NONE, |_| Ok(Control(connection::Control::Quit))),
    row("ping", -1, Nothing, "fast", NONE, ping),
    row("echo", 2, Nothing, "fast", NONE, |a| Ok(Server(server::Op::Echo(a[1])))),
    row("select", 2, Nothing, "loading stale fast", NONE, |a| Ok(Select(integer(a[1])))),
    row("readonly", 1, Nothing, "loading stale fast", NONE, |_| Ok(Server(server::Op::Accept))),
    row("readwrite", 1, Nothing, "loading stale fast", NONE, |_| Ok(Server(server::Op::Accept))),
    row("asking", 1, Nothing, "fast", NONE, |_| Ok(Cluster(Ok(cluster::Op::Asking)))),
    row("cluster", -2, Nothing, "", NONE, |a| Ok(Cluster(cluster::parse(a)))),
    row("client", -2, Nothing, "", NONE, no_subcommand),
    row("client|help", 2, Nothing, "loading stale", NONE, |_| Ok(Describe(describe::Describe::Help))),
    row("client|id", 2, Nothing, CLIENT, NONE, |_| Ok(Local(connection::Local::Id))),
    row("client|getname", 2, Nothing, CLIENT, NONE, |_| Ok(Local(connection::Local::GetName))),
    row("client|setname", 3, Nothing, CLIENT, NONE, |a| connection::set_name(a).map(Local)),
    row("client|setinfo", 4, Nothing, CLIENT, NONE, |a| connection::set_info(a).map(Local)),
    row("client|info", 2, Nothing, CLIENT, NONE, |_| Ok(Local(connection::Local::Info))),
    row("client|tracking", -3, Nothing, CLIENT, NONE, |a| Ok(Control(connection::Control::Track(tracking::parse(a)?)))),
    row("client|getredir", 2, Nothing, CLIENT, NONE, |_| Ok(Local(connection::Local::GetRedirect))),
    row("client|trackinginfo", 2, Nothing, CLIENT, NONE, |_| Ok(Local(connection::Local::TrackingInfo))),
    row("client|caching", 3, Nothing, CLIENT, NONE, |a| Ok(Control(connection::caching(a)))),
    row("client|reply", 3, Nothing, "noscript loading stale no_multi", NONE, |a| connection::reply(a).map(Control)),
    row("client|no-touch", 3, Nothing, CLIENT, NONE, |a| connection::no_touch(a).map(Local)),
    row("client|capa", -3, Nothing, CLIENT, NONE, |_| Ok(Server(server::Op::Accept))),
    row("client|list", -2, Node, "admin noscript loading stale", NONE, |a| Ok(inspection(Inspect::List(&a[2..])))),
    row("client|kill", -3, Node, "admin noscript loading stale", NONE, |a| Ok(inspection(inspect::kill(a)))),
    row("slowlog", -2, Nothing, "", NONE, no_subcommand),
    row("slowlog|help", 2, Nothing, "loading stale", NONE, |_| Ok(Describe(describe::Describe::Help))),
    row("slowlog|get", -2, Node, "admin loading stale", NONE, |a| inspect::slow_log(a).map(inspection)),
    row("slowlog|len", 2, Node, "admin loading stale", NONE, |_| Ok(inspection(Inspect::SlowLogLength))),
    row("slowlog|reset", 2, Node, "admin loading stale", NONE, |_| Ok(inspection(Inspect::ClearSlowLog))),
    row("command", -1, Nothing, "loading stale", NONE, |_| Ok(Describe(describe::Describe::Info(&[])))),
    row("command|help", 2, Nothing, "loading stale", NONE, |_| Ok(Describe(describe::Describe::Help))),
    row("command|count", 2, Nothing, "loading stale", NONE, |_| Ok(Describe(describe::Describe::Count))),
    row("command|docs", -2, Nothing, "loading stale", NONE, |a| Ok(Describe(describe::Describe::Docs(&a[2..])))),
    row("command|info", -2, Nothing, "loading stale", NONE, |a| Ok(Describe(describe::Describe::Info(&a[2..])))),
    row("command|getkeys", -3, Nothing, "loading stale", NONE, |a| Ok(Describe(describe::Describe::Keys(&a[2..])))),
    row("command|list", -2, Nothing, "loading stale", NONE, |a| describe::list(a).map(Describe)),
    row("info", -1, Nothing, "loading stale", NONE, |a| Ok(Info(&a[1..]))),
    row("config", -2, Nothing, "", NONE, no_subcommand),
    row("config|help", 2, Nothing, "loading stale", NONE, |_| Ok(Describe(describe::Describe::Help))),
    row("config|get", -3, Nothing, "admin noscript loading stale", NONE, |a| Ok(Server(server::Op::Settings(&a[2..])))),
    row("config|set", -4, Nothing, "admin noscript loading stale", NONE, |a| server::config_set(a).map(Server)),
    row("time", 1, Nothing, "loading stale fast", NONE, |_| Ok(Server(server::Op::Time))),
    row("role", 1, Nothing, "noscript loading stale fast", NONE, |_| Ok(Server(server::Op::Role))),
    row("wait", 3, Node, "", NONE, |a| server::check_wait(a).map(|()| Server(server::Op::Copies))),
    row("waitaof", 4, Node, "noscript", NONE, |a| server::check_wait(a).map(|()| Local(connection::Local::SyncedCopies))),
    row("dbsize", 1, Reads, "fast", NONE, |_| Ok(Keys(keys::Op::Count))),

    row("get", 2, Reads, "fast", ONE, |_| Ok(String(strings::Op::Get))),
    row("set", -3, Writes, "denyoom", ONE, |a| set::set(a).map(String)),
    row("setnx", 3, Writes, "denyoom fast", ONE, |a| set::if_absent(a).map(String)),
    row("setex", 4, Writes, "denyoom", ONE, |a| set::expiring(a, Seconds, "setex").map(String)),
    row("psetex", 4, Writes, "denyoom", ONE, |a| set::expiring(a, Millis, "psetex").map(String)),
    row("getset", 3, Writes, "denyoom fast", ONE, |a| set::returning_old(a).map(String)),
    row("getdel", 2, Writes, "fast", ONE, |_| Ok(String(strings::Op::GetAndDelete))).counted(),
    row("getex", -2, Writes, "fast", ONE, |a| strings::get_and_expire(a).map(String)).counted(),
    row("append", 3, Writes, "denyoom fast", ONE, |a| Ok(String(strings::Op::Append(a[2])))),
    row("strlen", 2, Reads, "fast", ONE, |_| Ok(String(strings::Op::Length))),
    row("getrange", 4, Reads, "", ONE, |a| strings::get_range(a).map(String)),
    row("substr", 4, Reads, "", ONE, |a| strings::get_range(a).map(String)),
    row("setrange", 4, Writes, "denyoom", ONE, |a| strings::set_range(a).map(String)),
    row("lcs", -3, Reads, "", TWO, |a| Ok(Lcs(strings::subsequence::Lcs::parse(a)))),
    row("getbit", 3, Reads, "fast", ONE, |a| bits::get(a).map(Bits)),
    row("setbit", 4, Writes, "denyoom", ONE, |a| bits::set(a).map(Bits)),
    row("bitcount", -2, Reads, "", ONE, |a| bits::count(a).map(Bits)),
    row("bitpos", -3, Reads, "", ONE, |a| bitmaps::position(a).map(Bitmap)),
    row("bitop", -4, Writes, "denyoom", spec::Keys::at(2, -1, 1).writing(2, 2), |a| bitmaps::combine(a).map(Bitmap)).counted(),
    row("bitfield", -2, Writes, "denyoom", ONE, |a| bits::fields(a).map(Bits)),
    row("bitfield_ro", -2, Reads, "fast", ONE, |a| bits::read_fields(a).map(Bits)),
    row("delex", -2, Writes, "fast", ONE, |a| strings::delete_if(a).map(String)),
    row("delifeq", 3, Writes, "fast", ONE, |a| Ok(String(strings::Op::DeleteIfEqual(a[2])))),

    row("incr", 2, Writes, "denyoom fast", ONE, |_| Ok(String(strings::Op::Add(1)))),
    row("decr", 2, Writes, "denyoom fast", ONE, |_| Ok(String(strings::Op::Add(-1)))),
    row("incrby", 3, Writes, "denyoom fast", ONE, |a| Ok(String(strings::Op::Add(integer(a[2])?)))),
    row("decrby", 3, Writes, "denyoom fast", ONE, |a| strings::subtract(a).map(String)),
    row("incrbyfloat", 3, Writes, "denyoom fast", ONE, |a| strings::add_fraction(a).map(String)),

    row("pfadd", -2, Writes, "denyoom fast", ONE, |a| Ok(HyperLogLog(hyperloglog::Op::Add(a[1], &a[2..])))),
    row("pfcount", -2, Reads, "", ALL, |a| Ok(HyperLogLog(hyperloglog::Op::Count(&a[1..])))),
    row("pfmerge", -2, Writes, "denyoom", ALL.writing(1, 1), |a| Ok(HyperLogLog(hyperloglog::Op::Merge(&a[1..])))).counted(),
    row("mget", -2, Reads, "fast", ALL, |a| Ok(Keys(keys::Op::GetMany(&a[1..])))),
    row("mset", -3, Writes, "denyoom", PAIRS, |a| keys::set_many(a, false).map(Keys)),
    row("msetex", -4, Writes, "denyoom movablekeys", spec::Keys::COUNTED_PAIRS, |a| keys::set_many_expiring(a).map(Keys)),
    row("msetnx", -3, Writes, "denyoom", PAIRS, |a| keys::set_many(a, true).map(Keys)),
    row("del", -2, Writes, "", ALL, |a| Ok(Delete(&a[1..]))),
    row("unlink", -2, Writes, "fast", ALL, |a| Ok(Delete(&a[1..]))),
    row("exists", -2, Reads, "fast", ALL, |a| Ok(Keys(keys::Op::Exist(&a[1..])))).touching(Touch::Never),
    row("touch", -2, Reads, "fast", ALL, |a| Ok(Keys(keys::Op::Exist(&a[1..])))).touching(Touch::Always),

    row("type", 2, Reads, "fast", ONE, |a| Ok(Keys(keys::Op::Type(a[1])))).touching(Touch::Never),
    row("rename", 3, Writes, "", TWO, |a| Ok(Keys(keys::Op::Rename { from: a[1], to: a[2], replaces: true }))),
    row("renamenx", 3, Writes, "fast", TWO, |a| Ok(Keys(keys::Op::Rename { from: a[1], to: a[2], replaces: false }))),
    row("move", 3, Writes, "fast", ONE, |a| Ok(Keys(keys::Op::Move(a[1], integer(a[2])?)))),
    row("copy", -3, Writes, "denyoom", TWO.writing(2, 2), |a| keys::copy(a).map(Keys)).counted(),
    row("randomkey", 1, Reads, "", NONE, |_| Ok(Keys(keys::Op::Random))),
    row("object", -2, Nothing, "", NONE, no_subcommand),
    row("object|help", 2, Nothing, "loading stale", NONE, |_| Ok(Describe(describe::Describe::Help))),
    row("object|encoding", 3, Reads, "", SECOND, |a| Ok(Keys(keys::Op::Encoding(a[2])))).touching(Touch::Never),
    row("object|freq", 3, Reads, "", SECOND, |a| Ok(Keys(keys::Op::Untracked(a[2], None)))).touching(Touch::Never),
    row("object|idletime", 3, Reads, "", SECOND, |a| Ok(Keys(keys::Op::Untracked(a[2], Some(0))))).touching(Touch::Never),
    row("object|refcount", 3, Reads, "", SECOND, |a| Ok(Keys(keys::Op::Untracked(a[2], Some(1))))).touching(Touch::Never),
    row("memory", -2, Nothing, "", NONE, no_subcommand),
    row("memory|help", 2, Nothing, "loading stale", NONE, |_| Ok(Describe(describe::Describe::Help))),
    row("memory|doctor", 2, Nothing, "", NONE, |_| Ok(Server(server::Op::Text(server::NO_DIAGNOSIS)))),
    row("memory|malloc-stats", 2, Nothing, "", NONE, |_| Ok(Server(server::Op::Text(server::NO_ALLOCATOR)))),
    row("memory|purge", 2, Nothing, "loading", NONE, |_| Ok(Server(server::Op::Accept))),
    row("memory|stats", 2, Node, "", NONE, |_| Ok(Server(server::Op::Memory))),
    row("memory|usage", -3, Reads, "", SECOND, |a| keys::memory_usage(a).map(Keys)).touching(Touch::Never).uncounted(),
    row("expire", -3, Writes, "fast", ONE, |a| expire(a, Seconds, "expire").map(Keys)),
    row("pexpire", -3, Writes, "fast", ONE, |a| expire(a, Millis, "pexpire").map(Keys)),
    row("expireat", -3, Writes, "fast", ONE, |a| expire(a, UnixSeconds, "expireat").map(Keys)),
    row("pexpireat", -3, Writes, "fast", ONE, |a| expire(a, UnixMillis, "pexpireat").map(Keys)),
    row("ttl", 2, Reads, "fast", ONE, |a| Ok(Keys(keys::Op::Expiry(a[1], Seconds)))).touching(Touch::Never),
    row("pttl", 2, Reads, "fast", ONE, |a| Ok(Keys(keys::Op::Expiry(a[1], Millis)))).touching(Touch::Never),
    row("expiretime", 2, Reads, "fast", ONE, |a| Ok(Keys(keys::Op::Expiry(a[1], UnixSeconds)))).touching(Touch::Never),
    row("pexpiretime", 2, Reads, "fast", ONE, |a| Ok(Keys(keys::Op::Expiry(a[1], UnixMillis)))).touching(Touch::Never),
    row("persist", 2, Writes, "fast", ONE, |a| Ok(Keys(keys::Op::Persist(a[1])))),
    row("keys", 2, Reads, "", NONE, |a| Ok(Keys(keys::Op::Matching(a[1])))),
    row("scan", -2, Reads, "", NONE, |a| keys::scan::scan(a).map(Keys)),
    row("sort", -2, Writes, "denyoom movablekeys", SORTED, |a| sort::Sort::parse(a, true).map(Box::new).map(Sort)).counted(),
    row("sort_ro", -2, Reads, "movablekeys", ONE, |a| sort::Sort::parse(a, false).map(Box::new).map(Sort)),
    row("flushdb", -1, Writes, "", NONE, |a| flush(a, Flush)),
    row("flushall", -1, Writes, "", NONE, |a| flush(a, FlushAll)),

    row("hset", -4, Writes, "denyoom fast", ONE, |a| hashes::set(a, "hset", Answer::Integer).map(Hash)),
    row("hmset", -4, Writes, "denyoom fast", ONE, |a| hashes::set(a, "hmset", Answer::Status).map(Hash)),
    row("hsetnx", 4, Writes, "denyoom fast", ONE, |a| Ok(Hash(hashes::Op::SetIfAbsent(a[2], a[3])))),
    row("hget", 3, Reads, "fast", ONE, |a| Ok(Hash(hashes::Op::Get(a[2])))),
    row("hmget", -3, Reads, "fast", ONE, |a| Ok(Hash(hashes::Op::GetMany(&a[2..])))),
    row("hgetall", 2, Reads, "", ONE, |_| Ok(Members(Kind::Hash, members::Op::All(Shape::Map)))),
    row("hkeys", 2, Reads, "", ONE, |_| Ok(Members(Kind::Hash, members::Op::All(Shape::Names)))),
    row("hvals", 2, Reads, "", ONE, |_| Ok(Members(Kind::Hash, members::Op::All(Shape::Values)))),
    row("hdel", -3, Takes, "fast", ONE, |a| Ok(Members(Kind::Hash, members::Op::Remove(&a[2..], "hdel")))),
    row("hexists", 3, Reads, "fast", ONE, |a| Ok(Members(Kind::Hash, members::Op::Contains(a[2])))),
    row("hincrby", 4, Writes, "denyoom fast", ONE, |a| Ok(Hash(hashes::Op::Add(a[2], integer(a[3])?)))),
    row("hincrbyfloat", 4, Writes, "denyoom fast", ONE, |a| hashes::add_fraction(a).map(Hash)),
    row("hlen", 2, Reads, "fast", ONE, |_| Ok(Members(Kind::Hash, members::Op::Length))),
    row("hstrlen", 3, Reads, "fast", ONE, |a| Ok(Hash(hashes::Op::ValueLength(a[2])))),
    row("hrandfield", -2, Reads, "", ONE, |a| Ok(Members(Kind::Hash, members::random(a, Some("WITHVALUES"))?))),
    row("hexpire", -6, Writes, "fast", ONE, |a| fields::expire(a, Seconds, "hexpire").map(Fields)),
    row("hpexpire", -6, Writes, "fast", ONE, |a| fields::expire(a, Millis, "hpexpire").map(Fields)),
    row("hexpireat", -6, Writes, "fast", ONE, |a| fields::expire(a, UnixSeconds, "hexpireat").map(Fields)),
    row("hpexpireat", -6, Writes, "fast", ONE, |a| fields::expire(a, UnixMillis, "hpexpireat").map(Fields)),
    row("httl", -5, Reads, "fast", ONE, |a| fields::deadline(a, Seconds).map(Fields)),
    row("hpttl", -5, Reads, "fast", ONE, |a| fields::deadline(a, Millis).map(Fields)),
    row("hexpiretime", -5, Reads, "fast", ONE, |a| fields::deadline(a, UnixSeconds).map(Fields)),
    row("hpexpiretime", -5, Reads, "fast", ONE, |a| fields::deadline(a, UnixMillis).map(Fields)),
    row("hpersist", -5, Writes, "fast", ONE, |a| fields::persist(a).map(Fields)),
    row("hgetex", -5, Writes, "fast", ONE, |a| fields::get(a).map(Fields)).counted(),
    row("hsetex", -6, Writes, "denyoom fast", ONE, |a| fields::set(a).map(Fields)),
    row("hgetdel", -5, Takes, "fast", ONE, |a| fields::get_and_delete(a).map(Fields)),
    row("hscan", -3, Reads, "", ONE, |a| Ok(Members(Kind::Hash, members::scan(a, Some(b"NOVALUES"))?))),

    row("sadd", -3, Writes, "denyoom fast", ONE, |a| Ok(Set(sets::Op::Add(&a[2..])))),
    row("srem", -3, Takes, "fast", ONE, |a| Ok(Members(Kind::Set, members::Op::Remove(&a[2..], "srem")))),
    row("smembers", 2, Reads, "", ONE, |_| Ok(Members(Kind::Set, members::Op::All(Shape::Set)))),
    row("sismember", 3, Reads, "fast", ONE, |a| Ok(Members(Kind::Set, members::Op::Contains(a[2])))),
    row("smismember", -3, Reads, "fast", ONE, |a| Ok(Set(sets::Op::ContainsEach(&a[2..])))),
    row("scard", 2, Reads, "fast", ONE, |_| Ok(Members(Kind::Set, members::Op::Length))),
    row("spop", -2, Takes, "fast", ONE, |a| sets::pop(a).map(Set)),
    row("srandmember", -2, Reads, "", ONE, |a| Ok(Members(Kind::Set, members::random(a, None)?))),
    row("smove", 4, Takes, "fast", TWO, |a| Ok(Set(sets::Op::Move { to: a[2], member: a[3] }))),
    row("sscan", -3, Reads, "", ONE, |a| Ok(Members(Kind::Set, members::scan(a, None)?))),
    row("sunion", -2, Reads, "", ALL, |a| algebra::of_sets(a, Union).map(Algebra)),
    row("sinter", -2, Reads, "", ALL, |a| algebra::of_sets(a, Intersection).map(Algebra)),
    row("sdiff", -2, Reads, "", ALL, |a| algebra::of_sets(a, Difference).map(Algebra)),
    row("sintercard", -3, Reads, "movablekeys", COUNTED, |a| algebra::count_sets(a).map(Algebra)),
    row("sunionstore", -3, Writes, "denyoom", ALL.writing(1, 1),
        |a| algebra::store_sets(a, Union, "sunionstore").map(Algebra)).counted(),
    row("sinterstore", -3, Writes, "denyoom", ALL.writing(1, 1),
        |a| algebra::store_sets(a, Intersection, "sinterstore").map(Algebra)).counted(),
    row("sdiffstore", -3, Writes, "denyoom", ALL.writing(1, 1),
        |a| algebra::store_sets(a, Difference, "sdiffstore").map(Algebra)).counted(),

    row("zadd", -4, Writes, "denyoom fast", ONE, |a| sorted_sets::add(a, false).map(SortedSet)),
    row("zincrby", 4, Writes, "denyoom fast", ONE, |a| sorted_sets::add(a, true).map(SortedSet)),
    row("zrem", -3, Takes, "fast", ONE, |a| Ok(Members(Kind::SortedSet, members::Op::Remove(&a[2..], "zrem")))),
    row("zscore", 3, Reads, "fast", ONE, |a| Ok(SortedSet(sorted_sets::Op::Score(a[2])))),
    row("zmscore", -3, Reads, "fast", ONE, |a| Ok(SortedSet(sorted_sets::Op::Scores(&a[2..])))),
    row("zcard", 2, Reads, "fast", ONE, |_| Ok(Members(Kind::SortedSet, members::Op::Length))),
    row("zrank", -3, Reads, "fast", ONE, |a| sorted_sets::rank(a, Ascending, "zrank").map(SortedSet)),
    row("zrevrank", -3, Reads, "fast", ONE, |a| sorted_sets::rank(a, Descending, "zrevrank").map(SortedSet)),
    row("zrandmember", -2, Reads, "", ONE, |a| Ok(Members(Kind::SortedSet, members::random(a, Some("WITHSCORES"))?))),
    row("zscan", -3, Reads, "", ONE, |a| Ok(Members(Kind::SortedSet, members::scan(a, Some(b"NOSCORES"))?))),
    row("zpopmin", -2, Takes, "fast", ONE, |a| sorted_sets::pop(a, Ascending).map(SortedSet)),
    row("zpopmax", -2, Takes, "fast", ONE, |a| sorted_sets::pop(a, Descending).map(SortedSet)),
    row("bzpopmin", -3, Takes, "blocking fast", BEFORE_LAST,
        |a| BlockingPop::parse(a, Take::Member(Ascending)).map(pop)),
    row("bzpopmax", -3, Takes, "blocking fast", BEFORE_LAST,
        |a| BlockingPop::parse(a, Take::Member(Descending)).map(pop)),
    row("zcount", 4, Reads, "fast", ONE, |a| ranges::count(a, By::Score).map(SortedSet)),
    row("zlexcount", 4, Reads, "fast", ONE, |a| ranges::count(a, By::Name).map(SortedSet)),
    row("zrange", -4, Reads, "", ONE, |a| ranges::range(a, None).map(SortedSet)),
    row("zrevrange", -4, Reads, "", ONE, |a| ranges::range(a, Some((By::Rank, Descending))).map(SortedSet)),
    row("zrangebyscore", -4, Reads, "", ONE, |a| ranges::range(a, Some((By::Score, Ascending))).map(SortedSet)),
    row("zrevrangebyscore", -4, Reads, "", ONE, |a| ranges::range(a, Some((By::Score, Descending))).map(SortedSet)),
    row("zrangebylex", -4, Reads, "", ONE, |a| ranges::range(a, Some((By::Name, Ascending))).map(SortedSet)),
    row("zrevrangebylex", -4, Reads, "", ONE, |a| ranges::range(a, Some((By::Name, Descending))).map(SortedSet)),
    row("zrangestore", -5, Writes, "denyoom", TWO.writing(1, 1), |a| ranges::store(a).map(SortedSet)).counted(),
    row("zremrangebyrank", 4, Takes, "", ONE, |a| ranges::remove(a, By::Rank).map(SortedSet)),
    row("zremrangebyscore", 4, Takes, "", ONE, |a| ranges::remove(a, By::Score).map(SortedSet)),
    row("zremrangebylex", 4, Takes, "", ONE, |a| ranges::remove(a, By::Name).map(SortedSet)),
    row("zunionstore", -4, Writes, "denyoom movablekeys", STORED,
        |a| algebra::store_sorted_sets(a, Union, "zunionstore").map(Algebra)).counted(),
    row("zinterstore", -4, Writes, "denyoom movablekeys", STORED,
        |a| algebra::store_sorted_sets(a, Intersection, "zinterstore").map(Algebra)).counted(),
    row("zdiffstore", -4, Writes, "denyoom movablekeys", STORED,
        |a| algebra::store_sorted_sets(a, Difference, "zdiffstore").map(Algebra)).counted(),
    row("zunion", -3, Reads, "movablekeys", COUNTED, |a| algebra::of_sorted_sets(a, Union, "zunion").map(Algebra)),
    row("zinter", -3, Reads, "movablekeys", COUNTED, |a| algebra::of_sorted_sets(a, Intersection, "zinter").map(Algebra)),
    row("zdiff", -3, Reads, "movablekeys", COUNTED, |a| algebra::of_sorted_sets(a, Difference, "zdiff").map(Algebra)),
    row("zintercard", -3, Reads, "movablekeys", COUNTED, |a| algebra::count_sorted_sets(a).map(Algebra)),
    row("zmpop", -4, Takes, "movablekeys", COUNTED, |a| BlockingPop::several(&a[1..], Kind::SortedSet).map(try_pop)),
    row("bzmpop", -5, Takes, "blocking movablekeys", COUNTED_LATER,
        |a| BlockingPop::await_several(a, Kind::SortedSet).map(pop)),

    row("geoadd", -5, Writes, "denyoom", ONE, |a| geo::add(a).map(SortedSet)),
    row("geodist", -4, Reads, "", ONE, |a| geo::distance(a).map(Geo)),
    row("geohash", -2, Reads, "", ONE, |a| Ok(Geo(geo::Op::Hashes(&a[2..])))),
    row("geopos", -2, Reads, "", ONE, |a| Ok(Geo(geo::Op::Positions(&a[2..])))),
    row("georadius", -6, Writes, "denyoom movablekeys", SEARCHED, |a| Ok(Geo(search(a, Form::Radius { may_store: true })))).counted(),
    row("georadius_ro", -6, Reads, "", ONE, |a| Ok(Geo(search(a, Form::Radius { may_store: false })))),
    row("georadiusbymember", -5, Writes, "denyoom movablekeys", SEARCHED, |a| Ok(Geo(search(a, Form::RadiusByMember { may_store: true })))).counted(),
    row("georadiusbymember_ro", -5, Reads, "", ONE, |a| Ok(Geo(search(a, Form::RadiusByMember { may_store: false })))),
    row("geosearch", -7, Reads, "", ONE, |a| Ok(Geo(search(a, Form::Search)))),
    row("geosearchstore", -8, Writes, "denyoom", TWO.writing(1, 1), |a| Ok(Geo(search(a, Form::SearchAndStore)))).counted(),

    row("lpush", -3, Writes, "denyoom fast", ONE, |a| lists::push(a, Left, true).map(List)),
    row("rpush", -3, Writes, "denyoom fast", ONE, |a| lists::push(a, Right, true).map(List)),
    row("lpushx", -3, Writes, "denyoom fast", ONE, |a| lists::push(a, Left, false).map(List)),
    row("rpushx", -3, Writes, "denyoom fast", ONE, |a| lists::push(a, Right, false).map(List)),
    row("lpop", -2, Takes, "fast", ONE, |a| lists::pop(a, Left, "lpop").map(List)),
    row("rpop", -2, Takes, "fast", ONE, |a| lists::pop(a, Right, "rpop").map(List)),
    row("llen", 2, Reads, "fast", ONE, |_| Ok(Members(Kind::List, members::Op::Length))),
    row("lrange", 4, Reads, "", ONE, |a| Ok(List(lists::Op::Range(integer(a[2])?, integer(a[3])?)))),
    row("lindex", 3, Reads, "", ONE, |a| Ok(List(lists::Op::Get(integer(a[2]))))),
    row("lset", 4, Writes, "denyoom", ONE, |a| Ok(List(lists::Op::Set(integer(a[2]), a[3])))),
    row("linsert", 5, Writes, "denyoom", ONE, |a| lists::insert(a).map(List)),
    row("lrem", 4, Takes, "", ONE, |a| Ok(List(lists::Op::Remove(integer(a[2])?, a[3])))),
    row("ltrim", 4, Writes, "", ONE, |a| Ok(List(lists::Op::Trim(integer(a[2])?, integer(a[3])?)))),
    row("lpos", -3, Reads, "", ONE, |a| lists::position(a).map(List)),
    row("rpoplpush", 3, Takes, "denyoom", TWO, |a| Ok(List(lists::Op::Move(Move::right_to_left(a))))),
    row("lmove", 5, Takes, "denyoom", TWO, |a| Ok(List(lists::Op::Move(Move::parse(a)?)))),
    row("blpop", -3, Takes, "blocking", BEFORE_LAST, |a| BlockingPop::parse(a, Take::Element(Left)).map(pop)),
    row("brpop", -3, Takes, "blocking", BEFORE_LAST, |a| BlockingPop::parse(a, Take::Element(Right)).map(pop)),
    row("brpoplpush", 4, Takes, "denyoom blocking", TWO,
        |a| BlockingPop::parse(a, Take::Move(Move::right_to_left(a))).map(pop)),
    row("blmove", 6, Takes, "denyoom blocking", TWO, |a| BlockingPop::parse(a, Take::Move(Move::parse(a)?)).map(pop)),
    row("lmpop", -4, Takes, "movablekeys", COUNTED, |a| BlockingPop::several(&a[1..], Kind::List).map(try_pop)),
    row("blmpop", -5, Takes, "blocking movablekeys", COUNTED_LATER, |a| BlockingPop::await_several(a, Kind::List).map(pop)),

    row("xadd", -5, Writes, "denyoom fast", ONE, |a| streams::add::add(a).map(stream)),
    row("xtrim", -4, Writes, "", ONE, |a| streams::add::trim(a).map(stream)),
    row("xsetid", -3, Writes, "denyoom fast", ONE, |a| streams::add::set_id(a).map(stream)),
    row("xdel", -3, Takes, "fast", ONE, |a| Ok(stream(streams::Op::Delete(&a[2..])))),
    row("xlen", 2, Reads, "fast", ONE, |_| Ok(stream(streams::Op::Length))),
    row("xrange", -4, Reads, "", ONE, |a| streams::range(a, false).map(stream)),
    row("xrevrange", -4, Reads, "", ONE, |a| streams::range(a, true).map(stream)),
    row("xread", -4, Reads, "blocking movablekeys", STREAMS, |a| read_streams(a, false)),
    row("xreadgroup", -7, Takes, "blocking movablekeys", STREAMS, |a| read_streams(a, true)),
    row("xack", -4, Takes, "fast", ONE, |a| Ok(stream(streams::Op::Acknowledge(a[2], &a[3..])))).counted(),
    row("xpending", -3, Reads, "", ONE, |a| streams::pending::parse(a).map(stream)),
    row("xclaim", -6, Takes, "fast", ONE, |a| Ok(stream(streams::Op::Claim(a[2], Claim::parse(a))))).counted(),
    row("xautoclaim", -6, Takes, "fast", ONE, |a| claim::auto(a).map(stream)).counted(),
    row("xgroup", -2, Nothing, "", NONE, no_subcommand),
    row("xgroup|help", 2, Nothing, "loading stale", NONE, |_| Ok(Describe(describe::Describe::Help))),
    row("xgroup|create", -5, Writes, "denyoom", SECOND, |a| groups::place(a, true).map(stream)),
    row("xgroup|setid", -5, Writes, "", SECOND, |a| groups::place(a, false).map(stream)),
    row("xgroup|destroy", 4, Writes, "", SECOND, |a| Ok(stream(streams::Op::Group(a[3], groups::Op::Destroy)))),
    row("xgroup|createconsumer", 5, Writes, "denyoom", SECOND,
        |a| Ok(stream(streams::Op::Group(a[3], groups::Op::CreateConsumer(a[4]))))),
    row("xgroup|delconsumer", 5, Writes, "", SECOND,
        |a| Ok(stream(streams::Op::Group(a[3], groups::Op::DeleteConsumer(a[4]))))),
    row("xinfo", -2, Nothing, "", NONE, no_subcommand),
    row("xinfo|help", 2, Nothing, "loading stale", NONE, |_| Ok(Describe(describe::Describe::Help))),
    row("xinfo|stream", -3, Reads, "", SECOND, |a| Ok(stream(streams::Op::Info(info::stream(a))))),
    row("xinfo|groups", 3, Reads, "", SECOND, |_| Ok(stream(streams::Op::Info(info::Op::Groups(info::Names::ALL))))),
    row("xinfo|consumers", 4, Reads, "", SECOND,
        |a| Ok(stream(streams::Op::Info(info::Op::Consumers(a[3], info::Names::ALL))))),
    row("xinfo|grouprange", 5, Reads, "", SECOND,
        |a| Ok(stream(streams::Op::Info(info::Op::Groups(info::Names::parse(a[3], a[4])?))))),
    row("xinfo|consumerrange", 6, Reads, "", SECOND,
        |a| Ok(stream(streams::Op::Info(info::Op::Consumers(a[3], info::Names::parse(a[4], a[5])?))))),

    row("eval", -3, Indirect, SCRIPT, COUNTED_LATER, |a| script::by_text(a, false).map(Eval)),
    row("evalsha", -3, Indirect, SCRIPT, COUNTED_LATER, |a| script::by_digest(a, false).map(Eval)),
    row("eval_ro", -3, Reads, SCRIPT, COUNTED_LATER, |a| script::by_text(a, true).map(Eval)),
    row("evalsha_ro", -3, Reads, SCRIPT, COUNTED_LATER, |a| script::by_digest(a, true).map(Eval)),
    row("script", -2, Nothing, "", NONE, no_subcommand),
    row("script|help", 2, Nothing, "loading stale", NONE, |_| Ok(Describe(describe::Describe::Help))),
    row("script|load", 3, Node, "noscript stale", NONE, |a| Ok(Local(connection::Local::LoadScript(a[2])))),
    row("script|exists", -3, Nothing, "noscript", NONE, |a| Ok(Local(connection::Local::ScriptsExist(&a[2..])))),
    row("script|flush", -2, Node, "noscript", NONE, |a| connection::flush_scripts(a).map(Local)),
    row("fcall", -3, Indirect, SCRIPT, COUNTED_LATER, |args| Ok(Call(function::Call { args, is_readonly: false }))),
    row("fcall_ro", -3, Reads, SCRIPT, COUNTED_LATER, |args| Ok(Call(function::Call { args, is_readonly: true }))),
    row("function", -2, Nothing, "", NONE, no_subcommand),
    row("function|help", 2, Nothing, "loading stale", NONE, |_| Ok(Describe(describe::Describe::Help))),
    row("function|load", -3, Node, "write denyoom noscript", NONE, |a| function::load(a).map(manage)),
    row("function|delete", 3, Node, "write noscript", NONE, |a| Ok(manage(Manage::Delete(a[2])))),
    row("function|flush", -2, Node, "write noscript", NONE, |a| function::flush(a).map(manage)),
    row("function|list", -2, Node, "noscript", NONE, |a| function::list(a).map(manage)),
    row("function|stats", 2, Node, "noscript allow_busy", NONE, |_| Ok(manage(Manage::Stats))),

    row("publish", 3, Publishes, "pubsub loading stale fast", NONE,
        |a| Ok(Publish(channels::Publish { kind: Channel, channel: a[1], payload: a[2] }))),
    row("spublish", 3, Publishes, "pubsub loading stale fast", NONE,
        |a| Ok(Publish(channels::Publish { kind: Shard, channel: a[1], payload: a[2] }))),
    row("ssubscribe", -2, Nothing, SUBSCRIBE, NONE, |a| Ok(Control(connection::Control::Subscribe(Shard, &a[1..])))),
    row("sunsubscribe", -1, Nothing, SUBSCRIBE, NONE, |a| Ok(Control(connection::Control::Unsubscribe(Shard, &a[1..])))),
    row("subscribe", -2, Nothing, SUBSCRIBE, NONE, |a| Ok(Control(connection::Control::Subscribe(Channel, &a[1..])))),
    row("psubscribe", -2, Nothing, SUBSCRIBE, NONE, |a| Ok(Control(connection::Control::Subscribe(Pattern, &a[1..])))),
    row("unsubscribe", -1, Nothing, SUBSCRIBE, NONE,
        |a| Ok(Control(connection::Control::Unsubscribe(Channel, &a[1..])))),
    row("punsubscribe", -1, Nothing, SUBSCRIBE, NONE,
        |a| Ok(Control(connection::Control::Unsubscribe(Pattern, &a[1..])))),
    row("pubsub", -2, Nothing, "", NONE, no_subcommand),
    row("pubsub|help", 2, Nothing, "loading stale", NONE, |_| Ok(Describe(describe::Describe::Help))),
    row("pubsub|channels", -2, Node, "pubsub loading stale", NONE, |a| connection::channels(a, Topic::Channels).map(Local)),
    row("pubsub|shardchannels", -2, Node, "pubsub loading stale", NONE,
        |a| connection::channels(a, Topic::ShardChannels).map(Local)),
    row("pubsub|shardnumsub", -2, Node, "pubsub loading stale", NONE,
        |a| Ok(Local(connection::Local::Census(Topic::ShardNumSub, &a[2..])))),
    row("pubsub|numsub", -2, Node, "pubsub loading stale", NONE,
        |a| Ok(Local(connection::Local::Census(Topic::NumSub, &a[2..])))),
    row("pubsub|numpat", 2, Node, "pubsub loading stale", NONE,
        |_| Ok(Local(connection::Local::Census(Topic::NumPat, &[])))),

    row("multi", 1, Nothing, MULTI, NONE, |_| Ok(Control(connection::Control::Multi))),
    row("exec", 1, Nothing, "noscript loading stale skip_slowlog", NONE, |_| Ok(Control(connection::Control::Exec))),
    row("discard", 1, Nothing, MULTI, NONE, |_| Ok(Control(connection::Control::Discard))),
    row("watch", -2, Indirect, MULTI, ALL, |a| Ok(Control(connection::Control::Watch(&a[1..])))),
    row("unwatch", 1, Nothing, MULTI, NONE, |_| Ok(Local(connection::Local::Unwatch))),
];
