//! How a command divides the time until its reply is due.

use std::time::Duration;

use commands::{Allowance, Load, Work};
use timing::{COMMIT_RESERVE, RUN_TIME_MIN, SCRIPT_TIME_MIN};
use tokio::time::Instant;

/// How long a read may run beyond its deadline.
pub const READ_OVERTIME: Duration = Duration::from_secs(30);

/// The bounds of a transaction that must be answered by `deadline`, or `overtime` later.
pub fn work(deadline: Instant, overtime: Option<Duration>, allowance: Allowance<'_>) -> Work<'_> {
    let mut work =
        Work::new(|| fair::checkpoint().into_std(), (deadline - COMMIT_RESERVE).into_std(), overtime, allowance);
    work.last_reading = || fair::now().into_std();
    work
}

/// The latest time to ask for a view, so that the command is answered by `deadline`.
pub(crate) fn latest_attempt(load: Load, deadline: Instant) -> Instant {
    latest(load, deadline, SCRIPT_TIME_MIN)
}

/// The latest time to start computing, so that the command is answered by `deadline`.
pub(crate) fn latest_start(load: Load, deadline: Instant) -> Instant {
    latest(load, deadline, RUN_TIME_MIN)
}

fn latest(load: Load, deadline: Instant, script_time: Duration) -> Instant {
    match load {
        Load::Light => deadline,
        Load::Scan => deadline - COMMIT_RESERVE,
        Load::Script => deadline - COMMIT_RESERVE - script_time,
    }
}
