//! Chooses which incoming snapshot stream a member receives, and keeps the bytes of an interrupted one.

use std::sync::Arc;

use parking_lot::Mutex;
use state::apply::Shared;
use storage::Engine;
use tokio::sync::watch;

use super::{incoming::Incoming, message::SnapshotOpening};
use crate::{env::Env, types::Vote};

/// The streams of snapshots to one member. One at a time is received and installed.
#[derive(Default)]
pub(crate) struct SnapshotStreams {
    /// What an interrupted stream has received. The stream that resumes the transfer takes it out.
    left: Mutex<Option<Incoming>>,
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

    /// Returns an interrupted transfer of the same snapshot, or else a new one.
    pub(crate) fn resume<E: Engine>(
        &self,
        opening: &SnapshotOpening,
        state: &Shared<E>,
        env: &Arc<dyn Env>,
    ) -> Incoming {
        let log_id = opening.meta.last_log_id;
        let left = self.left.lock().take().filter(|left| left.log_id == log_id);
        left.unwrap_or_else(|| Incoming::begin(log_id, state.clone(), env))
    }

    /// Keeps an interrupted transfer for the next stream.
    pub(crate) fn leave(&self, incoming: Incoming) {
        *self.left.lock() = Some(incoming);
    }

    /// Drops an interrupted transfer whose snapshot the member no longer needs.
    pub(crate) fn forget_if(&self, is_applied: impl FnOnce(&Incoming) -> bool) {
        self.left.lock().take_if(|left| is_applied(left));
    }
}
