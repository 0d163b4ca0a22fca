//! Commands that must be applied at one exact millisecond of the group's time.
//!
//! A transaction is valid only until the next deadline that it has read. If deadlines are closer together than its run takes, it is always
//! late. So it runs as of a moment in the near future, and makes an *appointment* for that moment. The batcher proposes it with that
//! timestamp, once the moment has come and before any entry with a later one. No clock is held back, and no other command waits.

use std::{future::pending, time::Duration};

use tokio::{sync::mpsc, time::timeout};

use super::pending_command::PendingCommand;
use crate::group_time::GroupTime;

/// The commands that wait for their moment. A scope has at most one, because it needs the scope's hold.
pub(crate) struct Appointments {
    arriving: mpsc::Receiver<PendingCommand>,
    waiting: Vec<PendingCommand>,
}

impl Appointments {
    pub(crate) fn new(arriving: mpsc::Receiver<PendingCommand>) -> Self {
        Self { arriving, waiting: Vec::new() }
    }

    /// Waits until a command is due. It is safe to cancel.
    pub(crate) async fn wait(&mut self, time: &GroupTime) {
        loop {
            let arrived = match self.waiting.iter().filter_map(|it| it.stamp_ms).min() {
                None => self.arriving.recv().await,
                Some(at_ms) => {
                    let Some(left_ms @ 1..) = at_ms.checked_sub(time.now_ms()) else { return };
                    let Ok(arrived) = Box::pin(timeout(Duration::from_millis(left_ms), self.arriving.recv())).await
                    else {
                        continue;
                    };
                    arrived
                }
            };
            match arrived {
                Some(command) => self.waiting.push(command),
                None => pending().await,
            }
        }
    }

    /// Takes the earliest command that is due at `now_ms`.
    pub(crate) fn take(&mut self, now_ms: u64) -> Option<PendingCommand> {
        while let Ok(command) = self.arriving.try_recv() {
            self.waiting.push(command);
        }
        let due = self.waiting.iter().enumerate().filter(|(_, it)| it.stamp_ms <= Some(now_ms));
        let (at, _) = due.min_by_key(|(_, it)| it.stamp_ms)?;
        Some(self.waiting.swap_remove(at))
    }
}
