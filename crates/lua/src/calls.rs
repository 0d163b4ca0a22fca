//! `redis.call` and its relatives, which go to the caller's [`Commands`].

use std::cell::{Cell, RefCell};

use mlua::{MultiValue, Value};
use resp::reply::Version;

use super::{
    CallError, Commands, Error, api, convert,
    host::{Arguments, Failure, Result},
    limits::Limits,
    numbers,
};

/// Digits that tell every number apart.
const DIGITS: usize = 17;

type Function = fn(&Calls<'_>, &Arguments<'_>) -> Result<MultiValue>;

pub(super) const FUNCTIONS: [(&str, Function); 4] =
    [("acl_check_cmd", check_rights), ("call", call), ("pcall", protected_call), ("setresp", set_version)];

/// The state behind the calls of one script.
pub(super) struct Calls<'a> {
    commands: RefCell<&'a mut dyn Commands>,
    /// The version of the protocol whose replies the script wants to see.
    version: Cell<Version>,
}

impl<'a> Calls<'a> {
    pub(super) fn new(commands: &'a mut dyn Commands) -> Self {
        Self { commands: RefCell::new(commands), version: Cell::new(Version::Resp2) }
    }

    pub(super) fn version(&self) -> Version {
        self.version.get()
    }

    fn execute(&self, words: &[&[u8]], limits: &Limits) -> std::result::Result<Vec<u8>, CallError> {
        let mut commands = self.commands.borrow_mut();
        let reply = commands.call(words, self.version.get());
        limits.extend(commands.extra_time());
        reply
    }
}

/// `redis.call`
fn call(calls: &Calls<'_>, args: &Arguments<'_>) -> Result<MultiValue> {
    args.limits.outside_lua(|| match with_words(args, |words| calls.execute(words, args.limits))? {
        Ok(reply) => args.results(convert::to_lua(args.lua, &mut &reply[..])?),
        Err(CallError::Reply(text)) => Err(Failure::Redis(text.into())),
        Err(CallError::Abort) => Err(args.limits.halt(Error::Aborted).into()),
    })
}

/// `redis.pcall`, which returns an error instead of raising it.
fn protected_call(calls: &Calls<'_>, args: &Arguments<'_>) -> Result<MultiValue> {
    match call(calls, args) {
        Err(Failure::Redis(text)) => args.results(convert::table(args.lua, "err", mlua::String::wrap(text))?),
        result => result,
    }
}

/// `redis.acl_check_cmd`: whether the API key's rights cover the keys that a command names.
fn check_rights(calls: &Calls<'_>, args: &Arguments<'_>) -> Result<MultiValue> {
    let is_allowed = with_words(args, |words| calls.commands.borrow().is_permitted(words))?;
    args.results(is_allowed.ok_or_else(|| Failure::redis("Invalid command passed to redis.acl_check_cmd()"))?)
}

/// `redis.setresp`
fn set_version(calls: &Calls<'_>, args: &Arguments<'_>) -> Result<MultiValue> {
    if args.count != 1 {
        return Err(Failure::redis("redis.setresp() requires one argument."));
    }
    calls.version.set(match api::flag(args)? {
        2 => Version::Resp2,
        3 => Version::Resp3,
        _ => return Err(Failure::redis("RESP version must be 2 or 3.")),
    });
    args.results(())
}

/// Copies the arguments out of Lua, as the words of a command. One long string can be passed thousands of times, so the
/// copy is limited.
fn with_words<T>(args: &Arguments<'_>, work: impl FnOnce(&[&[u8]]) -> T) -> Result<T> {
    if args.count == 0 {
        return Err(Failure::redis("Please specify at least one argument for this redis lib call"));
    }
    let (mut words, mut bytes) = (Vec::with_capacity(args.count), 0);
    for position in 1..=args.count {
        let word = match args.value(position)? {
            Value::String(text) => {
                let text = text.as_bytes();
                bytes += text.len();
                args.limits.check_buffer(bytes)?;
                text.to_vec()
            }
            // Redis 7.0 writes 1e17 with an exponent, which no command takes as an integer. Later versions do not.
            Value::Integer(number) => number.to_string().into_bytes(),
            Value::Number(number) => numbers::general(number, DIGITS).into_bytes(),
            _ => return Err(Failure::redis("Lua redis lib command arguments must be strings or integers")),
        };
        words.push(word);
    }
    Ok(work(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()))
}
