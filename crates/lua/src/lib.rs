//! Runs untrusted Lua scripts in a sandbox, with the semantics of Redis 7.0.
//!
//! 1. [`Interpreters`] caches interpreters up to a size, and clears one before another tenant gets it. `sandbox.lua`
//!    builds its read-only globals, and `runner.lua` keeps its scripts and libraries.
//! 2. `limits` bounds a script's instructions, memory and time.
//! 3. A script reaches data only through [`Commands`], which the caller implements.
//! 4. The script's result, or its error, becomes a reply in the Redis protocol.
//!
//! Only `boundary.rs` calls Lua's C API.

use std::time::{Duration, Instant};

use resp::reply::{Sink, Version};

pub use self::{
    digest::Digest,
    interpreters::Interpreters,
    limits::{heap_bytes, with_allowance},
};

mod api;
mod arguments;
mod bits;
mod boundary;
mod calls;
mod convert;
mod digest;
mod failure;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod interpreter;
mod interpreters;
mod json;
mod limits;
mod location;
mod msgpack;
mod numbers;
mod patterns;
mod random;
mod reply;
mod strings;
mod structs;

/// Executes the commands that a script calls.
pub trait Commands {
    /// Executes a command, and writes its reply into the sink.
    ///
    /// # Errors
    /// When the command fails.
    fn call(&mut self, args: &[&[u8]], reply: &mut dyn Sink) -> Result<(), CallError>;

    /// Whether the caller's rights cover the command. `None` if the command is unknown or has the wrong number of
    /// arguments.
    fn is_permitted(&self, args: &[&[u8]]) -> Option<bool>;

    /// The extra running time that the script is granted for the commands that it has called so far, such as bulk
    /// deletes.
    fn extra_time(&self) -> Duration;
}

/// Why a command of a script has failed.
pub enum CallError {
    /// An error that the script can catch. The text begins with the error code.
    Reply(String),
    /// As `Reply`, where Redis would have executed the command. If the script fails before its next command, it ends with
    /// [`Error::Aborted`].
    Refusal(String),
    /// The script must stop with [`Error::Aborted`].
    Abort,
}

/// A script and its arguments.
pub struct Script<'a> {
    /// The SHA-1 that identifies the script.
    pub digest: Digest,
    /// The source code.
    pub code: &'a [u8],
    /// The function to call, if the code is a library.
    pub function: Option<&'a str>,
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

/// A function that a library has registered.
pub struct Registered {
    /// Its name, which may be invalid.
    pub name: Vec<u8>,
    /// Its description.
    pub description: Option<Vec<u8>>,
    /// A bit for each of `no-writes`, `allow-oom`, `allow-stale`, `no-cluster` and `allow-cross-slot-keys`, from the lowest.
    pub flags: u8,
}

/// Reads the monotonic time. A running script calls it many times in a millisecond, so the caller can pause it there.
pub type Clock = fn() -> Instant;

/// The bounds of one script execution.
#[derive(Clone, Copy)]
pub struct Bounds {
    /// When the script begins. A recent reading of the clock will do.
    pub began: Instant,
    /// The script is stopped at this time at the latest, plus the time that `Commands::extra_time` grants.
    pub deadline: Instant,
    /// The time that the script may spend in Lua itself. Its limit on instructions is in proportion.
    pub lua_time: Duration,
    /// The clock of the deadline.
    pub clock: Clock,
    /// The size limit of the script's heap, and of each buffer that Rust fills for it.
    pub heap_bytes: usize,
}

/// Why a script produced no reply.
#[derive(Debug)]
pub enum Error {
    /// The code does not compile, or a library does not load. Holds the error message.
    Syntax(String),
    /// The script has exceeded its time limit or its instruction limit.
    TooLong,
    /// The script has exceeded its memory limit.
    TooLarge,
    /// The [allowance](with_allowance) has refused more memory.
    LacksMemory,
    /// The reply would exceed [`Script::reply_bytes_max`].
    ReplyTooLarge,
    /// The script has failed at a bound of a library function that Redis does not have. Holds the function's error.
    Refused(&'static str),
    /// A command has returned [`CallError::Abort`], or the script has failed at a [`CallError::Refusal`].
    Aborted,
}
