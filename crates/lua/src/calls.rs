//! `redis.call` and the other functions of the `redis` library that depend on the current run and its [`Commands`].

use resp::reply::Version;
use scoped_tls_hkt::scoped_thread_local;
use smallvec::SmallVec;

use crate::{
    CallError, Commands, Error, api,
    boundary::{Function, Stack, Value},
    failure::{Failure, Result},
    numbers,
    reply::Reply,
};

/// The number of significant digits that distinguishes any two doubles.
const DIGITS: usize = 17;

pub(super) const FUNCTIONS: &[(&str, Function)] =
    &[("call", call), ("pcall", protected_call), ("acl_check_cmd", check_rights), ("setresp", set_version)];

scoped_thread_local!(static mut COMMANDS: for<'a> &'a mut (dyn Commands + 'a));
scoped_thread_local!(static mut REPLY: Reply);

/// Runs a script with these commands. Returns the version of the protocol that it has chosen for their replies.
pub(super) fn with_commands(commands: &mut dyn Commands, run: impl FnOnce() -> Result) -> Result<Version> {
    let mut reply = Reply::default();
    COMMANDS.set(commands, || REPLY.set(&mut reply, run)).map(|()| reply.version)
}

/// `redis.call`
fn call(args: &Stack<'_>) -> Result {
    let execute = |command: &[&[u8]], reply: &mut Reply| {
        let (done, extra_time) = COMMANDS.with(|commands| (commands.call(command, reply), commands.extra_time()));
        args.limits.end_command(extra_time, matches!(done, Err(CallError::Refusal(_))));
        let pushed = match done {
            Ok(()) => reply.push_to(args),
            Err(CallError::Reply(text) | CallError::Refusal(text)) => Err(Failure::Redis(text.into())),
            Err(CallError::Abort) => Err(args.limits.halt(Error::Aborted)),
        };
        reply.clear();
        pushed
    };
    args.limits.outside_lua(|| with_command(args, |command| REPLY.with(|reply| execute(command, reply))))
}

/// `redis.pcall`, which returns an error instead of raising it.
fn protected_call(args: &Stack<'_>) -> Result {
    match call(args) {
        Err(Failure::Redis(text)) => args.push_wrapped("err", || args.push(&text)),
        result => result,
    }
}

/// `redis.acl_check_cmd`: whether the API key's rights cover the keys that a command names.
fn check_rights(args: &Stack<'_>) -> Result {
    with_command(args, |command| {
        let is_allowed = COMMANDS.with(|commands| commands.is_permitted(command));
        args.push(is_allowed.ok_or_else(|| Failure::redis("Invalid command passed to redis.acl_check_cmd()"))?)
    })
}

/// `redis.setresp`
fn set_version(args: &Stack<'_>) -> Result {
    if args.count() != 1 {
        return Err(Failure::redis("redis.setresp() requires one argument."));
    }
    let version = match api::flag(args)? {
        2 => Version::Resp2,
        3 => Version::Resp3,
        _ => return Err(Failure::redis("RESP version must be 2 or 3.")),
    };
    REPLY.with(|reply| reply.version = version);
    Ok(())
}

/// Passes the arguments to `work` as a command. Their total size is limited, because a script can pass one long string thousands of times.
fn with_command(args: &Stack<'_>, work: impl FnOnce(&[&[u8]]) -> Result) -> Result {
    if args.count() == 0 {
        return Err(Failure::redis("Please specify at least one argument for this redis lib call"));
    }
    // The texts of all numbers, and the position and the length of each.
    let (mut digits, mut numerals) = (SmallVec::<[u8; 128]>::new(), SmallVec::<[(usize, usize); 8]>::new());
    let (mut command, mut bytes) = (SmallVec::<[&[u8]; 16]>::with_capacity(args.count()), 0);
    for value in args.values() {
        match value {
            Value::Text(text) => {
                bytes += text.len();
                command.push(text);
            }
            Value::Number(number) => {
                let start = digits.len();
                // Redis 7.0 formats 1e17 with an exponent, which no command accepts as an integer. This follows later versions.
                match numbers::whole(number) {
                    Some(whole) => digits.extend_from_slice(itoa::Buffer::new().format(whole).as_bytes()),
                    None => args
                        .limits
                        .tick()
                        .map(|()| digits.extend_from_slice(numbers::general(number, DIGITS).as_bytes()))?,
                }
                numerals.push((command.len(), digits.len() - start));
                command.push(&[]);
            }
            _ => return Err(Failure::redis("Lua redis lib command arguments must be strings or integers")),
        }
    }
    args.limits.check_buffer(bytes)?;
    let mut rest = &digits[..];
    for &(at, length) in &numerals {
        (command[at], rest) = rest.split_at(length);
    }
    work(&command)
}
