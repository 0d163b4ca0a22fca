//! `EVAL`, `EVALSHA` and `SCRIPT`: the commands for Lua scripts.
//!
//! 1. The node that receives a script compiles it, and keeps its source in a [cache]. An [`Invocation`] has the source
//!    and the arguments, so the [executor](crate::executor) can run it on any node.
//! 2. The crate [`lua`] runs the script in a sandbox, with limits on its instructions, memory and time.
//! 3. The script's [commands](calls) share one transaction, like those of an `EXEC`. So a script is atomic, and only its
//!    writes are replicated. If the data that it read has changed by the time of the commit, the script runs again.
//! 4. If the script raises an error, its earlier writes are committed, as in Redis. If it is stopped at a limit,
//!    nothing is written.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use lua::{Bounds, Digest, Interpreters, Script};
use serde::{Deserialize, Serialize};
use state::ids::ScopeId;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use self::calls::Commands;
use super::{Args, Call};
use crate::{Redis, errors::Error, integer, time_budget::last_moment, views::Abort, words::Words};

mod cache;
mod calls;

/// The maximum length of a script, in bytes.
const SCRIPT_BYTES_MAX: usize = 256 * 1024;

/// The state that all scripts of a node share.
pub(crate) struct Scripts {
    remembered: cache::Scripts,
    interpreters: Interpreters,
    /// Starts at a random number, and counts the runs.
    seeds: AtomicU64,
}

impl Scripts {
    pub(crate) fn new(random: u64) -> Self {
        Self { remembered: cache::Scripts::default(), interpreters: Interpreters::default(), seeds: random.into() }
    }

    /// The seed of `math.random` for one run. Asking the operating system each time would slow a short script down.
    fn next_seed(&self) -> u64 {
        xxh3_64(&self.seeds.fetch_add(1, Ordering::Relaxed).to_le_bytes())
    }

    /// Looks a tenant's script up in this node's cache.
    pub(crate) fn find(&self, scope: ScopeId, digest: Digest) -> Option<Source> {
        self.remembered.get(scope, digest).map(|text| Source::new(digest, text))
    }
}

/// A script's text and its SHA-1.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Source {
    digest: [u8; 20],
    text: Arc<[u8]>,
}

impl Source {
    pub(crate) fn new(digest: Digest, text: Arc<[u8]>) -> Self {
        Self { digest: digest.0, text }
    }

    pub(crate) fn digest(&self) -> Digest {
        Digest(self.digest)
    }
}

/// One call of a script.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Invocation {
    source: Source,
    /// `KEYS`, and then `ARGV`.
    words: Words,
    keys: usize,
    is_readonly: bool,
}

impl Invocation {
    pub(crate) fn bytes(&self) -> usize {
        self.source.text.len() + self.words.bytes()
    }
}

/// How a command names its script.
pub(crate) enum Named<'a> {
    Text(&'a [u8]),
    Digest(Digest),
}

/// Parses `EVAL`, `EVALSHA` or a read-only variant. Returns the script's name, and a function that completes the
/// invocation with the script's source.
pub(crate) fn parse<'a>(args: Args<'a>) -> Result<(Named<'a>, impl FnOnce(Source) -> Invocation + use<'a>), Error> {
    let keys = integer::argument(args[2])?;
    let keys = usize::try_from(keys).map_err(|_| Error::invalid("Number of keys can't be negative".to_owned()))?;
    if keys > args.len() - 3 {
        return Err(Error::invalid("Number of keys can't be greater than number of args".to_owned()));
    }
    let (name, suffix) = (args[0], &args[0][args[0].len() - 3..]);
    let named = if name.get(.."evalsha".len()).is_some_and(|start| start.eq_ignore_ascii_case(b"evalsha")) {
        Named::Digest(Digest::parse(args[1]).ok_or(Error::NO_SCRIPT)?)
    } else {
        Named::Text(args[1])
    };
    let is_readonly = suffix.eq_ignore_ascii_case(b"_ro");
    Ok((named, move |source| Invocation { source, words: Words::new(&args[3..]), keys, is_readonly }))
}

pub(crate) fn check_length(text: &[u8]) -> Result<(), Error> {
    if text.len() > SCRIPT_BYTES_MAX { Err(Error::invalid("a script has at most 256 KiB".to_owned())) } else { Ok(()) }
}

/// Checks that a script compiles, and adds it to the node's cache. It may take as long as running a script.
pub(crate) fn compile(redis: &Redis, scope: ScopeId, source: &Source, deadline: Instant) -> Result<(), Error> {
    let (code, _) = first_line(&source.text)?;
    let compiled =
        redis.scripts.interpreters.compile(scope.0.as_u128(), bounds(redis, deadline), source.digest(), code);
    compiled.map_err(refusal)?;
    redis.scripts.remembered.remember(scope, source.digest(), &source.text);
    Ok(())
}

/// `SCRIPT EXISTS`
pub(super) fn exist(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (scripts, scope) = (&call.redis.scripts, call.transaction.scope());
    let known = |text: &&[u8]| Digest::parse(text).is_some_and(|digest| scripts.find(scope, digest).is_some());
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

/// Runs a script as part of the call's transaction.
pub(crate) fn run(call: &mut Call<'_>, invocation: &Invocation) -> Result<(), Abort> {
    call.transaction.check_size(2 * call.reply_bytes_max())?;
    let (code, is_readonly) = first_line(&invocation.source.text)?;
    let is_readonly = is_readonly || invocation.is_readonly;
    let words = invocation.words.args();
    let (keys, args) = words.split_at_checked(invocation.keys).ok_or(Error::SYNTAX)?;
    let script = Script {
        digest: invocation.source.digest(),
        code,
        keys,
        args,
        random_seed: call.redis.scripts.next_seed(),
        reply_version: call.version,
        reply_bytes_max: call.reply_bytes_max(),
    };
    let (interpreters, scope) = (&call.redis.scripts.interpreters, call.transaction.scope());
    let bounds = bounds(call.redis, call.deadline);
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
    call.out.extend(reply?);
    Ok(())
}

/// Parses an optional shebang line such as `#!lua flags=no-writes`. Returns the code, and whether the script is
/// read-only.
fn first_line(text: &[u8]) -> Result<(&[u8], bool), Error> {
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
                "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" | "allow-key-locking" => {}
                _ => return Err(Error::invalid(format!("Unexpected flag in script shebang: {flag}"))),
            }
        }
    }
    // Keep the shebang's newline, so that line numbers in error messages stay correct.
    Ok((&text[end..], is_readonly))
}

fn bounds(redis: &Redis, deadline: Instant) -> Bounds {
    Bounds { deadline: last_moment(deadline), value_bytes_max: redis.service.bounds.value_bytes_max }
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
