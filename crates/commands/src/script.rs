//! `EVAL` and `EVALSHA`.
//!
//! 1. The node that receives a script compiles it, and keeps its source in a cache. An [`Invocation`] has the source and
//!    the arguments, so the executor can run it on any node.
//! 2. The crate [`lua`] runs the script in a sandbox, with limits on its instructions, memory and time. Its heap is reserved as it grows.
//! 3. The script's commands share one transaction, like those of an `EXEC` (`step/script.rs`). So a script is atomic, and
//!    only its writes are replicated. If the data that it read has changed by the time of the commit, the script runs again.
//! 4. If the script raises an error, its earlier writes are committed, as in Redis. If it is stopped at a limit, or fails at
//!    a bound that only InsiDB has, nothing is written.

use lua::Bounds;
pub use lua::Digest;
use serde::{Deserialize, Serialize};
use state::{api_keys::Entity, ids::ScopeId, limits::Limit};

pub use crate::source::{Source, Text};
use crate::{
    arguments::{Arena, Args, Arguments, integer},
    error::{Error, ErrorKind},
    host::Host,
    work::Work,
};

/// The maximum length of a script or a library, in bytes.
pub(crate) const SCRIPT_BYTES_MAX: usize = 256 * 1024;

/// Checks that a tenant may have Lua compile or run its text.
///
/// # Errors
/// If an admin has turned its scripts off.
#[inline]
pub fn permit(entity: &Entity) -> Result<(), Error> {
    const OFF: &str =
        "scripts are turned off for this API key; an admin can allow them with `insic limits set NAME --scripts true`";
    if entity.limits[Limit::Scripts] == 0 { Ok(()) } else { Err(Error::new(ErrorKind::NotPermitted, OFF)) }
}

/// A call of a script, as a client sends it.
#[derive(Clone, Copy)]
pub struct Eval<'a> {
    /// The script.
    pub script: Named<'a>,
    /// `KEYS`, and then `ARGV`.
    args: Args<'a>,
    keys: usize,
    is_readonly: bool,
}

/// How a command names its script.
#[derive(Clone, Copy)]
pub enum Named<'a> {
    /// By its text.
    Text(&'a [u8]),
    /// By its SHA-1.
    Digest(Digest),
}

/// `<EVAL | EVAL_RO> script numkeys [key ...] [argument ...]`
pub(crate) fn by_text(args: Args<'_>, is_readonly: bool) -> Result<Eval<'_>, Error> {
    let keys = key_count(integer(args[2])?, args)?;
    Ok(Eval { script: Named::Text(args[1]), args: &args[3..], keys, is_readonly })
}

/// Checks the number of keys of a call.
pub(crate) fn key_count(keys: i64, args: Args<'_>) -> Result<usize, Error> {
    let keys = usize::try_from(keys).map_err(|_| Error::text("Number of keys can't be negative"))?;
    if keys > args.len() - 3 {
        Err(Error::text("Number of keys can't be greater than number of args"))
    } else {
        Ok(keys)
    }
}

/// `<EVALSHA | EVALSHA_RO> sha1 numkeys [key ...] [argument ...]`
pub(crate) fn by_digest(args: Args<'_>, is_readonly: bool) -> Result<Eval<'_>, Error> {
    let eval = by_text(args, is_readonly)?;
    Ok(Eval { script: Named::Digest(Digest::parse(args[1]).ok_or(Error::NO_SCRIPT)?), ..eval })
}

impl Eval<'_> {
    /// Completes the call with the script's source.
    pub fn invocation(self, source: Source, arena: &mut Arena) -> Invocation {
        Invocation { source, args: arena.copy(self.args), keys: self.keys, is_readonly: self.is_readonly }
    }
}

impl Named<'_> {
    /// The script's SHA-1.
    ///
    /// # Errors
    /// If its text is too long.
    pub fn digest(self) -> Result<Digest, Error> {
        match self {
            Self::Digest(digest) => Ok(digest),
            Self::Text(text) if text.len() <= SCRIPT_BYTES_MAX => Ok(Digest::of(text)),
            Self::Text(_) => Err(Error::too_large("a script has at most 256 KiB")),
        }
    }

    /// The source of a script that the node does not know. It must be [compiled](Source::compile).
    ///
    /// # Errors
    /// If the command has only its digest.
    pub fn new_source(self, digest: Digest) -> Result<Source, Error> {
        if let Self::Text(text) = self { Ok(Source::new(digest, text)) } else { Err(Error::NO_SCRIPT) }
    }
}

impl Source {
    /// Compiles the script, and adds it to the node's cache. It may take as long as running a script.
    ///
    /// # Errors
    /// If the script does not compile.
    pub fn compile(&self, host: &dyn Host, scope: ScopeId, work: &Work<'_>) -> Result<(), Error> {
        let (caches, (code, _)) = (host.caches(), first_line(self.as_ref())?);
        let bounds = bounds(work, host.value_bytes_max());
        work.in_script(|| caches.interpreters.compile(scope.0.as_u128(), bounds, self.digest(), code))?
            .map_err(refusal)?;
        caches.add_script(scope, self);
        Ok(())
    }

    /// Whether compiling it may take longer than a task's slice.
    pub fn is_long(&self) -> bool {
        self.as_ref().len() > 4 * 1024
    }
}

/// One call of a script, with all that another node needs to run it. The order of the fields is the peers' format.
#[derive(Clone, Serialize, Deserialize)]
pub struct Invocation {
    pub(crate) source: Source,
    /// `KEYS`, and then `ARGV`.
    pub(crate) args: Arguments,
    pub(crate) keys: usize,
    pub(crate) is_readonly: bool,
}

/// Parses an optional shebang line such as `#!lua flags=no-writes`. Returns the code, and whether the script is
/// read-only.
pub(crate) fn first_line(text: &[u8]) -> Result<(&[u8], bool), Error> {
    if !text.starts_with(b"#!") {
        return Ok((text, false));
    }
    let end = text.iter().position(|byte| *byte == b'\n');
    let end = end.ok_or(Error::text("Invalid script shebang"))?;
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

pub(crate) fn bounds(work: &Work<'_>, value_bytes_max: usize) -> Bounds {
    Bounds {
        began: (work.last_reading)(),
        deadline: work.deadline,
        lua_time: work.lua_time(),
        clock: work.clock,
        heap_bytes: lua::heap_bytes(value_bytes_max),
    }
}

pub(crate) fn refusal(error: lua::Error) -> Error {
    match error {
        lua::Error::Syntax(message) => Error::invalid(format!("Error compiling script (new function): {message}")),
        lua::Error::TooLong => Error::SCRIPT_TOO_LONG,
        lua::Error::TooLarge => Error::SCRIPT_TOO_LARGE,
        lua::Error::ReplyTooLarge => Error::SCRIPT_REPLY_TOO_LARGE,
        lua::Error::Refused(text) => Error::too_large(text),
        lua::Error::Aborted | lua::Error::LacksMemory => {
            Error::new(ErrorKind::Fault, "a script was aborted without a reason")
        }
    }
}
