//! The functions of the library `redis` that need no transaction. The others are in [`calls`](super::calls).

use super::{
    Digest,
    arguments::c_string,
    boundary::{Function, Stack, Value},
    failure::{Failure, Result},
    numbers,
};

pub(super) const FUNCTIONS: &[(&str, Function)] = &[
    ("error_reply", error_reply),
    ("log", log),
    ("set_repl", set_replication),
    ("sha1hex", sha1hex),
    ("status_reply", status_reply),
    // A script's effects are always replicated, never its code.
    ("replicate_commands", |args| args.push(true)),
    // There is no Lua debugger. Redis returns the same results while its debugger is off.
    ("breakpoint", |args| args.push(false)),
    ("debug", |_| Ok(())),
];

/// `REDIS_VERSION_NUM`, which has a byte for each part of the version.
pub(super) fn version_number(version: &str) -> u32 {
    version.split('.').filter_map(|part| part.parse::<u32>().ok()).fold(0, |number, part| number << 8 | part)
}

/// The first argument as C's `int`; 0 if it is not a number.
pub(super) fn flag(args: &Stack<'_>) -> Result<i32> {
    Ok(args.as_number(args.value(1))?.map_or(0, numbers::to_int))
}

fn sha1hex(args: &Stack<'_>) -> Result {
    if args.count() != 1 {
        return Err(Failure::redis("wrong number of arguments"));
    }
    args.push(&Digest::of(args.as_string(1).unwrap_or_default()).to_string())
}

fn status_reply(args: &Stack<'_>) -> Result {
    match args.value(1) {
        Value::Text(text) if args.count() == 1 => args.push_wrapped("ok", || args.push(text)),
        _ => wrong_arguments(args),
    }
}

/// `redis.error_reply`. The first word of the text is the error code. A text of one word gets the code `ERR`.
fn error_reply(args: &Stack<'_>) -> Result {
    let (Value::Text(text), 1) = (args.value(1), args.count()) else { return wrong_arguments(args) };
    let text = c_string(text.strip_prefix(b"-").unwrap_or(text));
    let (code, mut message) = match text.iter().position(|byte| *byte == b' ') {
        Some(space) => (&text[..space], &text[space + 1..]),
        None => (&b"ERR"[..], text),
    };
    while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = message {
        message = rest;
    }
    args.push_wrapped("err", || args.push(&[code, b" ", message].concat()))
}

fn wrong_arguments(args: &Stack<'_>) -> Result {
    args.push_wrapped("err", || args.push("ERR wrong number or type of arguments"))
}

/// `redis.log`. Checks the arguments but logs nothing, because a tenant's data must not reach the node's log.
fn log(args: &Stack<'_>) -> Result {
    if args.count() < 2 {
        return Err(Failure::redis("redis.log() requires two arguments or more."));
    }
    match args.as_number(args.value(1))?.map(numbers::to_int) {
        None => Err(Failure::redis("First argument must be a number (log level).")),
        Some(0..=3) => Ok(()),
        Some(_) => Err(Failure::redis("Invalid debug level.")),
    }
}

/// `redis.set_repl`. Checks the flags and ignores them, because every write is replicated.
fn set_replication(args: &Stack<'_>) -> Result {
    if args.count() != 1 {
        // The function takes one argument, but Redis's message says two.
        return Err(Failure::redis("redis.set_repl() requires two arguments."));
    }
    match flag(args)? {
        0..=3 => Ok(()),
        _ => Err(Failure::redis("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")),
    }
}
