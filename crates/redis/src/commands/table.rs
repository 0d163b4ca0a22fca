//! The command table. Flags, arities and key positions are the same as in Redis.

use super::{
    Access::{self, Nothing, Reads, Writes},
    AsWrite, Command, CommandFn,
    Handler::{self, Connection, Scan, Session},
    Special, client, counters, delete, describe, expiry, keys, many, scan, script, server, strings, transactions,
};
use crate::pubsub::{
    Kind::{Channel, Pattern},
    Topic,
};

/// Commands whose second argument names a subcommand.
pub(super) const WITH_SUBCOMMANDS: &[&str] = &["client", "command", "config", "memory", "pubsub", "script"];

pub(super) const NONE: (i8, i8, i8) = (0, 0, 0);
const ONE: (i8, i8, i8) = (1, 1, 1);
const TWO: (i8, i8, i8) = (1, 2, 1);
const ALL: (i8, i8, i8) = (1, -1, 1);
const PAIRS: (i8, i8, i8) = (1, -1, 2);

const fn run(function: CommandFn) -> Handler {
    Handler::Run(function)
}

const fn write(as_write: AsWrite, function: CommandFn) -> Handler {
    Handler::Write(as_write, function)
}

const fn row(
    name: &'static str,
    arity: i8,
    access: Access,
    flags: &'static str,
    keys: (i8, i8, i8),
    handler: Handler,
) -> Command {
    Command { name, arity, access, flags, keys, handler }
}

