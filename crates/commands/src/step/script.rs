//! Runs a script or a function, and its commands on the transaction of its `EVAL` or `FCALL`.

use std::time::Duration;

use lua::{CallError, Digest, Script};
use resp::reply::{Sink, Version};
use state::bounds::VALUE_BYTES_MAX_LIMIT;

use crate::{
    arguments::Args,
    command::Command,
    error::{Abort, Done, Error},
    function::{Call, code_of, owner},
    script::{Invocation, bounds, first_line, permit, refusal},
    transaction::Transaction,
};

/// An encoded reply, and whether it is an error.
type Replied = Result<(Vec<u8>, bool), Abort>;

/// Runs a script as part of a transaction.
pub(super) fn run(invocation: &Invocation, tx: &mut Transaction<'_>, version: Version) -> Replied {
    // The limit may have changed since the script was queued or forwarded.
    permit(&tx.context.caller.entity)?;
    tx.check_size()?;
    let (code, is_readonly) = first_line(invocation.source.as_ref())?;
    let args = invocation.args.split();
    tx.context.work.items(args.len(), invocation.args.bytes())?;
    let (keys, args) = args.split_at_checked(invocation.keys).ok_or(Error::SYNTAX)?;
    let script = prepare((invocation.source.digest(), code), (keys, args), tx, version);
    let (owner, mut calls) = (tx.scope().0.as_u128(), Calls::new(tx, is_readonly || invocation.is_readonly));
    let reply = calls.run(owner, &script)?;
    if !calls.has_written {
        invocation.source.note_read();
    }
    Ok(reply)
}

/// Runs a function as part of a transaction.
pub(super) fn call(call: Call<'_>, tx: &mut Transaction<'_>, version: Version) -> Replied {
    permit(&tx.context.caller.entity)?;
    let libraries = tx.context.host.libraries(tx.scope())?;
    let (function, library, digest) = libraries.find(call.args[1]).ok_or(Error::text("Function not found"))?;
    let keys_and_args = call.split()?;
    if call.is_readonly && !function.is_readonly() {
        return Err(Error::text("Can not execute a script with write flag using *_ro command.").into());
    }
    let script = prepare((digest, code_of(&library.text)), keys_and_args, tx, version);
    let owner = owner(tx.context.caller);
    Calls::new(tx, function.is_readonly()).run(owner, &Script { function: Some(&function.name), ..script })
}

fn prepare<'a>(
    (digest, code): (Digest, &'a [u8]),
    (keys, args): (Args<'a>, Args<'a>),
    tx: &Transaction<'_>,
    reply_version: Version,
) -> Script<'a> {
    let (random_seed, reply_bytes_max) = (tx.context.host.caches().random(), tx.reply_bytes_max());
    Script { digest, code, function: None, keys, args, random_seed, reply_version, reply_bytes_max }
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

impl<'c, 'a> Calls<'c, 'a> {
    fn new(tx: &'c mut Transaction<'a>, is_readonly: bool) -> Self {
        Self { tx, is_readonly, has_written: false, abort: None, refusal: None }
    }

    /// Runs the script in an interpreter of this owner.
    fn run(&mut self, owner: u128, script: &Script<'_>) -> Replied {
        let (host, work, database) = (self.tx.context.host, self.tx.context.work, self.tx.database);
        let value_bytes_max = if work.patience.is_some() { VALUE_BYTES_MAX_LIMIT } else { self.tx.value_bytes_max() };
        let bounds = bounds(work, value_bytes_max);
        let reply = work.in_script(|| host.caches().interpreters.run(owner, bounds, script, self))?;
        // The script may have selected another database.
        self.tx.database = database;
        reply.map_err(|error| match (error, self.abort.take().or(self.refusal.take().map(Abort::Error))) {
            (lua::Error::Aborted, Some(abort)) => abort,
            (error, _) => refusal(error).into(),
        })
    }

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
