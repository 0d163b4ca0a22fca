//! `EVAL`, `EVALSHA` and `SCRIPT`: the commands for Lua scripts.
//!
//! 1. Scripts on one node that name the same keys [wait for each other](crate::key_locks).
//! 2. The crate [`lua`] runs the script in a sandbox, with limits on its instructions, memory and time.
//! 3. The script's [commands](calls) share one transaction, like those of an `EXEC`. So a script is atomic, and only its
//!    writes are replicated. If the data that it read has changed by the time of the commit, the script runs again.
//! 4. If the script raises an error, its earlier writes are committed, as in Redis. If it is stopped at a limit,
//!    nothing is written.

use std::{sync::Arc, time::Duration};

use lua::{Bounds, Digest, Interpreters, Script};
use state::ids::{Keyspace, ScopeId};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

use self::calls::Commands;
use super::{Args, Call};
use crate::{
    errors::Error,
    integer,
    key_locks::{Held, KeyLocks},
    views::Abort,
};

mod cache;
mod calls;

/// The part of a command's time budget that is reserved for the commit.
const STORE_TIME_MIN: Duration = Duration::from_millis(150);
/// The maximum length of a script, in bytes.
const SCRIPT_BYTES_MAX: usize = 256 * 1024;

/// The state that all scripts of a node share.
pub(crate) struct Scripts {
    remembered: cache::Scripts,
    interpreters: Interpreters,
    pub(crate) key_locks: KeyLocks,
    /// One lock per tenant, so that a tenant holds at most one permit of `places`.
    turns: KeyLocks,
    /// Limits how many scripts run at once on the node.
    places: Semaphore,
}

impl Scripts {
    pub(crate) fn new(at_once: usize) -> Self {
        Self {
            remembered: cache::Scripts::default(),
            interpreters: Interpreters::default(),
            key_locks: KeyLocks::default(),
            turns: KeyLocks::default(),
            places: Semaphore::new(at_once),
        }
    }

    /// Waits until a script of this tenant may run. The caller releases the guards before it commits, so that the next
    /// script runs during the commit.
    pub(crate) async fn turn(&self, scope: ScopeId) -> (Held<'_>, SemaphorePermit<'_>) {
        let turn = self.turns.lock(scope, Keyspace::Values, &[]).await;
        (turn, self.places.acquire().await.expect("the semaphore is never closed"))
    }
}

/// `EVAL` and `EVAL_RO`
pub(super) fn eval(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (keys, rest) = split(args)?;
    let (scope, digest) = (call.transaction.scope(), Digest::of(args[1]));
    run(call, args, digest, args[1], (keys, rest))?;
    call.redis.scripts.remembered.remember(scope, digest, args[1]);
    Ok(())
}

/// `EVALSHA` and `EVALSHA_RO`
pub(super) fn eval_remembered(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (keys, rest) = split(args)?;
    let found = Digest::parse(args[1]).and_then(|digest| Some((digest, find(call, digest)?)));
    let (digest, text) = found.ok_or(Error::NO_SCRIPT)?;
    run(call, args, digest, &text, (keys, rest))
}

fn find(call: &Call<'_>, digest: Digest) -> Option<Arc<[u8]>> {
    call.redis.scripts.remembered.get(call.transaction.scope(), digest)
}

/// `SCRIPT LOAD`
pub(super) fn load(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (code, _) = first_line(args[2])?;
    let digest = Digest::of(args[2]);
    let compiled =
        call.redis.scripts.interpreters.compile(call.transaction.scope().0.as_u128(), bounds(call), digest, code);
    compiled.map_err(refusal)?;
    call.redis.scripts.remembered.remember(call.transaction.scope(), digest, args[2]);
    call.reply().bytes(digest.to_string().as_bytes());
    Ok(())
}

/// `SCRIPT EXISTS`
pub(super) fn exist(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let known = |text: &&[u8]| Digest::parse(text).is_some_and(|digest| find(call, digest).is_some());
    let known: Vec<bool> = args[2..].iter().map(known).collect();
    let mut reply = call.reply();
    reply.array(known.len());
    known.into_iter().for_each(|is_known| reply.integer(is_known.into()));
    Ok(())
}

/// `SCRIPT FLUSH`
pub(super) fn flush(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let is_known = |how: &[u8]| how.eq_ignore_ascii_case(b"SYNC") || how.eq_ignore_ascii_case(b"ASYNC");
    if !matches!(&args[2..], []) && !matches!(&args[2..], [how] if is_known(how)) {
        return Err(Error::invalid("SCRIPT FLUSH only support SYNC|ASYNC option".to_owned()).into());
    }
    call.redis.scripts.remembered.forget(call.transaction.scope());
    call.reply().simple("OK");
    Ok(())
}

