//! A snapshot while it arrives. The engine builds its rows at once, in memory or in files, and no bytes are kept.
//!
//! An interrupted transfer resumes where it stopped. Every member exports the same bytes for the same log position, so
//! the position identifies the transfer, and another leader can continue it. Usually a new leader's checkpoint is at
//! another position, and the transfer starts over, but a change of leader during a transfer is rare. If the bytes
//! differ nevertheless, verification detects it before anything is installed.

use std::{iter, sync::Arc};

use futures_util::future::BoxFuture;
use state::{
    apply::Shared,
    snapshot::{self, Staged},
};
use storage::Engine;
use tokio::sync::mpsc;

use crate::{
    env::{self, Env},
    types::LogId,
};

/// The pieces that may wait for the thread that builds the rows.
const QUEUED_PIECES_MAX: usize = 2;

/// The part of one snapshot that has arrived.
pub(crate) struct Incoming {
    /// The last entry that the snapshot holds.
    pub(crate) log_id: Option<LogId>,
    pub(crate) bytes: u64,
    pieces: mpsc::Sender<Vec<u8>>,
    /// Completes once `pieces` is dropped.
    staged: BoxFuture<'static, Result<Staged, snapshot::Error>>,
}

impl Incoming {
    pub(super) fn begin<E: Engine>(log_id: Option<LogId>, state: Shared<E>, env: &Arc<dyn Env>) -> Self {
        let ((pieces, mut queue), own_env) = (mpsc::channel(QUEUED_PIECES_MAX), env.clone());
        let arriving = iter::from_fn(move || env::block_on(&*own_env, queue.recv()).map(Ok));
        Self { log_id, bytes: 0, pieces, staged: Box::pin(env::blocking(&**env, move || state.stage(arriving))) }
    }

    /// Adds the next bytes. Returns false if the thread has stopped, at damage or on a full disk.
    pub(crate) async fn push(&mut self, piece: Vec<u8>) -> bool {
        self.bytes += piece.len() as u64;
        self.pieces.send(piece).await.is_ok()
    }

    /// Verifies that the snapshot is whole.
    pub(crate) async fn finish(self) -> Result<Staged, snapshot::Error> {
        drop(self.pieces);
        self.staged.await
    }
}
