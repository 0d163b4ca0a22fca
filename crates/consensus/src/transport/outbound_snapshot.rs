//! Sends a snapshot.
//!
//! 1. The stream opens with what the snapshot covers. The receiver answers how many bytes of it have already arrived.
//! 2. The bytes from there on follow, as fast as the receiver takes them. The export runs on a thread of its own, and
//!    waits when a short queue is full. The frames are small, however large a value is, so that each attempt gets
//!    further than the last.
//! 3. A stream that breaks, or from which nothing is taken for [`PROGRESS_WAIT_MAX`], is opened again, and goes on
//!    where it broke. openraft cancels the transfer when the snapshot is no longer wanted.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use openraft::{
    errors::{NetworkError, RPCError, StreamingError},
    raft::SnapshotResponse,
};
use storage::Engine;
use tokio::{
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};

use crate::{
    apply::snapshot::{Snapshot, SnapshotData},
    checkpoint::slow_follower::CuttableStreams,
    env::{self, Env},
    transport::{
        message::{self, Opening, SnapshotAnswer, SnapshotFrame, SnapshotOpening},
        rpc_error::rpc_error,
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
/// The most bytes that one frame carries.
const FRAME_BYTES_MAX: usize = 262_144;
/// How long the wire may take none of the frames that wait.
const PROGRESS_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long the receiver may take to check and install what it has.
const INSTALL_TIME_MAX: Duration = Duration::from_secs(600);
/// How long the receiver may take to say how much it has. This is longer than it lets a stream wait for its turn.
const OFFSET_WAIT_MAX: Duration = Duration::from_secs(5);

/// How one stream ended.
enum End {
    /// The receiver has it all, and answers with its vote.
    Answered(Vote),
    /// It broke; `progress` says whether anything new had arrived before.
    Broken { progress: bool, error: WireError },
}

/// When the wire last took a frame of a stream, and whether that was the last one.
struct Progress(Mutex<(Instant, bool)>);

impl Progress {
    fn new() -> Self {
        Self(Mutex::new((Instant::now(), false)))
    }

    /// The wire has taken a frame, or all of them.
    fn note(&self, is_whole: bool) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = (Instant::now(), is_whole);
    }

    /// Until when the next answer is waited for.
    fn patience_ends(&self) -> Instant {
        let (at, is_whole) = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        at + if is_whole { INSTALL_TIME_MAX } else { PROGRESS_WAIT_MAX }
    }
}

/// Sends a snapshot, however many streams it takes.
pub(crate) async fn send<E: Engine>(
    streams: &CuttableStreams,
    peer: &Peer,
    route: &Route,
    vote: Vote,
    snapshot: Snapshot<E>,
    env: &Arc<dyn Env>,
) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
    let mut tries = 0;
    let mut offset = 0;
    loop {
        let end = send_once(streams, (peer, route), vote, &snapshot, env, &mut offset).await;
        match end {
            End::Answered(vote) => return Ok(SnapshotResponse::new(vote)),
            End::Broken { progress: true, .. } => tries = 0,
            End::Broken { progress: false, error } if tries >= TRIES_MAX => return Err(streaming_error(error)),
            End::Broken { progress: false, .. } => tries += 1,
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn send_once<E: Engine>(
    streams: &CuttableStreams,
    (peer, route): (&Peer, &Route),
    vote: Vote,
    snapshot: &Snapshot<E>,
    env: &Arc<dyn Env>,
    offset_before: &mut u64,
) -> End {
    let broken = |progress, error| End::Broken { progress, error };
    let (frames, queue) = mpsc::channel::<Bytes>(QUEUED_FRAMES_MAX);
    let opening = Opening::Snapshot(SnapshotOpening { vote, meta: snapshot.meta.clone() });
    // The queue is empty: there is room.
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

/// The answer to the whole snapshot. It is waited for as long as there is progress towards it.
async fn last_answer(answers: &mut Frames, progress: &Progress) -> Result<SnapshotAnswer, WireError> {
    loop {
        if let Ok(answer) = timeout_at(progress.patience_ends(), next_answer(answers)).await {
            return answer;
        }
        if progress.patience_ends() <= Instant::now() {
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

/// Puts the bytes after `offset` into the queue; ends when the stream does.
fn export<E: Engine>(env: &dyn Env, data: SnapshotData<E>, offset: u64, frames: &mpsc::Sender<Bytes>) {
    let mut skip = offset;
    let pieces = match data.pieces() {
        Ok(pieces) => pieces,
        Err(error) => return tracing::error!(%error, "a snapshot cannot be read"),
    };
    for piece in pieces {
        let piece = match piece {
            Ok(piece) => piece,
            // The receiver takes nothing without the end of the snapshot. The disk is for an operator to look at.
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
    // It fails when the receiver is gone.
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
