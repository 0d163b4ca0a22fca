//! Executes a script's commands on the transaction of its `EVAL`.

use std::{mem, time::Duration};

use lua::CallError;
use resp::reply::Version;

use crate::{
    commands::{Args, Call, Command, Handler},
    errors::Error,
    views::Abort,
};

/// Executes the commands that one script calls.
pub(super) struct Commands<'c, 'a> {
    call: &'c mut Call<'a>,
    is_readonly: bool,
    abort_reason: Option<Abort>,
}

impl<'c, 'a> Commands<'c, 'a> {
    pub(super) fn new(call: &'c mut Call<'a>, is_readonly: bool) -> Self {
        Self { call, is_readonly, abort_reason: None }
    }

    /// The reason why a command aborted the script, if one did.
    pub(super) fn into_abort_reason(self) -> Option<Abort> {
        self.abort_reason
    }

    fn execute(&mut self, args: Args<'_>, version: Version) -> Result<Vec<u8>, Abort> {
        let command = Command::find_for_script(args)?;
        if (command.writes() || matches!(command.handler, Handler::Publish)) && self.is_readonly {
            return Err(Error::READONLY_SCRIPT.into());
        }
        let before = mem::take(self.call.out);
        let version = mem::replace(&mut self.call.version, version);
        let done = command.run_with_others(self.call, args);
        self.call.version = version;
        let reply = mem::replace(self.call.out, before);
        done.map(|()| reply)
    }
}

impl lua::Commands for Commands<'_, '_> {
    fn call(&mut self, words: &[&[u8]], version: Version) -> Result<Vec<u8>, CallError> {
        self.execute(words, version).map_err(|stop| match stop {
            Abort::Error(error @ Error::Invalid(..)) => CallError::Reply(error.to_text()),
            stop => {
                self.abort_reason.get_or_insert(stop);
                CallError::Abort
            }
        })
    }

    fn is_permitted(&self, words: &[&[u8]]) -> Option<bool> {
        Some(Command::find(words).ok()?.check_rights(words, self.call.transaction.rights()).is_ok())
    }

    fn extra_time(&self) -> Duration {
        self.call.transaction.extra_time()
    }
}
