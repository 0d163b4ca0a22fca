//! Restores a backup or an archive into a data directory, which becomes the first node of a new cluster.
//!
//! The identity file is written last, so no node can start on a partial restore. After an error the directory is rolled
//! back.
//!
//! The new cluster always gets a new id, so that it and the original refuse each other's nodes. Its token depends on that id, so
//! that not even an empty node of the original can join it. The exception is a cluster that `insid init` has prepared and that
//! was never founded: it has a secret and a `join` list of its own, and its empty nodes join as they would after the founding.

use std::{io::Read, path::Path, sync::Arc};

use anyhow::{Context, anyhow};
use backup::{
    Backup, Head,
    archive::{Archive, Built, Wanted},
};
use consensus::{
    TimeFile,
    env::{Env, System},
    recover,
};
use host::files::sync_dir;
use state::{
    applied::Totals,
    apply::{KeptRevocations, StateMachine},
    feature::FEATURE_LEVEL,
    history::{Moment, Point},
    ids::{NodeId, ScopeId, Store},
};
use storage::{MemoryEngine, disk::DiskEngine, fs::OsDisk};

use super::{
    data_dir::{
        STORE, TIME,
        identity::{FORMAT, Identity, recovered_cluster_id, refounded_cluster_id},
        restore_target::{ReadDataDir, RestoreTarget},
    },
    recover::{PAGE_CACHE_BYTES, member, open_log},
};
use crate::data_dir::identity::Founding;

/// Where the state comes from.
pub enum Origin<'a> {
    /// One backup.
    Backup(Box<dyn Read + 'a>),
    /// An archive, at an earlier moment or else at its end. The function gives the wall clock minus the group's time at a state.
    Archive(Box<Archive<'a>>, Option<Earlier<'a>>, &'a dyn Fn(Point) -> i64),
}

/// A moment before the archive's end. What was revoked after it stays revoked.
pub struct Earlier<'a> {
    /// The moment.
    pub at: Moment,
    /// The same archive, from which its last state is built.
    pub rest: Box<Archive<'a>>,
    /// Whether to go on if a gap hides the last state.
    pub accepts_gap: bool,
}

/// The archive's last state cannot be built, so its revocations are not known.
#[derive(Debug)]
pub struct Gap(pub backup::archive::Error);

impl std::fmt::Display for Gap {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "the archive does not show which API keys were revoked later: {}", self.0)
    }
}

impl std::error::Error for Gap {}

/// The result of a restore.
pub struct Restored {
    /// The backup's header.
    pub head: Head,
    /// The state.
    pub point: Point,
    /// The numbers of keys, bytes and API keys.
    pub totals: Totals,
    /// The ids of the new node and its new cluster.
    pub identity: Identity,
    /// The failures of the archive's files that were not needed.
    pub passed: Vec<backup::archive::Error>,
    /// What was revoked after the chosen moment.
    pub kept: KeptRevocations,
}

/// Restores the backup into the directory at `path`.
///
/// # Errors
/// When the backup is damaged, the directory is in use or holds other data, or the disk fails or is full.
pub async fn restore(source: Origin<'_>, path: &Path, read_data_dir: ReadDataDir) -> anyhow::Result<Restored> {
    let target = RestoreTarget::claim(path, read_data_dir)?;
    let restored = fill(source, path, target.is_of_first_node()).await;
    let restored = restored.and_then(|restored| target.complete(restored.identity).map(|()| restored));
    if let Err(error) = &restored {
        target
            .roll_back()
            .with_context(|| format!("{error:#}; and the restore has left files in {}", path.display()))?;
    }
    restored
}

