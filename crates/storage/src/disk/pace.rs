//! Throttles and cancels background work, by calling its [`Pause`] at regular points.

use crate::engine::{Error, Pause, Result, Urgency};

/// How many rows are written between two pauses.
const ROWS_PER_PAUSE: u64 = 32;

pub(super) struct Pace<'a> {
    pause: Pause<'a>,
    urgency: &'a dyn Fn() -> Urgency,
    rows: u64,
    is_cancelled: bool,
}

impl<'a> Pace<'a> {
    pub(super) fn new(pause: Pause<'a>, urgency: &'a dyn Fn() -> Urgency) -> Self {
        Self { pause, urgency, rows: 0, is_cancelled: false }
    }

    /// Calls the [`Pause`], and records whether it cancelled the work.
    pub(super) fn pause(&mut self) {
        self.is_cancelled = self.is_cancelled || !(self.pause)((self.urgency)());
    }

    /// Counts one processed row, and pauses after every [`ROWS_PER_PAUSE`] rows.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if the work was cancelled.
    pub(super) fn row_done(&mut self) -> Result<()> {
        self.rows += 1;
        if self.rows.is_multiple_of(ROWS_PER_PAUSE) {
            self.pause();
        }
        self.check_cancelled()
    }

    /// Pauses after a step that took as long as many rows.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if the work was cancelled.
    pub(super) fn step_done(&mut self) -> Result<()> {
        self.pause();
        self.check_cancelled()
    }

    fn check_cancelled(&self) -> Result<()> {
        if self.is_cancelled { Err(Error::Cancelled) } else { Ok(()) }
    }
}
