//! A command that is waiting to enter the log, and the result that its caller receives.

use state::{command::Command, outcome::Outcome};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use crate::Error;

/// Commands of at least this many bytes count as large.
const LARGE_BYTES: usize = 64 * 1024;

/// A command that waits to be proposed here, or to be forwarded to the leader.
pub(crate) struct PendingCommand {
    pub(crate) command: Command,
    /// Its [cost](Command::cost_bytes), which is at least its size.
    pub(crate) bytes: usize,
    /// Whether it is a [landmark](Command::is_landmark), which takes a pass over its writes to find out.
    pub(crate) is_landmark: bool,
    /// The time at which the caller stops waiting for the result.
    pub(crate) deadline: Instant,
    /// The time of its [appointment](super::appointments), if it has one.
    pub(crate) stamp_ms: Option<u64>,
    pub(crate) answer: oneshot::Sender<CommandResult>,
}

/// The sending end of a queue of commands. The batcher or a forwarding task drains the queue.
pub(crate) type CommandQueue = mpsc::Sender<PendingCommand>;

/// The result that a command's caller receives.
pub(crate) type CommandResult = Result<Outcome, Failed>;

/// The error of a command that produced no outcome.
pub(crate) struct Failed {
    pub(crate) error: Error,
    /// The command, handed back if it was certainly not appended because no leader accepted it. It is then safe to
    /// retry.
    pub(crate) command: Option<Box<Command>>,
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self { error, command: None }
    }
}

/// Large commands are forwarded separately from small ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandSize {
    Small,
    Large,
}

impl CommandSize {
    /// Classifies a command by its size in bytes.
    pub(crate) fn of(bytes: usize) -> Self {
        if bytes < LARGE_BYTES { Self::Small } else { Self::Large }
    }
}
