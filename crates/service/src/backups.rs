//! One backup as a stream of pieces.
//!
//! 1. A thread that yields to all others reads one view, and compresses it. It is never more than a few pieces ahead.
//! 2. While the view is held, the disk keeps what is replaced meanwhile. So a task ends the backup when it takes too long, or
//!    when half of the disk's free room is used up. It does so whether or not anybody takes pieces.
//! 3. The stream then ends with an error, so that nobody takes the part for the whole.

use std::{convert::Infallible, io, path::PathBuf, sync::Arc, time::Duration};

use backup::{Head, Writer};
use bytes::Bytes;
use consensus::env::{Env, block_on};
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use jiff::Timestamp;
use state::query::Reader;
use storage::{
    View,
    fs::{Disk, OsDisk},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::{Instant, sleep},
};
use uuid::Uuid;

use crate::metrics::BackupMetrics;

/// How often time and room are checked.
const WATCH: Duration = Duration::from_millis(50);
const READER_GONE: &str = "its reader is gone, or took nothing for too long";
/// The error of a backup that has exceeded its time.
pub const TOO_LONG: &str = "it took longer than backup_time_max_ms";

/// A backup's bytes.
pub type Pieces = BoxStream<'static, io::Result<Bytes>>;

/// None is the end. A channel that closes without it has lost the rest.
type Piece = io::Result<Option<Bytes>>;

/// Makes this node's backups.
pub struct Backups {
    /// Time and threads.
    pub env: Arc<dyn Env>,
    /// There is one at a time.
    pub turn: Arc<Semaphore>,
    /// How long a backup may take.
    pub time_max: Duration,
    /// Whose disk needs room.
    pub data_dir: PathBuf,
    /// The cluster's id, for the head of each backup.
    pub cluster_id: Uuid,
    /// Counts the backups.
    pub counted: BackupMetrics,
}

impl Backups {
    /// Begins a backup of this view. `unix_offset_ms` converts the store's time to the time of day.
    pub fn begin(
        self: &Arc<Self>,
        turn: OwnedSemaphorePermit,
        reader: Reader<impl View>,
        unix_offset_ms: i64,
    ) -> Pieces {
        let (made, from_thread) = mpsc::channel(1);
        let (to_reader, pieces) = mpsc::channel(1);
        let backups = self.clone();
        self.env.run_in_background(Box::new(move || {
            let send = |piece| block_on(&*backups.env, made.send(piece)).is_ok();
            let end = backups.compress(reader, unix_offset_ms, |piece| send(Ok(Some(piece))));
            drop(turn);
            send(end.map(|()| None));
        }));
        tokio::spawn(self.clone().supervise(from_thread, to_reader));
        stream::unfold(pieces, async |mut pieces| Some((next(&mut pieces).await.transpose()?, pieces))).boxed()
    }

    /// Calls `send` with each piece, until it answers false.
    fn compress(&self, reader: Reader<impl View>, unix_offset_ms: i64, send: impl Fn(Bytes) -> bool) -> io::Result<()> {
        let head = Head {
            created: timestamp(self.env.unix_ms()).to_string(),
            cluster_id: self.cluster_id.to_string(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            unix_offset_ms,
        };
        let feature_level = reader.applied().map_err(io::Error::other)?.feature_level;
        for piece in Writer::new(&head, feature_level, reader.export())? {
            if !send(piece?.into()) {
                return Err(io::Error::other(READER_GONE));
            }
        }
        Ok(())
    }

    async fn supervise(self: Arc<Self>, from_thread: mpsc::Receiver<Piece>, to_reader: mpsc::Sender<Piece>) {
        let begun = Instant::now();
        // The end of the relay closes the thread's channel, and so lets go of the view.
        let sent = tokio::select! {
            sent = relay(from_thread, &to_reader) => sent,
            Err(reason) = self.watch(begun) => Err(reason),
        };
        let took_ms = begun.elapsed().as_millis();
        self.counted.observe(sent.is_ok(), self.env.unix_ms());
        match &sent {
            Ok(bytes) => tracing::info!(bytes, took_ms, "a backup was taken"),
            Err(reason) => tracing::warn!(%reason, took_ms, "a backup ended early"),
        }
        drop(to_reader.send(sent.map(|_| None)).await);
    }

    /// Returns when the backup must end, with the reason.
    async fn watch(&self, begun: Instant) -> io::Result<Infallible> {
        let free_bytes_min = OsDisk.free_bytes(&self.data_dir)? / 2;
        while begun.elapsed() <= self.time_max {
            if OsDisk.free_bytes(&self.data_dir)? < free_bytes_min {
                return Err(io::Error::other("the disk fills up, and the store needs the room"));
            }
            sleep(WATCH).await;
        }
        Err(io::Error::other(TOO_LONG))
    }
}

/// Passes all pieces on, and returns how many bytes they were.
async fn relay(mut from_thread: mpsc::Receiver<Piece>, to_reader: &mpsc::Sender<Piece>) -> io::Result<usize> {
    let mut bytes = 0;
    while let Some(piece) = next(&mut from_thread).await? {
        bytes += piece.len();
        to_reader.send(Ok(Some(piece))).await.map_err(|_| io::Error::other(READER_GONE))?;
    }
    Ok(bytes)
}

async fn next(pieces: &mut mpsc::Receiver<Piece>) -> Piece {
    pieces.recv().await.unwrap_or_else(|| Err(io::Error::other("the thread that made the backup is gone")))
}

/// Converts milliseconds since the Unix epoch.
pub fn timestamp(unix_ms: u64) -> Timestamp {
    Timestamp::from_millisecond(unix_ms.cast_signed()).unwrap_or_default()
}
