//! `redis.pcall`, on which `redis.call` is built: a script's commands run on its transaction.

use std::{
    cell::{Cell, RefCell},
    mem,
};

use mlua::{Lua, MultiValue, Value};
use resp::reply::Version;

use super::{convert, limits::Limits, numbers, sandbox::Raised};
use crate::redis::{
    commands::{Args, Call, Command},
    errors::Error,
    views::Stop,
};

/// Digits that tell every number apart.
const DIGITS: usize = 17;

/// Runs the commands of one script.
pub(super) struct Commands<'c, 'a> {
    call: RefCell<&'c mut Call<'a>>,
    limits: &'c Limits,
    is_readonly: bool,
    /// The version of the protocol whose replies the script wants to see.
    version: Cell<Version>,
}

impl<'c, 'a> Commands<'c, 'a> {
    pub(super) fn new(call: &'c mut Call<'a>, limits: &'c Limits, is_readonly: bool) -> Self {
        Self { call: RefCell::new(call), limits, is_readonly, version: Cell::new(Version::Resp2) }
    }

    /// Carries out a command and returns its reply. An error is a table with the field `err`.
    ///
    /// # Errors
    /// When the script was stopped.
    pub(super) fn run(&self, lua: &Lua, words: &MultiValue) -> mlua::Result<Value> {
        self.limits.check()?;
        let words = words.iter().map(argument).collect::<Result<Vec<_>, _>>();
        let reply = words.map_err(Stop::Error).and_then(|words| {
            let args: Vec<&[u8]> = words.iter().map(|word| &word[..]).collect();
            self.execute(&args)
        });
        match reply {
            Ok(reply) => convert::to_lua(lua, &mut &reply[..]),
            Err(Stop::Error(error @ Error::Invalid(..))) => convert::table(lua, "err", error.to_text()),
            Err(stop) => Err(self.limits.halt(stop)),
        }
    }

    fn execute(&self, args: Args<'_>) -> Result<Vec<u8>, Stop> {
        let command = Command::find_for_script(args)?;
        let mut call = self.call.borrow_mut();
        if command.writes() && self.is_readonly {
            return Err(Error::READONLY_SCRIPT.into());
        }
        let before = mem::take(call.out);
        let version = mem::replace(&mut call.session.version, self.version.get());
        let done = command.run_with_others(&mut call, args);
        call.session.version = version;
        self.limits.extend(call.transaction.extra_time());
        let reply = mem::replace(call.out, before);
        done.map(|()| reply)
    }

    /// `redis.setresp`
    ///
    /// # Errors
    /// When there is no such version.
    pub(super) fn set_version(&self, version: f64) -> mlua::Result<()> {
        self.version.set(match version {
            2.0 => Version::Resp2,
            3.0 => Version::Resp3,
            _ => return Err(mlua::Error::external(Raised("ERR RESP version must be 2 or 3.".to_owned()))),
        });
        Ok(())
    }

    pub(super) fn version(&self) -> Version {
        self.version.get()
    }
}

fn argument(value: &Value) -> Result<Vec<u8>, Error> {
    match value {
        Value::String(text) => Ok(text.as_bytes().to_vec()),
        Value::Integer(number) => Ok(number.to_string().into_bytes()),
        Value::Number(number) => Ok(numbers::general(*number, DIGITS).into_bytes()),
        _ => Err(Error::invalid("Lua redis lib command arguments must be strings or integers".to_owned())),
    }
}
