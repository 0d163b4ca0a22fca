//! Turns the data directory of a stopped node, or a copy of it, into the first node of a new cluster.
//!
//! 1. [`Recovery::open`] locks the directory and reads the whole log and store. It refuses damaged data and changes
//!    nothing.
//! 2. [`Recovery::finish`] records in `node.json` that a recovery is in progress. It updates the store in one
//!    transaction. Then it replaces the log with an empty one, since the store now has all its entries.
//! 3. If the process is killed during step 2, no node can start on the directory. Both steps are idempotent, so running
//!    them again completes the recovery.

use std::{path::Path, sync::Arc};

use anyhow::{Context, anyhow, ensure};
use consensus::{
    TimeFile,
    env::{Env, System},
    log::disk::{CACHE_BYTES_DEFAULT, DiskLog, SEGMENT_BYTES_DEFAULT, Setup},
    recover::{self, Findings, Survivor},
    types::MemberId,
};
use state::{
    apply::StateMachine,
    ids::{NodeId, Position, Store},
};
use storage::{
    disk::DiskEngine,
    fs::{Disk, OsDisk},
};

use super::data_dir::{
    handover::{ELSEWHERE, Handover},
    identity::Identity,
};
use crate::data_dir::identity::{Founding, recovered_cluster_id};

/// Bytes of the store file that are cached in memory.
pub(super) const PAGE_CACHE_BYTES: usize = 64 << 20;

/// A locked data directory that is being recovered.
pub struct Recovery {
    handover: Handover,
    data: Data,
    env: Arc<dyn Env>,
}

enum Data {
    /// The store and the log still belong to the former node.
    Former { survivor: Box<Survivor<DiskEngine>>, log: DiskLog },
    /// An interrupted attempt has already converted the store, which has all entries up to this position.
    HandedOver(Position),
}

impl Recovery {
    /// Opens the data directory at `path`.
    ///
    /// # Errors
    /// When it is in use, holds no data, or is damaged. Nothing is changed.
    pub async fn open(path: &Path) -> anyhow::Result<Self> {
        let env: Arc<dyn Env> = Arc::new(System::new());
        let handover = Handover::open(path)?;
        let (log, store) = (handover.data_dir.log(), handover.data_dir.store());
        ensure!(store.exists(), "{} has no data: there is no store in it", path.display());
        let options = storage::disk::Options { cache_bytes: PAGE_CACHE_BYTES };
        let engine = DiskEngine::open(Arc::new(OsDisk), &store, options).map_err(unusable)?;
        engine.keep_format_14(true);
        let machine = StateMachine::open(Arc::new(engine), Store::Values).map_err(unusable)?;
        ensure!(
            !machine.reader().is_discarded().map_err(unusable)?,
            "{} has no data: its node had discarded its store, and was waiting for a snapshot. {ELSEWHERE}",
            path.display()
        );
        if let (Some(successor), Some(position)) = (handover.successor, machine.applied().position)
            && recover::was_handed_to(machine.applied(), member(successor)).map_err(anyhow::Error::msg)?
        {
            return Ok(Self { handover, data: Data::HandedOver(position), env });
        }
        ensure!(log.exists(), "{} is damaged: there is no log in it. {ELSEWHERE}", path.display());
        let log = open_log(&log, handover.data_dir.identity(), &env).map_err(unusable)?;
        let survivor = Box::new(Survivor::open(log.clone(), machine, env.clone()).await.map_err(unusable)?);
        Ok(Self { handover, data: Data::Former { survivor, log }, env })
    }

    /// The identity of the node that the directory belonged to.
    pub fn former(&self) -> Identity {
        self.handover.data_dir.identity()
    }

    /// The milliseconds to add to a timestamp of the store to get Unix time.
    pub fn unix_offset_ms(&self) -> i64 {
        TimeFile::new(Arc::new(OsDisk), self.handover.data_dir.time()).unix_offset_ms().unwrap_or(0)
    }

    /// A summary of the directory's contents. Returns `None` if an interrupted attempt has begun to change the
    /// directory, which can then only be finished.
    pub fn findings(&self) -> Option<&Findings> {
        match &self.data {
            Data::Former { survivor, .. } if self.handover.successor.is_none() => Some(survivor.findings()),
            Data::Former { .. } | Data::HandedOver(_) => None,
        }
    }

    /// Makes the directory the first node of a new cluster, and returns the new identity.
    ///
    /// # Errors
    /// When the disk fails or is full. The directory then either still belongs to the former node, or is marked as
    /// needing another recovery.
    pub async fn finish(mut self) -> anyhow::Result<Identity> {
        let successor = match self.handover.successor {
            Some(successor) => successor,
            None => {
                let founding = Founding::of(self.handover.data_dir.identity().cluster_id);
                self.handover.begin(founding.mark(recovered_cluster_id(&*self.env)), NodeId(self.env.random_u64()))?
            }
        };
        self.hand_over(successor)
            .await
            .context("the recovery has begun; run the same command again when the cause of this is mended")?;
        Ok(successor)
    }

    async fn hand_over(self, successor: Identity) -> anyhow::Result<()> {
        let position = match self.data {
            Data::Former { survivor, log } => {
                let position = survivor.hand_to(member(successor)).map_err(anyhow::Error::msg)?;
                log.close().context("closing the former log")?;
                position
            }
            Data::HandedOver(position) => position,
        };
        let path = self.handover.data_dir.log();
        empty(&path).with_context(|| format!("cannot empty {}", path.display()))?;
        let mut log = open_log(&path, successor, &self.env)?;
        recover::begin_log(&mut log, member(successor), position).await.context("beginning the new log")?;
        log.close().context("closing the new log")?;
        self.handover.end(successor)
    }
}

pub(super) fn member(identity: Identity) -> MemberId {
    MemberId { node: identity.node_id, incarnation: 0 }
}

pub(super) fn open_log(
    dir: &Path,
    identity: Identity,
    env: &Arc<dyn Env>,
) -> Result<DiskLog, consensus::log::disk::Error> {
    DiskLog::open(Setup {
        disk: Arc::new(OsDisk),
        env: env.clone(),
        observer: Arc::new(()),
        dir: dir.to_owned(),
        identity: identity.of_log(),
        segment_bytes: SEGMENT_BYTES_DEFAULT,
        cache_bytes_max: CACHE_BYTES_DEFAULT,
        tail_bytes: 0,
    })
}

/// Durably removes the files in `dir`, so that no old segment reappears beside the new log after a crash.
fn empty(dir: &Path) -> std::io::Result<()> {
    for file in OsDisk.list(dir)? {
        OsDisk.remove(&dir.join(file))?;
    }
    OsDisk.sync_dir(dir)
}

/// Adds the operator's next step to an error from opening the log or the store.
fn unusable(error: impl std::fmt::Display) -> anyhow::Error {
    anyhow!("{error}. Nothing was changed. {ELSEWHERE}")
}