async fn fill(source: Origin<'_>, path: &Path, is_of_first_node: bool) -> anyhow::Result<Restored> {
    let env: Arc<dyn Env> = Arc::new(System::new());
    let cluster_id = if is_of_first_node { refounded_cluster_id(&*env) } else { recovered_cluster_id(&*env) };

    let store = path.join(STORE);
    let (mut machine, head, passed, kept) = match source {
        Origin::Backup(file) => {
            let mut machine = open(&store)?;
            let head = install(&mut machine, file)?;
            (machine, head, Vec::new(), KeptRevocations::default())
        }
        Origin::Archive(archive, earlier, offset_ms) => {
            let (revision_max, at) = (archive.revision_max()?, earlier.as_ref().map(|it| it.at));
            // The last state comes first and is removed again, so that the disk never holds both.
            let last = earlier
                .map(|it| Ok::<_, anyhow::Error>((last_credentials(*it.rest, &store)?, it.accepts_gap)))
                .transpose()?;
            let mut machine = open(&store)?;
            let Built { head, passed } = archive.build(&mut machine, &Wanted { at, only: None, watch: &|_| Ok(()) })?;
            let kept = match last {
                Some(((_, Some(gap)), accepts_gap)) if !accepts_gap || gap.0.may_pass() => return Err(gap.into()),
                Some(((last, _), _)) if last.applied().point().index > machine.applied().point().index => {
                    machine.keep_revocations(&last.reader())?
                }
                _ => KeptRevocations::default(),
            };
            machine.skip_revisions(revision_max)?;
            let unix_offset_ms = offset_ms(machine.applied().point());
            (machine, Head { unix_offset_ms, ..head }, passed, kept)
        }
    };
    let cluster_id = head.cluster_id.parse().map(Founding::of).unwrap_or_default().mark(cluster_id);
    let identity = Identity { format: FORMAT, cluster_id, node_id: NodeId(env.random_u64()) };
    let (point, level) = (machine.applied().point(), machine.applied().feature_level);
    anyhow::ensure!(level <= FEATURE_LEVEL, "restore this backup with InsiDB {} or later", head.version);
    let position = machine.applied().position.context("the backup is that of a node without data")?;
    recover::hand_over(&mut machine, member(identity)).map_err(|error| anyhow!(error))?;
    let totals = machine.applied().totals;
    let time = TimeFile::new(Arc::new(OsDisk), path.join(TIME));
    time.create(machine.applied().time_unix_ms, head.unix_offset_ms).context("saving the backup's time")?;
    let mut log = open_log(&path.join("log"), identity, &env)?;
    recover::begin_log(&mut log, member(identity), position).await.context("beginning the log")?;
    log.close().context("closing the log")?;
    sync_dir(path)?;
    Ok(Restored { head, point, totals, identity, passed, kept })
}

fn open(store: &Path) -> anyhow::Result<StateMachine<DiskEngine>> {
    let engine = DiskEngine::open(Arc::new(OsDisk), store, storage::disk::Options { cache_bytes: PAGE_CACHE_BYTES })?;
    // The first start may hold the feature level.
    engine.keep_format_14(true);
    Ok(StateMachine::open(Arc::new(engine), Store::Values)?)
}

/// Builds the archive's last state in `scratch`, and returns it without any tenant's data. After a gap, it is the last state before that.
fn last_credentials(archive: Archive<'_>, scratch: &Path) -> anyhow::Result<(StateMachine<MemoryEngine>, Option<Gap>)> {
    let (mut whole, mut last) = (open(scratch)?, StateMachine::open(Arc::new(MemoryEngine::new()), Store::Values)?);
    let gap = match archive.build(&mut whole, &Wanted { at: None, only: None, watch: &|_| Ok(()) }) {
        Err(error @ backup::archive::Error::State(_)) => return Err(error.into()),
        built => built.err().map(Gap),
    };
    if whole.applied().position.is_some() {
        let nobody = ScopeId(uuid::Uuid::max());
        last.install_only(nobody, whole.reader().export().map(|frame| frame.map_err(std::io::Error::other)))?;
    }
    drop(whole);
    std::fs::remove_dir_all(scratch)?;
    Ok((last, gap))
}

fn install(machine: &mut StateMachine<DiskEngine>, file: impl Read) -> anyhow::Result<Head> {
    let Backup { head, mut pieces } = Backup::open(file).context("the backup cannot be used")?;
    match machine.install(&mut pieces) {
        Ok(()) => Ok(head),
        Err(state::snapshot::Error::Storage(error)) => Err(error.into()),
        Err(error) => Err(pieces.damaged(&error)).context("the backup cannot be used"),
    }
}

#[cfg(test)]
mod tests {
    use state::{
        apply::Payload,
        command::{Batch, Command, RaiseLevel},
        ids::Position,
    };

    use super::*;

    #[tokio::test]
    async fn a_backup_of_a_higher_feature_level_is_refused() {
        let mut machine = StateMachine::open(Arc::new(MemoryEngine::new()), Store::Values).unwrap();
        let (level, membership) = (FEATURE_LEVEL + 1, Position { term: 1, index: 1 });
        let raise = Batch { time_unix_ms: 1, commands: vec![Command::RaiseLevel(RaiseLevel { level, membership })] };
        let mut applying = machine.begin();
        applying.apply(membership, Payload::Membership(&[])).unwrap();
        applying.apply(Position { term: 1, index: 2 }, Payload::Batch(&raise)).unwrap();
        applying.commit().unwrap();
        let head = serde_json::from_str(r#"{"created":"","cluster_id":"","version":"7.0.0"}"#).unwrap();
        let state = machine.reader();
        let file = Vec::from_iter(backup::Writer::new(&head, state.export()).unwrap().flat_map(Result::unwrap));
        let dir = tempfile::tempdir().unwrap();
        let error = fill(Origin::Backup(Box::new(&file[..])), dir.path(), false).await.err().unwrap();
        assert_eq!(error.to_string(), "restore this backup with InsiDB 7.0.0 or later");
    }
}
