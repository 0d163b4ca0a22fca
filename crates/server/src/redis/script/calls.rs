//! `redis.call` and its relatives, which run on the script's transaction.

use std::{
    cell::{Cell, RefCell},
    mem,
};

use mlua::{MultiValue, Value};
use resp::reply::Version;

use super::{
    api, convert,
    host::{Arguments, Failure, Result},
    limits::Limits,
    numbers,
};
use crate::redis::{
    commands::{Args, Call, Command},
    errors::Error,
    views::Stop,
};

/// Digits that tell every number apart.
const DIGITS: usize = 17;

type Function = fn(&Commands<'_, '_>, &Arguments<'_>) -> Result<MultiValue>;

pub(super) const FUNCTIONS: [(&str, Function); 4] =
    [("acl_check_cmd", check_rights), ("call", call), ("pcall", protected_call), ("setresp", set_version)];

/// Runs the commands of one script.
pub(super) struct Commands<'c, 'a> {
    call: RefCell<&'c mut Call<'a>>,
    is_readonly: bool,
    /// The version of the protocol whose replies the script wants to see.
    version: Cell<Version>,
}

impl<'c, 'a> Commands<'c, 'a> {
    pub(super) fn new(call: &'c mut Call<'a>, is_readonly: bool) -> Self {
        Self { call: RefCell::new(call), is_readonly, version: Cell::new(Version::Resp2) }
    }

    pub(super) fn version(&self) -> Version {
        self.version.get()
    }

    fn execute(&self, args: Args<'_>, limits: &Limits) -> std::result::Result<Vec<u8>, Stop> {
        let command = Command::find_for_script(args)?;
        let mut call = self.call.borrow_mut();
        if command.writes() && self.is_readonly {
            return Err(Error::READONLY_SCRIPT.into());
        }
        let before = mem::take(call.out);
        let version = mem::replace(&mut call.session.version, self.version.get());
        let done = command.run_with_others(&mut call, args);
        call.session.version = version;
        limits.extend(call.transaction.extra_time());
        let reply = mem::replace(call.out, before);
        done.map(|()| reply)
    }
}

/// `redis.call`
fn call(commands: &Commands<'_, '_>, args: &Arguments<'_>) -> Result<MultiValue> {
    args.limits.outside_lua(|| match with_words(args, |words| commands.execute(words, args.limits))? {
        Ok(reply) => args.results(convert::to_lua(args.lua, &mut &reply[..])?),
        Err(Stop::Error(error @ Error::Invalid(..))) => Err(Failure::Redis(error.to_text().into())),
        Err(stop) => Err(args.limits.halt(stop).into()),
    })
}

/// `redis.pcall`, which returns an error instead of raising it.
fn protected_call(commands: &Commands<'_, '_>, args: &Arguments<'_>) -> Result<MultiValue> {
    match call(commands, args) {
        Err(Failure::Redis(text)) => args.results(convert::table(args.lua, "err", mlua::String::wrap(text))?),
        result => result,
    }
}

/// `redis.acl_check_cmd`: whether the API key's rights cover the keys that a command names.
fn check_rights(commands: &Commands<'_, '_>, args: &Arguments<'_>) -> Result<MultiValue> {
    let rights = commands.call.borrow().transaction.rights();
    let check = |words: Args<'_>| Command::find(words).map(|command| command.check_rights(words, rights).is_ok());
    let is_allowed = with_words(args, check)?;
    args.results(is_allowed.map_err(|_| Failure::redis("Invalid command passed to redis.acl_check_cmd()"))?)
}

/// `redis.setresp`
fn set_version(commands: &Commands<'_, '_>, args: &Arguments<'_>) -> Result<MultiValue> {
    if args.count != 1 {
        return Err(Failure::redis("redis.setresp() requires one argument."));
    }
    commands.version.set(match api::flag(args)? {
        2 => Version::Resp2,
        3 => Version::Resp3,
        _ => return Err(Failure::redis("RESP version must be 2 or 3.")),
    });
    args.results(())
}

/// Copies the arguments out of Lua, as the words of a command. One long string can be passed thousands of times, so the
/// copy is limited.
fn with_words<T>(args: &Arguments<'_>, work: impl FnOnce(Args<'_>) -> T) -> Result<T> {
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
