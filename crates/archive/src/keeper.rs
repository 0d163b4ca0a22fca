//! What the tasks of this crate share.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, anyhow};
use backup::{Identities, Recipients, names::Names};
use consensus::{Group, Timer, env::Env, log::disk::DiskLog};
use node::{Node, peer_service::PeerService, scratch::Scratch};
use parking_lot::Mutex;
use service::backups::Backups;
use state::{
    command::Command,
    history::Step,
    outcome::{Done, Outcome, Rejection},
    restore::{Kind, Stage},
    settings::Retention,
};
use storage::disk::DiskEngine;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep, timeout},
};

use crate::{Destination, Remote};

/// The interval of each task.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout for reading the state, and for a step in the Raft log.
const GROUP_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a node that stops waits for its last piece.
const LAST_PIECE_WAIT_MAX: Duration = Duration::from_secs(2);

/// For how long after its start a job pins the history, and a restore in place that has succeeded.
const PIN_MS: u64 = 120_000;
const UNDO_PIN_MS: u64 = 900_000;
/// For how long after its end any job does. Its record goes with the history, and its client has yet to read the result.
const RESULT_PIN_MS: u64 = 3_000;

/// The settings of the table `[backup]` by which this node works alone. It [declares](state::settings) the others.
pub struct Settings {
    /// Where the files go.
    pub destination: Arc<dyn Destination>,
    /// The time between two backups.
    pub every: Duration,
    /// The time after midnight, in UTC, from which `every` is counted.
    pub from: Duration,
    /// Whether this node archives the log.
    pub has_history: bool,
    /// The most bytes of log that a node keeps for the archive.
    pub unarchived_bytes_max: u64,

    /// The file with which this node opens them. It is read for each restore.
    pub identity_file: Option<PathBuf>,
}

/// A node's handles for its backups and its archive.
pub struct Keeper {
    pub(crate) settings: Settings,
    pub(crate) backups: Arc<Backups>,
    pub(crate) values: Group<DiskEngine>,
    peers: Arc<PeerService>,
    pub(crate) log: DiskLog,
    pub(crate) scratch: Scratch,
    pub(crate) volume: Arc<storage::volume::Volume>,
    pub(crate) names: Names,
    /// Somebody waits for the log up to this index to be archived.
    pub(crate) awaited: AtomicU64,
    /// This node has found nothing left to archive up to this index.
    pub(crate) settled: AtomicU64,
    /// The last index in this node's pieces that wait for their note, or 0.
    pub(crate) unnoted: AtomicU64,
    /// An index by which this process has begun its line.
    pub(crate) branched_by: OnceLock<u64>,
    /// Since when the directory has had none of the cluster's files.
    pub(crate) empty_since: Mutex<Option<Instant>>,
    /// The group's time at which this node has last seen a job under way.
    job_seen_ms: AtomicU64,
    /// The files that a restore has found to be damaged.
    pub(crate) damaged: Mutex<BTreeSet<String>>,
}

impl Keeper {
    /// The keeper of a running node.
    pub fn new(settings: Settings, node: &Node, backups: Arc<Backups>) -> Arc<Self> {
        backups.health.lock().is_on = settings.has_history;
        settings.destination.attach(node.volume());
        Arc::new(Self {
            volume: node.volume().clone(),
            names: Names::of(&backups.cluster_id),
            settings,
            backups,
            values: node.values().clone(),
            peers: node.peer_service(),
            log: node.log().clone(),
            scratch: node.scratch().clone(),
            awaited: AtomicU64::new(0),
            settled: AtomicU64::new(0),
            unnoted: AtomicU64::new(0),
            branched_by: OnceLock::new(),
            empty_since: Mutex::default(),
            job_seen_ms: AtomicU64::new(0),
            damaged: Mutex::default(),
        })
    }