/// Splits the arguments of `EVAL` into `KEYS` and `ARGV`. Both are empty for `SCRIPT LOAD`.
pub(crate) fn split<'a>(args: Args<'a>) -> Result<(Args<'a>, Args<'a>), Error> {
    if args[0].eq_ignore_ascii_case(b"script") {
        return Ok((&[], &[]));
    }
    let count = integer::argument(args[2])?;
    let count = usize::try_from(count).map_err(|_| Error::invalid("Number of keys can't be negative".to_owned()))?;
    let too_many = || Error::invalid("Number of keys can't be greater than number of args".to_owned());
    args[3..].split_at_checked(count).ok_or_else(too_many)
}

fn run(
    call: &mut Call<'_>,
    words: Args<'_>,
    digest: Digest,
    text: &[u8],
    (keys, args): (Args<'_>, Args<'_>),
) -> Result<(), Abort> {
    // Request a view now. Otherwise the script's first command would request one, and the script would have to restart.
    call.transaction.now_ms()?;
    let (code, is_readonly) = first_line(text)?;
    let is_readonly = is_readonly || words[0].to_ascii_lowercase().ends_with(b"_ro");
    let script = Script {
        digest,
        code,
        keys,
        args,
        random_seed: call.redis.service.env.random_u64(),
        reply_version: call.session.version,
        reply_bytes_max: call.reply_bytes_max(),
    };
    let (interpreters, scope, bounds) = (&call.redis.scripts.interpreters, call.transaction.scope(), bounds(call));
    let database = call.transaction.database;
    call.transaction.script_deadline = Some(bounds.deadline);
    let mut commands = Commands::new(call, is_readonly);
    let reply = interpreters.run(scope.0.as_u128(), bounds, &script, &mut commands);
    let reply = reply.map_err(|error| match (error, commands.into_abort_reason()) {
        (lua::Error::Aborted, Some(reason)) => reason,
        (error, _) => refusal(error).into(),
    });
    call.transaction.script_deadline = None;
    // The script may have selected another database.
    call.transaction.database = database;
    call.session.database = database;
    call.out.extend(reply?);
    Ok(())
}

/// Parses an optional shebang line such as `#!lua flags=no-writes`. Returns the code, and whether the script is
/// read-only.
fn first_line(text: &[u8]) -> Result<(&[u8], bool), Error> {
    if text.len() > SCRIPT_BYTES_MAX {
        return Err(Error::invalid("a script has at most 256 KiB".to_owned()));
    }
    if !text.starts_with(b"#!") {
        return Ok((text, false));
    }
    let end = text.iter().position(|byte| *byte == b'\n');
    let end = end.ok_or_else(|| Error::invalid("Invalid script shebang".to_owned()))?;
    let line = String::from_utf8_lossy(&text[..end]);
    let mut words = line.split_whitespace();
    let engine = words.next().unwrap_or_default();
    if engine != "#!lua" {
        return Err(Error::invalid(format!("Unexpected engine in script shebang: {engine}")));
    }
    let mut is_readonly = false;
    for word in words {
        let flags = word.strip_prefix("flags=");
        let flags = flags.ok_or_else(|| Error::invalid(format!("Unknown lua shebang option: {word}")))?;
        for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
            match flag {
                "no-writes" => is_readonly = true,
                "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => return Err(Error::invalid(format!("Unexpected flag in script shebang: {flag}"))),
            }
        }
    }
    // Keep the shebang's newline, so that line numbers in error messages stay correct.
    Ok((&text[end..], is_readonly))
}

fn bounds(call: &Call<'_>) -> Bounds {
    Bounds { deadline: last_moment(call.deadline), value_bytes_max: call.value_bytes_max() }
}

/// The time by which a script or scan must finish, so that its command can commit and reply by `deadline`.
pub(crate) fn last_moment(deadline: Instant) -> Instant {
    deadline - STORE_TIME_MIN
}

fn refusal(error: lua::Error) -> Error {
    match error {
        lua::Error::Syntax(message) => Error::invalid(format!("Error compiling script (new function): {message}")),
        lua::Error::TooLong => Error::SCRIPT_TOO_LONG,
        lua::Error::TooLarge => Error::SCRIPT_TOO_LARGE,
        lua::Error::ReplyTooLarge => Error::SCRIPT_REPLY_TOO_LARGE,
        lua::Error::Aborted => service::Error::Internal("a script was aborted without a reason".to_owned()).into(),
    }
}
