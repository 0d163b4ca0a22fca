//! Runs Lua scripts as Redis 7.0 does, in a sandbox for scripts that nobody trusts.
//!
//! 1. [`Interpreters`] keeps an interpreter for each tenant. `sandbox.lua` builds its read-only globals.
//! 2. `limits` bounds a script's instructions, memory and time.
//! 3. A script reaches data only through [`Commands`], which the caller implements.
//! 4. The script's result, or its error, becomes a reply in the Redis protocol.

use std::time::Duration;

use resp::reply::Version;
use tokio::time::Instant;

pub use self::{digest::Digest, interpreter::Interpreters};

mod api;
mod bits;
mod calls;
mod convert;
mod digest;
mod host;
mod interpreter;
mod json;
mod limits;
mod location;
mod numbers;
mod patterns;
mod random;
mod strings;

/// Executes the commands that a script calls.
pub trait Commands {
    /// Executes a command and returns its reply, encoded in this version of the protocol.
    ///
    /// # Errors
    /// When the command fails.
    fn call(&mut self, words: &[&[u8]], version: Version) -> Result<Vec<u8>, CallError>;

    /// Whether the caller's rights cover the command. None if there is no such command.
    fn is_permitted(&self, words: &[&[u8]]) -> Option<bool>;

    /// The time beyond its limit that the script has earned with its commands so far.
    fn extra_time(&self) -> Duration;
}

/// Why a command of a script has failed.
pub enum CallError {
    /// An error that the script can catch. The text begins with the error code.
    Reply(String),
    /// The script must stop with [`Error::Aborted`].
    Abort,
}

/// A script and its arguments.
pub struct Script<'a> {
    /// The hash that names the script.
    pub digest: Digest,
    /// The source code.
    pub code: &'a [u8],
    /// `KEYS`
    pub keys: &'a [&'a [u8]],
    /// `ARGV`
    pub args: &'a [&'a [u8]],
    /// The seed of `math.random`.
    pub random_seed: u64,
    /// The version of the protocol in which the reply is encoded.
    pub reply_version: Version,
    /// The size limit of the reply.
    pub reply_bytes_max: usize,
}

/// The bounds of one execution.
#[derive(Clone, Copy)]
pub struct Bounds {
    /// The script is stopped at this time at the latest.
    pub deadline: Instant,
    /// The size of the largest value in the store. A script's memory limit grows with it.
    pub value_bytes_max: usize,
}

/// Why a script has no reply.
#[derive(Debug)]
pub enum Error {
    /// The code does not compile, with Lua's message.
    Syntax(String),
    /// The script has exceeded its time or its instructions.
    TooLong,
    /// The script has exceeded its memory.
    TooLarge,
    /// The reply would exceed [`Script::reply_bytes_max`].
    ReplyTooLarge,
    /// A command has returned [`CallError::Abort`].
    Aborted,
}
