//! Chooses which incoming snapshot stream a member receives, and keeps the bytes of an interrupted one.

use std::{io, path::PathBuf};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::{message::SnapshotOpening, spool::Spool};
use crate::types::Vote;

/// The streams of snapshots to one member. One at a time is received and installed.
pub(crate) struct SnapshotStreams {
    dir: Option<PathBuf>,
    /// The spool of an interrupted stream. The stream that resumes the transfer takes it out.
    left: Mutex<Option<Spool>>,
    /// Held by the stream that is received and installed.
    turn: tokio::sync::Mutex<()>,
    newest: watch::Sender<Newest>,
}

/// The stream that opened last.
#[derive(Default)]
struct Newest {
    /// Its leader's vote.
    vote: Option<Vote>,
    /// Its number, from 1.
    number: u64,
}

impl SnapshotStreams {
    /// Keeps spools in `dir`, or in memory for `None`.
    ///
    /// # Errors
    /// If the spool files of an earlier process cannot be removed.
    pub(crate) fn new(dir: Option<PathBuf>) -> io::Result<Self> {
        if let Some(dir) = &dir {
            Spool::remove_stale(dir)?;
        }
        Ok(Self { dir, left: Mutex::default(), turn: tokio::sync::Mutex::default(), newest: watch::Sender::default() })
    }

    /// Registers a leader's stream as the newest, and returns its number. Returns `None` if a newer leader has already
    /// opened one.
    pub(crate) fn enter(&self, vote: &Vote) -> Option<u64> {
        let mut entered = None;
        self.newest.send_if_modified(|newest| {
            let is_older = newest.vote.is_some_and(|known| *vote < known);
            if !is_older {
                *newest = Newest { vote: Some(*vote), number: newest.number + 1 };
                entered = Some(newest.number);
            }
            !is_older
        });
        entered
    }

    /// Waits for the turn of a stream to be received. The turn ends when the guard is dropped.
    pub(crate) async fn turn(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.turn.lock().await
    }

    /// Returns once a newer stream than this one has opened.
    pub(crate) async fn superseded(&self, number: u64) {
        // The channel cannot close, because `self` holds the sender.
        drop(self.newest.subscribe().wait_for(|newest| newest.number > number).await);
    }

    /// Returns the spool of an interrupted transfer of the same snapshot, or else a new spool.
    pub(crate) fn take_spool(&self, opening: &SnapshotOpening, number: u64) -> io::Result<Spool> {
        let left = self.left.lock().take();
        match left.filter(|spool| spool.log_id() == opening.meta.last_log_id) {
            Some(spool) => Ok(spool),
            None => Spool::new(opening.meta.last_log_id, self.dir.as_deref(), number),
        }
    }

    /// Keeps the spool of an interrupted stream for the next one.
    pub(crate) fn leave_spool(&self, spool: Spool) {
        *self.left.lock() = Some(spool);
    }
}
