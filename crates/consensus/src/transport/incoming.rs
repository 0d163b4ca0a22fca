//! A snapshot while it arrives. The durable group spools its bytes to a file. The cache group builds its rows at once, and keeps no bytes.
//!
//! An interrupted transfer resumes where it stopped. Every member exports the same bytes for the same log position, so
//! the position identifies the transfer, and another leader can continue it. Usually a new leader's checkpoint is at
//! another position, and the transfer starts over, but a change of leader during a transfer is rare. If the bytes
//! differ nevertheless, verification detects it before anything is installed.

use std::{io, iter, sync::Arc};

use futures_util::future::BoxFuture;
use state::{
    ids::Store,
    snapshot::{self, Staged},
};
use tokio::sync::mpsc;

use super::spool::Spool;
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
    pub(crate) sink: Sink,
}

/// Where the bytes go.
pub(crate) enum Sink {
    File(Spool),
    /// The future completes once the sender is dropped.
    Memory(mpsc::Sender<Vec<u8>>, BoxFuture<'static, Result<Staged, snapshot::Error>>),
}

impl Sink {
    pub(super) fn in_memory(store: Store, env: &Arc<dyn Env>) -> Self {
        let ((sender, mut queue), own_env) = (mpsc::channel(QUEUED_PIECES_MAX), env.clone());
        let pieces = iter::from_fn(move || env::block_on(&*own_env, queue.recv()).map(Ok));
        Self::Memory(sender, Box::pin(env::blocking(&**env, move || snapshot::stage(store, pieces))))
    }
}

impl Incoming {
    /// Adds the next bytes.
    pub(crate) async fn push(mut self, env: &dyn Env, piece: Vec<u8>) -> io::Result<Self> {
        self.bytes += piece.len() as u64;
        match self.sink {
            Sink::File(mut spool) => {
                self.sink = env::blocking(env, move || spool.push(piece.into()).map(|()| Sink::File(spool))).await?
            }
            // The thread stops at damage, which its result reports.
            Sink::Memory(ref pieces, _) => drop(pieces.send(piece).await),
        }
        Ok(self)
    }
}
