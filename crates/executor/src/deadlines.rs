//! How a command divides the time until its reply is due.

use std::time::Duration;

use commands::{Allowance, Load, Work};
use tokio::time::Instant;

/// The time that scripts and scans leave for the commit.
const COMMIT_TIME_MIN: Duration = Duration::from_millis(150);
/// The time that a script must have left when it is submitted, to wait for its batch and to run.
const SCRIPT_TIME_MIN: Duration = Duration::from_millis(100);
/// The time that a script must have left when it starts. After a failover, many scripts are waiting.
const RUN_TIME_MIN: Duration = Duration::from_millis(20);

/// How long a read may run beyond its deadline.
pub const READ_OVERTIME: Duration = Duration::from_secs(30);

/// The bounds of a transaction that must be answered by `deadline`, or `overtime` later.
pub fn work(deadline: Instant, overtime: Option<Duration>, allowance: Allowance<'_>) -> Work<'_> {
    Work::new(|| fair::checkpoint().into_std(), (deadline - COMMIT_TIME_MIN).into_std(), overtime, allowance)
}

/// The latest time to ask for a view, so that the command is answered by `deadline`.
pub fn latest_attempt(load: Load, deadline: Instant) -> Instant {
    latest(load, deadline, SCRIPT_TIME_MIN)
}

/// The latest time to start computing, so that the command is answered by `deadline`.
pub(crate) fn latest_start(load: Load, deadline: Instant) -> Instant {
    latest(load, deadline, RUN_TIME_MIN)
}

fn latest(load: Load, deadline: Instant, script_time: Duration) -> Instant {
    match load {
        Load::Light => deadline,
        Load::Scan => deadline - COMMIT_TIME_MIN,
        Load::Script => deadline - COMMIT_TIME_MIN - script_time,
    }
}
