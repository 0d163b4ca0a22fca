//! `redis.call` and the other functions of the `redis` library that depend on the current run and its [`Commands`].

use std::{
    cell::{Cell, RefCell},
    io::Write as _,
};

use mlua::{Lua, Value};
use resp::reply::Version;
use scoped_tls_hkt::scoped_thread_local;
use smallvec::SmallVec;

use super::{
    CallError, Commands, Error, api,
    host::{Arguments, Failure, Packed, Result, table},
    limits::Limits,
    numbers,
    reply::Reply,
};

/// The number of significant digits that distinguishes any two doubles.
const DIGITS: usize = 17;

type Function = fn(&Calls<'_>, &Arguments<'_>) -> Result<Value>;

/// The functions, in the order in which `sandbox.lua` numbers them.
const FUNCTIONS: [(&str, Function); 4] =
    [("call", call), ("pcall", protected_call), ("acl_check_cmd", check_rights), ("setresp", set_version)];

/// Lets the interpreter's one dispatching function reach the [`Calls`] of the current run, which borrow its transaction.
pub(super) trait Dispatch {
    /// Calls the function whose number comes first in `packed`. Returns true and its result, or false and its error.
    fn dispatch(&self, lua: &Lua, limits: &Limits, packed: Packed<usize>) -> mlua::Result<(bool, Value)>;
}

scoped_thread_local!(pub(super) static CURRENT: for<'a> &'a (dyn Dispatch + 'a));

impl Dispatch for Calls<'_> {
    fn dispatch(&self, lua: &Lua, limits: &Limits, packed: Packed<usize>) -> mlua::Result<(bool, Value)> {
        let (name, function) = FUNCTIONS[packed.0];
        let (args, _) = Arguments::new(lua, limits, name, packed);
        match function(self, &args) {
            Ok(result) => Ok((true, result)),
            Err(failure) => Ok((false, failure.into_value(&args)?)),
        }
    }
}

/// The state that the `redis.call` family shares during one run of a script.
pub(super) struct Calls<'a> {
    commands: RefCell<&'a mut dyn Commands>,
    /// The protocol version in which the script receives replies, as set by `redis.setresp`.
    version: Cell<Version>,
    /// The reply to the last command.
    reply: RefCell<Reply>,
}

impl<'a> Calls<'a> {
    pub(super) fn new(commands: &'a mut dyn Commands) -> Self {
        Self { commands: RefCell::new(commands), version: Cell::new(Version::Resp2), reply: RefCell::default() }
    }

    pub(super) fn version(&self) -> Version {
        self.version.get()
    }

    fn execute(&self, args: &[&[u8]], limits: &Limits) -> std::result::Result<(), CallError> {
        let (mut commands, mut reply) = (self.commands.borrow_mut(), self.reply.borrow_mut());
        reply.reset(self.version.get());
        let done = commands.call(args, &mut *reply);
        limits.end_command(commands.extra_time(), matches!(done, Err(CallError::Refusal(_))));
        done
    }
}

/// `redis.call`
fn call(calls: &Calls<'_>, args: &Arguments<'_>) -> Result<Value> {
    args.limits.outside_lua(|| match with_command(args, |command| calls.execute(command, args.limits))? {
        Ok(()) => Ok(calls.reply.borrow().to_lua(args.lua, args.limits)?),
        Err(CallError::Reply(text) | CallError::Refusal(text)) => Err(Failure::Redis(text.into())),
        Err(CallError::Abort) => Err(args.limits.halt(Error::Aborted).into()),
    })
}

/// `redis.pcall`, which returns an error instead of raising it.
fn protected_call(calls: &Calls<'_>, args: &Arguments<'_>) -> Result<Value> {
    match call(calls, args) {
        Err(Failure::Redis(text)) => Ok(table(args.lua, "err", mlua::String::wrap(text))?),
        result => result,
    }
}

/// `redis.acl_check_cmd`: whether the API key's rights cover the keys that a command names.
fn check_rights(calls: &Calls<'_>, args: &Arguments<'_>) -> Result<Value> {
    let is_allowed = with_command(args, |command| calls.commands.borrow().is_permitted(command))?;
    is_allowed.map(Value::Boolean).ok_or_else(|| Failure::redis("Invalid command passed to redis.acl_check_cmd()"))
}

/// `redis.setresp`
fn set_version(calls: &Calls<'_>, args: &Arguments<'_>) -> Result<Value> {
    if args.count != 1 {
        return Err(Failure::redis("redis.setresp() requires one argument."));
    }
    calls.version.set(match api::flag(args)? {
        2 => Version::Resp2,
        3 => Version::Resp3,
        _ => return Err(Failure::redis("RESP version must be 2 or 3.")),
    });
    Ok(Value::Nil)
}

/// Copies the arguments out of Lua and passes them to `work` as a command. The total size is limited, because a script
/// can pass one long string thousands of times.
fn with_command<T>(args: &Arguments<'_>, work: impl FnOnce(&[&[u8]]) -> T) -> Result<T> {
    if args.count == 0 {
        return Err(Failure::redis("Please specify at least one argument for this redis lib call"));
    }
    let (mut bytes, mut ends) = (SmallVec::<[u8; 256]>::new(), SmallVec::<[usize; 8]>::new());
    args.for_each(|value| {
        match value {
            Value::String(text) => {
                let text = text.as_bytes();
                args.limits.check_buffer(bytes.len() + text.len())?;
                bytes.extend_from_slice(&text);
            }
            // Redis 7.0 formats 1e17 with an exponent, which no command accepts as an integer. This follows later
            // versions, which write all digits.
            Value::Integer(number) => write!(bytes, "{number}").expect("a Vec grows"),
            Value::Number(number) => bytes.extend_from_slice(numbers::general(*number, DIGITS).as_bytes()),
            _ => return Err(Failure::redis("Lua redis lib command arguments must be strings or integers")),
        }
        ends.push(bytes.len());
        Ok(())
    })?;
    let mut start = 0;
    let command: SmallVec<[&[u8]; 8]> =
        ends.iter().map(|end| &bytes[std::mem::replace(&mut start, *end)..*end]).collect();
    Ok(work(&command))
}