/// All commands and subcommands.
#[rustfmt::skip]
pub(super) static COMMANDS: &[Command] = &[
    row("auth", -2, Nothing, "noscript loading stale fast no_auth allow_busy", NONE, Connection(Special::Auth)),
    row("hello", -1, Nothing, "noscript loading stale fast no_auth allow_busy", NONE, Connection(Special::Hello)),
    row("reset", 1, Nothing, "noscript loading stale fast no_auth allow_busy", NONE, Connection(Special::Reset)),
    row("quit", -1, Nothing, "noscript loading stale fast no_auth allow_busy", NONE, Connection(Special::Quit)),
    row("ping", -1, Nothing, "fast", NONE, run(client::ping)),
    row("echo", 2, Nothing, "fast", NONE, run(client::echo)),
    row("select", 2, Nothing, "loading stale fast", NONE, Handler::Select(client::select)),
    row("readonly", 1, Nothing, "loading stale fast", NONE, run(client::read_mode)),
    row("readwrite", 1, Nothing, "loading stale fast", NONE, run(client::read_mode)),
    row("client", -2, Nothing, "", NONE, run(client::no_subcommand)),
    row("client|help", 2, Nothing, "loading stale", NONE, run(describe::help)),
    row("client|id", 2, Nothing, "noscript loading stale", NONE, Session(client::id)),
    row("client|getname", 2, Nothing, "noscript loading stale", NONE, Session(client::get_name)),
    row("client|setname", 3, Nothing, "noscript loading stale", NONE, Session(client::set_name)),
    row("client|setinfo", 4, Nothing, "noscript loading stale", NONE, Session(client::set_info)),
    row("client|info", 2, Nothing, "noscript loading stale", NONE, Session(client::info)),
    row("command", -1, Nothing, "loading stale", NONE, run(describe::all)),
    row("command|help", 2, Nothing, "loading stale", NONE, run(describe::help)),
    row("command|count", 2, Nothing, "loading stale", NONE, run(describe::count)),
    row("command|docs", -2, Nothing, "loading stale", NONE, run(describe::docs)),
    row("command|info", -2, Nothing, "loading stale", NONE, run(describe::info)),
    row("command|list", -2, Nothing, "loading stale", NONE, run(describe::list)),
    row("info", -1, Nothing, "loading stale", NONE, Handler::Replicas(server::info)),
    row("config", -2, Nothing, "", NONE, run(client::no_subcommand)),
    row("config|help", 2, Nothing, "loading stale", NONE, run(describe::help)),
    row("config|get", -3, Nothing, "admin noscript loading stale", NONE, run(server::config_get)),
    row("config|set", -4, Nothing, "admin noscript loading stale", NONE, run(server::config_set)),
    row("time", 1, Nothing, "loading stale fast", NONE, run(server::time)),
    row("dbsize", 1, Reads, "fast", NONE, run(keys::count)),

    row("get", 2, Reads, "fast", ONE, run(strings::get)),
    row("set", -3, Writes, "denyoom", ONE, write(strings::set_as_write, strings::set)),
    row("setnx", 3, Writes, "denyoom fast", ONE, write(strings::set_if_absent_as_write, strings::set_if_absent)),
    row("setex", 4, Writes, "denyoom", ONE, write(strings::set_expiring_as_write, strings::set_expiring)),
    row("psetex", 4, Writes, "denyoom", ONE, write(strings::set_expiring_as_write, strings::set_expiring)),
    row("getset", 3, Writes, "denyoom fast", ONE, run(strings::get_and_set)),
    row("getdel", 2, Writes, "fast", ONE, run(strings::get_and_delete)),
    row("getex", -2, Writes, "fast", ONE, run(strings::get_and_expire)),
    row("append", 3, Writes, "denyoom fast", ONE, run(strings::append)),
    row("strlen", 2, Reads, "fast", ONE, run(strings::length)),
    row("getrange", 4, Reads, "", ONE, run(strings::get_range)),
    row("setrange", 4, Writes, "denyoom", ONE, run(strings::set_range)),
    row("delex", -2, Writes, "fast", ONE, run(strings::delete_if)),
    row("delifeq", 3, Writes, "fast", ONE, run(strings::delete_if_equal)),

    row("incr", 2, Writes, "denyoom fast", ONE, write(counters::increment_as_write, counters::increment)),
    row("decr", 2, Writes, "denyoom fast", ONE, write(counters::decrement_as_write, counters::decrement)),
    row("incrby", 3, Writes, "denyoom fast", ONE, write(counters::increment_as_write, counters::increment)),
    row("decrby", 3, Writes, "denyoom fast", ONE, write(counters::decrement_as_write, counters::decrement)),
    row("incrbyfloat", 3, Writes, "denyoom fast", ONE, run(counters::increment_by_fraction)),

    row("mget", -2, Reads, "fast", ALL, run(many::get)),
    row("mset", -3, Writes, "denyoom", PAIRS, run(many::set)),
    row("msetnx", -3, Writes, "denyoom", PAIRS, run(many::set_if_absent)),
    row("del", -2, Writes, "", ALL, Handler::Delete(delete::delete)),
    row("unlink", -2, Writes, "fast", ALL, Handler::Delete(delete::delete)),
    row("exists", -2, Reads, "fast", ALL, run(many::exist)),
    row("touch", -2, Reads, "fast", ALL, run(many::exist)),

    row("type", 2, Reads, "fast", ONE, run(keys::kind)),
    row("rename", 3, Writes, "", TWO, run(keys::rename)),
    row("renamenx", 3, Writes, "fast", TWO, run(keys::rename_if_absent)),
    row("copy", -3, Writes, "denyoom", TWO, run(keys::copy)),
    row("randomkey", 1, Reads, "", NONE, Scan(keys::random)),
    row("memory", -2, Nothing, "", NONE, run(client::no_subcommand)),
    row("memory|help", 2, Nothing, "loading stale", NONE, run(describe::help)),
    row("memory|usage", -3, Reads, "", (2, 2, 1), run(keys::memory_usage)),
    row("expire", -3, Writes, "fast", ONE, run(expiry::expire)),
    row("pexpire", -3, Writes, "fast", ONE, run(expiry::expire)),
    row("expireat", -3, Writes, "fast", ONE, run(expiry::expire)),
    row("pexpireat", -3, Writes, "fast", ONE, run(expiry::expire)),
    row("ttl", 2, Reads, "fast", ONE, run(expiry::time_left)),
    row("pttl", 2, Reads, "fast", ONE, run(expiry::time_left)),
    row("expiretime", 2, Reads, "fast", ONE, run(expiry::expires_at)),
    row("pexpiretime", 2, Reads, "fast", ONE, run(expiry::expires_at)),
    row("persist", 2, Writes, "fast", ONE, run(expiry::persist)),
    row("keys", 2, Reads, "", NONE, Scan(scan::keys)),
    row("scan", -2, Reads, "", NONE, Scan(scan::scan)),
    row("flushdb", -1, Writes, "", NONE, Handler::Flush(delete::flush)),

    row("eval", -3, Nothing, "noscript stale skip_monitor no_mandatory_keys movablekeys", NONE, Handler::Script),
    row("evalsha", -3, Nothing, "noscript stale skip_monitor no_mandatory_keys movablekeys", NONE, Handler::Script),
    row("eval_ro", -3, Reads, "noscript stale skip_monitor no_mandatory_keys movablekeys", NONE, Handler::Script),
    row("evalsha_ro", -3, Reads, "noscript stale skip_monitor no_mandatory_keys movablekeys", NONE, Handler::Script),
    row("script", -2, Nothing, "", NONE, run(client::no_subcommand)),
    row("script|help", 2, Nothing, "loading stale", NONE, run(describe::help)),
    row("script|load", 3, Nothing, "noscript stale", NONE, Handler::LoadScript),
    row("script|exists", -3, Nothing, "noscript", NONE, Session(script::exist)),
    row("script|flush", -2, Nothing, "noscript", NONE, Session(script::flush)),

    row("publish", 3, Nothing, "pubsub loading stale fast", NONE, Handler::Publish),
    row("subscribe", -2, Nothing, "pubsub noscript loading stale", NONE, Connection(Special::Subscribe(Channel))),
    row("psubscribe", -2, Nothing, "pubsub noscript loading stale", NONE, Connection(Special::Subscribe(Pattern))),
    row("unsubscribe", -1, Nothing, "pubsub noscript loading stale", NONE, Connection(Special::Unsubscribe(Channel))),
    row("punsubscribe", -1, Nothing, "pubsub noscript loading stale", NONE, Connection(Special::Unsubscribe(Pattern))),
    row("pubsub", -2, Nothing, "", NONE, run(client::no_subcommand)),
    row("pubsub|help", 2, Nothing, "loading stale", NONE, run(describe::help)),
    row("pubsub|channels", -2, Nothing, "pubsub loading stale", NONE, Handler::Census(Topic::Channels)),
    row("pubsub|numsub", -2, Nothing, "pubsub loading stale", NONE, Handler::Census(Topic::NumSub)),
    row("pubsub|numpat", 2, Nothing, "pubsub loading stale", NONE, Handler::Census(Topic::NumPat)),

    row("multi", 1, Nothing, "noscript loading stale fast allow_busy", NONE, Connection(Special::Multi)),
    row("exec", 1, Nothing, "noscript loading stale skip_slowlog", NONE, Connection(Special::Exec)),
    row("discard", 1, Nothing, "noscript loading stale fast allow_busy", NONE, Connection(Special::Discard)),
    row("watch", -2, Nothing, "noscript loading stale fast allow_busy", ALL, Session(transactions::watch)),
    row("unwatch", 1, Nothing, "noscript loading stale fast allow_busy", NONE, Session(transactions::unwatch)),
];