    /// Archives the last writes of a leader that stops, unless that takes long. Otherwise the next leader does.
    pub async fn finish(&self) {
        let index = self.values.status().applied_index;
        self.awaited.fetch_max(index, Ordering::Relaxed);
        let is_due = || self.is_leader() && self.values.local().history().is_ok_and(|history| history.is_some());
        let archived = async {
            while self.settings.has_history && is_due() && self.settled.load(Ordering::Relaxed) < index {
                sleep(POLL_INTERVAL / 10).await;
            }
        };
        drop(timeout(LAST_PIECE_WAIT_MAX, archived).await);
    }

    /// Whether a restore keeps the history from giving way. A job does so while it runs, and for a while from its start on: for the
    /// person who reads a dry run or a refusal, and for taking back a restore in place.
    pub(crate) fn is_pinned(&self) -> anyhow::Result<bool> {
        let (now_ms, jobs) = (self.values.now_ms(), self.values.local().jobs()?);
        if jobs.iter().any(|job| !job.has_ended()) {
            self.job_seen_ms.store(now_ms, Ordering::Relaxed);
        }
        let seen_until_ms = self.job_seen_ms.load(Ordering::Relaxed) + RESULT_PIN_MS;
        Ok(jobs.iter().any(|job| {
            let pin_ms = match (&job.stage, job.order.kind) {
                (Stage::Done, Kind::InPlace) => UNDO_PIN_MS,
                (Stage::Done, Kind::Copy | Kind::Missing) => RESULT_PIN_MS,
                _ => PIN_MS,
            };
            now_ms < seen_until_ms.max(job.began.time_ms + pin_ms)
        }))
    }

    /// What any member would keep.
    pub(crate) fn retention(&self) -> anyhow::Result<Retention> {
        let declared = self.peers.declarations()?.retention().context("no node makes backups")?;
        if self.settings.destination.share().is_none() {
            return Ok(declared);
        }
        let bytes_max = if self.is_pinned()? { None } else { Some(self.volume.balance().history_max() / 16 * 15) };
        Ok(Retention { bytes_max, ..declared })
    }

    /// Whether it is known what each member would keep.
    pub(crate) fn may_delete(&self) -> anyhow::Result<bool> {
        Ok(!self.peers.is_any_undeclared()?)
    }

    /// Those whom all members let open the files.
    pub(crate) fn recipients(&self) -> anyhow::Result<Recipients> {
        Recipients::parse(&self.peers.declarations()?.recipients()).map_err(|error| anyhow!("{error}"))
    }

    pub(crate) fn env(&self) -> &dyn Env {
        &*self.backups.env
    }

    pub(crate) fn timer(&self) -> Timer {
        self.values.scheduler().timer(POLL_INTERVAL)
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.values.status().is_leader
    }

    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + GROUP_WAIT_MAX
    }

    pub(crate) fn source(&self) -> Remote {
        Remote::new(self.settings.destination.clone(), self.backups.env.clone(), Handle::current())
    }

    pub(crate) fn identities(&self) -> anyhow::Result<Identities> {
        let read = self.settings.identity_file.as_deref().map(read_identities).transpose();
        Ok(read.context("`backup_identity_file`")?.unwrap_or_default())
    }

    /// Commits a command. The inner error is the state machine's refusal.
    pub(crate) async fn submit(&self, command: Command) -> Result<Result<Done, Rejection>, consensus::Error> {
        Ok(match self.values.submit(command, self.deadline()).await? {
            Outcome::Done(done) => Ok(done),
            Outcome::Refused(rejection) => Err(rejection),
            Outcome::Writes(_) => Err(Rejection::WrongGroup),
        })
    }

    pub(crate) async fn note(&self, step: Step) -> Result<Result<Done, Rejection>, consensus::Error> {
        self.submit(Command::History(step.into())).await
    }
}

/// Reads a file of `age-keygen`.
///
/// # Errors
/// When it cannot be read, or holds anything else.
pub fn read_identities(path: &Path) -> anyhow::Result<Identities> {
    let text = text::file::read(path).map_err(|error| anyhow!("{} {error}", path.display()))?;
    Identities::parse(&text).map_err(|error| anyhow!("{}: {error}", path.display()))
}
