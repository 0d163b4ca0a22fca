//! Receives a snapshot: builds, verifies and installs it.
//!
//! 1. Only one stream is received at a time, and it keeps its turn until its snapshot is installed.
//! 2. A new stream supersedes the current one, unless it comes from an older leader. Either the current stream's leader
//!    was deposed, or the same leader has reconnected. So a stalled stream does not block the next one. The bytes
//!    received so far are kept if the new stream sends the same snapshot.
//! 3. An installation is never interrupted. A stream that waits too long for it is told to retry.
//! 4. A snapshot that this member has already applied is not received again.
//! 5. If memory cannot hold the snapshot beside the member's own state, the member is [outgrown](Group::is_outgrown). If the disk
//!    cannot, the member is [rebuilt](crate::rebuild).

use std::{sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use storage::Engine;
use tokio::{sync::mpsc, time::timeout};

use crate::{
    apply::snapshot::{Snapshot, SnapshotData},
    disk_space::StoreError,
    group::Group,
    transport::{
        incoming::Incoming,
        message::{self, SnapshotAnswer, SnapshotFrame, SnapshotOpening},
        wire::Frames,
    },
};

/// The capacity of the response queue. A stream has at most two responses.
const ANSWERS_MAX: usize = 2;
/// How long a stream waits for its turn. It is shorter than the sender's timeout for the first response.
const TURN_WAIT_MAX: Duration = Duration::from_secs(3);

/// The reason why a stream ended without a complete snapshot.
enum Unfinished {
    /// The sender has disconnected or opened another stream, so it gets no response.
    Left,
    /// The snapshot cannot be accepted. The reason is sent to the sender.
    Failed(String),
}

impl<E: Engine> Group<E> {
    /// Receives a snapshot, and returns the stream of answers.
    pub(crate) fn receive_snapshot(&self, opening: SnapshotOpening, frames: Frames) -> BoxStream<'static, Bytes> {
        let (answers, queue) = mpsc::channel(ANSWERS_MAX);
        let group = self.clone();
        // Use a separate task, so that an installation continues even if the sender disconnects.
        tokio::spawn(async move {
            let last = match group.take_snapshot(opening, frames, &answers).await {
                Ok(answer) => answer,
                Err(Unfinished::Left) => return,
                Err(Unfinished::Failed(reason)) => {
                    tracing::warn!(reason, "a snapshot cannot be received");
                    SnapshotAnswer::Failed(reason)
                }
            };
            // A sender that has disconnected will retry.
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
            // The sender has been deposed, and learns that from the newer vote.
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
            return Ok(self.install(opening, SnapshotData::Known).await);
        }
        let incoming = self.receive_rest(&opening, frames, answers, number).await?;
        Ok(self.check_and_install(opening, incoming).await)
    }

    /// Receives the bytes that no earlier stream has brought.
    async fn receive_rest(
        &self,
        opening: &SnapshotOpening,
        mut frames: Frames,
        answers: &mpsc::Sender<Bytes>,
        number: u64,
    ) -> Result<Incoming, Unfinished> {
        let streams = self.snapshot_streams();
        let mut incoming = streams.resume(opening, self.shared(), self.env());
        // Ignore a send error: the incoming frames will show that the sender is gone.
        drop(answers.send(message::encode(&SnapshotAnswer::Have(incoming.bytes))).await);
        loop {
            let frame = tokio::select! {
                frame = frames.next() => frame,
                () = streams.superseded(number) => None,
            };
            let Some(Ok(frame)) = frame else {
                streams.leave(incoming);
                return Err(Unfinished::Left);
            };
            match message::decode(&frame).map_err(|refusal| Unfinished::Failed(refusal.0))? {
                SnapshotFrame::Piece(_) if !self.has_memory_for(incoming.bytes) => {
                    self.outgrown().store(true, Ordering::Relaxed);
                    return Err(Unfinished::Failed(
                        "it does not fit into `memory` beside this member's older state".to_owned(),
                    ));
                }
                SnapshotFrame::Piece(piece) => {
                    if !incoming.push(piece).await {
                        return Ok(incoming);
                    }
                }
                SnapshotFrame::End => return Ok(incoming),
            }
        }
    }

    /// Verifies the whole snapshot before passing it to openraft, which would treat a failed installation as a disk
    /// failure.
    async fn check_and_install(&self, opening: SnapshotOpening, incoming: Incoming) -> SnapshotAnswer {
        let bytes = incoming.bytes;
        match incoming.finish().await {
            Ok(staged) => {
                tracing::info!(bytes, last = ?opening.meta.last_log_id, "installing a snapshot");
                self.install(opening, SnapshotData::Staged(staged)).await
            }
            Err(error) if error.full_disk().is_some() => {
                self.make_space_for(&opening.meta).await;
                SnapshotAnswer::Failed(message::NO_DISK_SPACE.to_owned())
            }
            Err(error) => {
                tracing::error!(reason = %error, "a snapshot has arrived damaged: it is thrown away, and comes again");
                SnapshotAnswer::Failed(error.to_string())
            }
        }
    }

    async fn install(&self, opening: SnapshotOpening, snapshot: SnapshotData) -> SnapshotAnswer {
        let SnapshotOpening { vote, meta } = opening;
        match self.raft().install_full_snapshot(vote, Snapshot { meta, snapshot }).await {
            Ok(response) => SnapshotAnswer::Done(response.vote.into()),
            Err(fault) => SnapshotAnswer::Failed(fault.to_string()),
        }
    }
}

#[cfg(test)]
mod tests;
