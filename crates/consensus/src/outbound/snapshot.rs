//! Sends a snapshot.
//!
//! 1. The stream opens with the snapshot's metadata. The receiver responds with the number of bytes that it already
//!    has.
//! 2. The remaining bytes follow as fast as the receiver accepts them. The export runs on its own thread, and blocks on
//!    a short queue. Frames are small even for large values, so that every attempt makes progress.
//! 3. A stream that breaks, or makes no progress for [`PROGRESS_WAIT_MAX`], is reopened and resumes where it stopped.
//!    openraft cancels the transfer if the snapshot is no longer needed.
//! 4. A snapshot keeps garbage on the disk, and so slows writes. One that does not fit at the receiver is dropped, and the next one waits.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use openraft::{
    errors::{NetworkError, RPCError, StreamingError},
    raft::SnapshotResponse,
};
use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};

use super::rpc_error::rpc_error;
use crate::{
    apply::snapshot::{Snapshot, SnapshotData},
    checkpoint::slow_follower::CuttableStreams,
    env::{self, Env},
    transport::{
        message::{self, Opening, SnapshotAnswer, SnapshotFrame, SnapshotOpening},
        wire::{Frames, Route, WireError},
    },
    types::{Peer, TypeConfig, Vote},
};

/// Frames that may wait to be sent.
const QUEUED_FRAMES_MAX: usize = 2;
/// How many streams in a row may break without a byte of progress.
const TRIES_MAX: u32 = 20;
/// The pause before a broken stream is opened anew.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The pause after a snapshot has not fitted at the receiver.
const OUTGROWN_PAUSE: Duration = Duration::from_secs(3);
/// The most bytes that one frame carries.
const FRAME_BYTES_MAX: usize = 262_144;
/// The longest time in which the wire may accept no frame before the stream is abandoned.
const PROGRESS_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long the receiver may take to verify and install a complete snapshot.
const INSTALL_TIME_MAX: Duration = Duration::from_secs(600);
/// The timeout for the receiver's first response. It is longer than the receiver lets a stream wait for its turn.
const OFFSET_WAIT_MAX: Duration = Duration::from_secs(5);

/// How one stream ended.
enum End {
    /// The receiver is done, and responded with its vote.
    Answered(Vote),
    /// The stream broke. `progress` says whether the receiver had new bytes since the previous attempt.
    Broken { progress: bool, error: WireError },
}

/// When the wire last accepted a frame of the stream, and whether all frames are sent.
struct Progress(Mutex<(Instant, bool)>);

impl Progress {
    fn new() -> Self {
        Self(Mutex::new((Instant::now(), false)))
    }

    /// Records that the wire accepted a frame, or with `is_whole` that all frames are sent.
    fn note(&self, is_whole: bool) {
        *self.0.lock() = (Instant::now(), is_whole);
    }

    /// Returns the deadline for the next progress or response.
    fn deadline(&self) -> Instant {
        let (at, is_whole) = *self.0.lock();
        at + if is_whole { INSTALL_TIME_MAX } else { PROGRESS_WAIT_MAX }
    }
}

