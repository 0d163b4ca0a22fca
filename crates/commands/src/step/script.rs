//! Runs a script, and its commands on the transaction of its `EVAL`.

use std::time::Duration;

use lua::{CallError, Script};
use resp::reply::{Sink, Version};
use state::bounds::VALUE_BYTES_MAX_LIMIT;

use crate::{
    arguments::Args,
    command::Command,
    error::{Abort, Done, Error},
    script::{Invocation, bounds, first_line, permit, refusal},
    transaction::Transaction,
};

/// Runs a script as part of a transaction. Returns its encoded reply, and whether that is an error.
pub(super) fn run(
    invocation: &Invocation,
    tx: &mut Transaction<'_>,
    version: Version,
) -> Result<(Vec<u8>, bool), Abort> {
    // The limit may have changed since the script was queued or forwarded.
    permit(&tx.context.caller.entity)?;
    tx.check_size()?;
    let (code, is_readonly) = first_line(invocation.source.as_ref())?;
    let args = invocation.args.split();
    tx.context.work.items(args.len(), invocation.args.bytes())?;
    let (keys, args) = args.split_at_checked(invocation.keys).ok_or(Error::SYNTAX)?;
    let (host, work, scope, database) = (tx.context.host, tx.context.work, tx.scope(), tx.database);
    let value_bytes_max = if work.patience.is_some() { VALUE_BYTES_MAX_LIMIT } else { tx.value_bytes_max() };
    let script = Script {
        digest: invocation.source.digest(),
        code,
        keys,
        args,
        random_seed: host.caches().random(),
        reply_version: version,
        reply_bytes_max: tx.reply_bytes_max(),
    };
    let mut calls = Calls {
        tx,
        is_readonly: is_readonly || invocation.is_readonly,
        has_written: false,
        abort: None,
        refusal: None,
    };
    let run =
        || host.caches().interpreters.run(scope.0.as_u128(), bounds(host, work, value_bytes_max), &script, &mut calls);
    let reply = work.in_script(run)?;
    // The script may have selected another database.
    calls.tx.database = database;
    if reply.is_ok() && !calls.has_written {
        invocation.source.note_read();
    }
    reply.map_err(|error| match (error, calls.abort.or(calls.refusal.map(Abort::Error))) {
        (lua::Error::Aborted, Some(abort)) => abort,
        (error, _) => refusal(error).into(),
    })
}

/// Executes the commands that one script calls.
struct Calls<'c, 'a> {
    tx: &'c mut Transaction<'a>,
    is_readonly: bool,
    /// Whether it has called a command that may write.
    has_written: bool,
    /// Why a command has aborted the script, if one did.
    abort: Option<Abort>,
    /// The last error at a bound that only InsiDB has.
    refusal: Option<Error>,
}

impl Calls<'_, '_> {
    fn execute(&mut self, args: Args<'_>, reply: &mut dyn Sink) -> Done {
        let command = Command::parse_in_script(args)?;
        if self.is_readonly && command.spec.writes() {
            return Err(Error::text("Write commands are not allowed from read-only scripts.").into());
        }
        self.has_written |= command.spec.writes();
        if self.has_written && self.tx.context.work.only_reads {
            Err(Abort::Writes)
        } else {
            command.run(self.tx, reply)
        }
    }
}

impl lua::Commands for Calls<'_, '_> {
    fn call(&mut self, args: &[&[u8]], reply: &mut dyn Sink) -> Result<(), CallError> {
        self.execute(args, reply).map_err(|abort| match abort {
            Abort::Error(error) if error.is_own_bound() => CallError::Refusal(self.refusal.insert(error).to_string()),
            Abort::Error(error) if error.fails_alone() => CallError::Reply(error.to_string()),
            abort => {
                self.abort.get_or_insert(abort);
                CallError::Abort
            }
        })
    }

    fn is_permitted(&self, args: &[&[u8]]) -> Option<bool> {
        Some(Command::parse(args).ok()?.check_rights(&self.tx.context.caller.rights).is_ok())
    }

    fn extra_time(&self) -> Duration {
        self.tx.context.work.extra_time()
    }
}
