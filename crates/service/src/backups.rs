//! Produces a backup as a stream of byte chunks.
//!
//! 1. A low-priority thread reads one view of the Value Store and compresses it. It runs at most a few chunks ahead of
//!    the consumer.
//! 2. While the view is open, the storage engine cannot free the data that is overwritten. So a supervisor task aborts
//!    the backup when it takes too long, or when the free disk space has halved. It does so even if the consumer has
//!    stopped reading.
//! 3. An aborted stream ends with an error, so that a partial backup is never mistaken for a complete one.

use std::{convert::Infallible, io, path::PathBuf, sync::Arc, time::Duration};

use api::operating::Attention;
use backup::{Head, Origin, Recipients, Writer};
use bytes::Bytes;
use consensus::env::{Env, block_on};
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use jiff::Timestamp;
use parking_lot::Mutex;
use state::query::Reader;
use storage::{View, volume::Volume};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::{Instant, sleep},
};
use uuid::Uuid;

use crate::{
    history::{Health, Inventory},
    metrics::BackupMetrics,
};

/// How often the supervisor checks the elapsed time and the free disk space.
const WATCH: Duration = Duration::from_millis(50);
const READER_GONE: &str = "its reader is gone, or took nothing for too long";
/// The error message of a backup that has exceeded its time limit.
pub const TOO_LONG: &str = "it took longer than backup_time_max_ms";

/// The bytes of a backup, as a stream of chunks.
pub type Pieces = BoxStream<'static, io::Result<Bytes>>;

/// A chunk, or `None` at the end of the backup. If the channel closes before `None`, the backup is incomplete.
type Piece = io::Result<Option<Bytes>>;

/// Makes this node's backups.
pub struct Backups {
    /// Provides the clock and the background thread.
    pub env: Arc<dyn Env>,
    /// Has one permit, so that the node makes one backup at a time.
    pub turn: Arc<Semaphore>,
    /// How long a backup may take.
    pub time_max: Duration,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The ledger of its volume.
    pub volume: Arc<Volume>,
    /// The cluster's id, which is written into the header of each backup.
    pub cluster_id: Uuid,
    /// The metrics of backups.
    pub counted: BackupMetrics,
    /// Why this node's last scheduled backup has failed.
    pub failure: Mutex<Option<String>>,
    /// What its last trial of the destination has found. Each message is the end of a sentence about the node.
    pub findings: Mutex<Vec<Attention>>,
    /// How this node fares with the archive.
    pub health: Mutex<Health>,
    /// What this node has last found at its destination.
    pub inventory: Mutex<Inventory>,
}

impl Backups {
    /// Starts a backup of `reader`'s view. `unix_offset_ms` converts the store's time to Unix time. A scheduled backup has `recipients`,
    /// which may be none.
    pub fn begin(
        self: &Arc<Self>,
        turn: OwnedSemaphorePermit,
        reader: Reader<impl View>,
        unix_offset_ms: i64,
        recipients: Option<Recipients>,
    ) -> Pieces {
        let (made, from_thread) = mpsc::channel(1);
        let (to_reader, pieces) = mpsc::channel(1);
        let backups = self.clone();
        self.env.run_in_background(Box::new(move || {
            let send = |piece| block_on(&*backups.env, made.send(piece)).is_ok();
            let end = backups.compress(reader, unix_offset_ms, recipients, |piece| send(Ok(Some(piece))));
            drop(turn);
            send(end.map(|()| None));
        }));
        tokio::spawn(self.clone().supervise(from_thread, to_reader));
        stream::unfold(pieces, async |mut pieces| Some((next(&mut pieces).await.transpose()?, pieces))).boxed()
    }

    /// Compresses and encrypts the view, and passes each chunk to `send`. Fails if `send` returns false.
    fn compress(
        &self,
        reader: Reader<impl View>,
        unix_offset_ms: i64,
        recipients: Option<Recipients>,
        send: impl Fn(Bytes) -> bool,
    ) -> io::Result<()> {
        let head = Head {
            created: timestamp(self.env.unix_ms()).to_string(),
            cluster_id: self.cluster_id.to_string(),
            version: state::VERSION.to_owned(),
            unix_offset_ms,
            origin: if recipients.is_some() { Origin::of(&reader).map_err(io::Error::other)? } else { None },
        };
        let send = |piece: Vec<u8>| {
            if piece.is_empty() || send(piece.into()) { Ok(()) } else { Err(io::Error::other(READER_GONE)) }
        };
        let mut encrypting = recipients.unwrap_or_default().begin()?;
        for piece in Writer::new(&head, reader.export())? {
            send(match &mut encrypting {
                Some(encrypting) => encrypting.push(&piece?)?,
                None => piece?,
            })?;
        }
        encrypting.map_or(Ok(()), |encrypting| send(encrypting.finish()?))
    }

    async fn supervise(self: Arc<Self>, from_thread: mpsc::Receiver<Piece>, to_reader: mpsc::Sender<Piece>) {
        let begun = Instant::now();
        // Dropping the relay closes the thread's channel. The thread then exits and releases the view.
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

    /// Returns an error as soon as the backup exceeds its time limit, or writes stand still because its view keeps garbage on the disk.
    async fn watch(&self, begun: Instant) -> io::Result<Infallible> {
        let starved_writes = self.volume.balance().starved_writes;
        while begun.elapsed() <= self.time_max {
            if self.volume.balance().starved_writes > starved_writes {
                return Err(io::Error::other("the disk fills up, and the store needs the room"));
            }
            sleep(WATCH).await;
        }
        Err(io::Error::other(TOO_LONG))
    }
}

/// Forwards all chunks to the consumer, and returns their total size in bytes.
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

/// Converts milliseconds since the Unix epoch to a [`Timestamp`].
pub fn timestamp(unix_ms: u64) -> Timestamp {
    Timestamp::from_millisecond(unix_ms.cast_signed()).unwrap_or_default()
}
