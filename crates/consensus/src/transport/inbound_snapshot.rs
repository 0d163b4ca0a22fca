//! Receives a snapshot: spools it, checks it, installs it.
//!
//! 1. One stream at a time is received, and its turn ends only when its snapshot is installed.
//! 2. A stream that opens while another is being received takes over, unless its leader is an older one: either the
//!    other's leader has been deposed, or the same leader has replaced its own stream. The bytes of the interrupted
//!    stream are kept for the next one. So a stream that has stalled keeps nobody out.
//! 3. An installation is never disturbed. A stream that waits behind it for too long is told to come again.
//! 4. What this member has applied already is not received again.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use storage::{Engine, fs::is_full};
use tokio::{sync::mpsc, time::timeout};

use super::{
    message::{self, SnapshotAnswer, SnapshotFrame, SnapshotOpening},
    spool::Spool,
    wire::Frames,
};
use crate::{
    apply::snapshot::{Snapshot, SnapshotData},
    env::{self, Env},
    group::Group,
    log::LocalLog,
};

/// Answers that may wait to be sent: there are two at most.
const ANSWERS_MAX: usize = 2;
/// How long a stream waits for its turn: less than its sender waits for the first answer.
const TURN_WAIT_MAX: Duration = Duration::from_secs(3);

/// Why a stream brought no whole snapshot.
enum Unfinished {
    /// Its sender is gone, or has opened another stream, and hears nothing any more.
    Left,
    /// It cannot be taken, with the reason for the sender.
    Failed(String),
}

impl<E: Engine> Group<E> {
    /// Receives a snapshot, and returns the stream of answers.
    pub(crate) fn receive_snapshot(&self, opening: SnapshotOpening, frames: Frames) -> BoxStream<'static, Bytes> {
        let (answers, queue) = mpsc::channel(ANSWERS_MAX);
        let group = self.clone();
        // In a task of its own: an installation that has begun goes on, whether or not the sender still listens.
        tokio::spawn(async move {
            let last = match group.take_snapshot(opening, frames, &answers).await {
                Ok(answer) => answer,
                Err(Unfinished::Left) => return,
                Err(Unfinished::Failed(reason)) => {
                    tracing::warn!(reason, "a snapshot cannot be received");
                    SnapshotAnswer::Failed(reason)
                }
            };
            // A sender that is gone comes again.
            drop(answers.send(message::encode(&last)).await);
        });
        stream::unfold(queue, |mut queue| async move { queue.recv().await.map(|answer| (answer, queue)) }).boxed()
    }

    async fn take_snapshot(
        &self,
        opening: SnapshotOpening,
        frames: Frames,
        answers: &mpsc::Sender<Bytes>,
    ) -> Result<SnapshotAnswer, Unfinished> {
        if let Some(vote) = self.newer_vote(&opening.vote) {
            // The sender has been deposed, and learns it from this.
            return Ok(SnapshotAnswer::Done(vote.into()));
        }
        if self.contradicts_committed(&opening.vote, opening.meta.last_log_id.into_iter()).await {
            return Err(Unfinished::Failed("it contradicts what this member has committed".to_owned()));
        }
        let streams = self.snapshot_streams();
        let Some(number) = streams.enter(&opening.vote) else {
            return Err(Unfinished::Failed("a newer leader's snapshot is being received".to_owned()));
        };
        let turn = tokio::select! {
            turn = timeout(TURN_WAIT_MAX, streams.turn()) => turn,
            () = streams.superseded(number) => return Err(Unfinished::Left),
        };
        let Ok(_turn) = turn else {
            return Err(Unfinished::Failed("another snapshot is being installed".to_owned()));
        };
        if self.has_applied(opening.meta.last_log_id) {
            // openraft does not read the snapshot, and tells the leader so.
            let nothing =
                Spool::new(opening.meta.last_log_id, None, number).map_err(|error| cannot_spool(self.log(), &error))?;
            return Ok(self.install(opening, Arc::new(nothing)).await);
        }
        let spool = self.spool(&opening, frames, answers, number).await?;
        Ok(self.check_and_install(opening, spool).await)
    }

    /// Receives the bytes that are missing.
    async fn spool(
        &self,
        opening: &SnapshotOpening,
        mut frames: Frames,
        answers: &mpsc::Sender<Bytes>,
        number: u64,
    ) -> Result<Spool, Unfinished> {
        let streams = self.snapshot_streams();
        let mut spool = streams.take_spool(opening, number).map_err(|error| cannot_spool(self.log(), &error))?;
        // The frames show when the sender is gone.
        drop(answers.send(message::encode(&SnapshotAnswer::Have(spool.bytes()))).await);
        loop {
            let frame = tokio::select! {
                frame = frames.next() => frame,
                () = streams.superseded(number) => None,
            };
            let Some(Ok(frame)) = frame else {
                streams.leave_spool(spool);
                return Err(Unfinished::Left);
            };
            match message::decode(&frame).map_err(|refusal| Unfinished::Failed(refusal.0))? {
                SnapshotFrame::Piece(piece) => {
                    spool =
                        push(self.env(), spool, piece.into()).await.map_err(|error| cannot_spool(self.log(), &error))?
                }
                SnapshotFrame::End => return Ok(spool),
            }
        }
    }

    /// Checks the whole snapshot before openraft sees it: to openraft, one that cannot be installed is a failed disk.
    async fn check_and_install(&self, opening: SnapshotOpening, spool: Spool) -> SnapshotAnswer {
        let keyspace = self.local().keyspace();
        let check = move || {
            let spool = Arc::new(spool);
            let pieces = spool.pieces().map_err(|error| error.to_string())?;
            state::snapshot::check(keyspace, pieces).map_err(|error| error.to_string())?;
            Ok(spool)
        };
        let checked: Result<_, String> = env::blocking(self.env(), check).await;
        match checked {
            Ok(spool) => {
                tracing::info!(bytes = spool.bytes(), last = ?opening.meta.last_log_id, "installing a snapshot");
                self.install(opening, spool).await
            }
            Err(reason) => {
                tracing::error!(reason, "a snapshot has arrived damaged: it is thrown away, and comes again");
                SnapshotAnswer::Failed(reason)
            }
        }
    }

    async fn install(&self, opening: SnapshotOpening, spool: Arc<Spool>) -> SnapshotAnswer {
        let SnapshotOpening { vote, meta } = opening;
        let snapshot: Snapshot<E> = Snapshot { meta, snapshot: SnapshotData::received(spool) };
        match self.raft().install_full_snapshot(vote, snapshot).await {
            Ok(response) => SnapshotAnswer::Done(response.vote.into()),
            Err(fault) => SnapshotAnswer::Failed(fault.to_string()),
        }
    }
}

/// On a full disk, the log gives back the space that it can do without: the next stream may find room.
fn cannot_spool(log: &dyn LocalLog, error: &io::Error) -> Unfinished {
    if is_full(error) {
        log.give_back();
    }
    Unfinished::Failed(format!("cannot spool: {error}"))
}

/// Writes on a thread that may block.
async fn push(env: &dyn Env, mut spool: Spool, piece: Bytes) -> io::Result<Spool> {
    env::blocking(env, move || spool.push(piece).map(|()| spool)).await
}

#[cfg(test)]
mod tests;
