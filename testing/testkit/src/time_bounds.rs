//! Bounds on wall time. A slow or paused machine exceeds them, so only the release check applies them. It runs the tests
//! whose names end in `_in_time`, one at a time.

use std::time::Duration;

/// Whether this run applies the bounds.
#[must_use]
pub fn apply() -> bool {
    std::env::var_os("INSIDB_TIME_BOUNDS").is_some()
}

/// Compares a time with its bound.
///
/// # Panics
/// If the bounds [`apply`], and `took` is over `max`.
#[track_caller]
pub fn check(what: &str, took: Duration, max: Duration) {
    assert!(!apply() || took <= max, "{what} took {took:?}, and may take {max:?}");
}