/// Sends a snapshot, and reopens the stream as long as the attempts make progress.
pub(crate) async fn send(
    streams: &CuttableStreams,
    peer: &Peer,
    route: &Route,
    vote: Vote,
    snapshot: Snapshot,
    env: &Arc<dyn Env>,
) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
    let mut tries = 0;
    let mut offset = 0;
    loop {
        let end = send_once(streams, (peer, route), vote, &snapshot, env, &mut offset).await;
        match end {
            End::Answered(vote) => return Ok(SnapshotResponse::new(vote)),
            End::Broken { error, .. } if snapshot.snapshot.is_abandoned() => return Err(streaming_error(error)),
            End::Broken { error: WireError::Broken(reason), .. } if reason == message::NO_DISK_SPACE => {
                drop(snapshot);
                tokio::time::sleep(OUTGROWN_PAUSE).await;
                return Err(streaming_error(WireError::Broken(reason)));
            }
            End::Broken { progress: true, .. } => tries = 0,
            End::Broken { progress: false, error } if tries >= TRIES_MAX => return Err(streaming_error(error)),
            End::Broken { progress: false, .. } => tries += 1,
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn send_once(
    streams: &CuttableStreams,
    (peer, route): (&Peer, &Route),
    vote: Vote,
    snapshot: &Snapshot,
    env: &Arc<dyn Env>,
    offset_before: &mut u64,
) -> End {
    let broken = |progress, error| End::Broken { progress, error };
    let (frames, queue) = mpsc::channel::<Bytes>(QUEUED_FRAMES_MAX);
    let opening = Opening::Snapshot(SnapshotOpening { vote, meta: snapshot.meta.clone() });
    // The queue is still empty, so this cannot fail.
    drop(frames.try_send(message::encode(&opening)));
    let progress = Arc::new(Progress::new());
    let queued = stream::unfold((queue, progress.clone()), |(mut queue, progress)| async move {
        let frame = queue.recv().await;
        progress.note(frame.is_none());
        frame.map(|frame| (frame, (queue, progress)))
    });
    let opened = streams.open(peer.address.clone(), route.clone(), queued.boxed());
    let mut answers = match timeout(OFFSET_WAIT_MAX, opened).await {
        Ok(Ok(answers)) => answers,
        Ok(Err(error)) => return broken(false, error),
        Err(_) => return broken(false, WireError::Broken("the peer does not take a stream".to_owned())),
    };
    let first = timeout(OFFSET_WAIT_MAX, next_answer(&mut answers)).await.unwrap_or_else(|_| Err(silent()));
    let offset = match first {
        Ok(SnapshotAnswer::Have(offset)) => offset,
        Ok(SnapshotAnswer::Done(vote)) => return End::Answered(vote.into()),
        Ok(SnapshotAnswer::Failed(reason)) => return broken(false, WireError::Broken(reason)),
        Err(error) => return broken(false, error),
    };
    let has_moved = offset > *offset_before;
    *offset_before = offset;
    let data = snapshot.snapshot.clone();
    let own_env = env.clone();
    env.run_blocking(Box::new(move || export(&*own_env, data, offset, &frames)));
    match last_answer(&mut answers, &progress).await {
        Ok(SnapshotAnswer::Done(vote)) => End::Answered(vote.into()),
        Ok(SnapshotAnswer::Have(_)) => broken(has_moved, WireError::Broken("the peer answers twice".to_owned())),
        Ok(SnapshotAnswer::Failed(reason)) => broken(has_moved, WireError::Broken(reason)),
        Err(error) => broken(has_moved, error),
    }
}

/// Waits for the final response, for as long as the transfer makes progress.
async fn last_answer(answers: &mut Frames, progress: &Progress) -> Result<SnapshotAnswer, WireError> {
    loop {
        if let Ok(answer) = timeout_at(progress.deadline(), next_answer(answers)).await {
            return answer;
        }
        if progress.deadline() <= Instant::now() {
            return Err(silent());
        }
    }
}

async fn next_answer(answers: &mut Frames) -> Result<SnapshotAnswer, WireError> {
    match answers.next().await {
        Some(Ok(frame)) => message::decode(&frame).map_err(|refusal| WireError::Broken(refusal.0)),
        Some(Err(error)) => Err(error),
        None => Err(WireError::Broken("the peer ended the stream".to_owned())),
    }
}

fn silent() -> WireError {
    WireError::Broken("the peer does not answer".to_owned())
}

/// Exports the snapshot's bytes from `offset` on into `frames`. Stops early if the stream is closed.
fn export(env: &dyn Env, data: SnapshotData, offset: u64, frames: &mpsc::Sender<Bytes>) {
    let mut skip = offset;
    for piece in data.clone().pieces() {
        let piece = match piece {
            Ok(piece) => piece,
            Err(_) if data.is_abandoned() => {
                return tracing::warn!("a snapshot starts over: too much was written while it was sent");
            }
            // Without the end frame the receiver installs nothing. An operator must check the disk.
            Err(error) => return tracing::error!(%error, "a snapshot cannot be read"),
        };
        let skipped = skip.min(piece.len() as u64);
        skip -= skipped;
        let rest = &piece[usize::try_from(skipped).expect("no longer than a piece")..];
        for bytes in rest.chunks(FRAME_BYTES_MAX) {
            let frame = message::encode(&SnapshotFrame::Piece(bytes.to_vec()));
            if env::block_on(env, frames.send(frame)).is_err() {
                return;
            }
        }
    }
    // The send fails only if the stream is already closed.
    drop(env::block_on(env, frames.send(message::encode(&SnapshotFrame::End))));
}

fn streaming_error(error: WireError) -> StreamingError<TypeConfig> {
    match rpc_error(error) {
        RPCError::Unreachable(error) => StreamingError::Unreachable(error),
        RPCError::Network(error) => StreamingError::Network(error),
        RPCError::Timeout(_) | RPCError::RemoteError(_) => {
            StreamingError::Network(NetworkError::from_string("the peer does not answer"))
        }
    }
}
