//! The data directory: which node it belongs to, in which format, and that only one process uses it.
//!
//! ```text
//! DIR/lock         held by the running process
//! DIR/node.json    format version, cluster id, node id, a checksum of them
//! DIR/bootstrap    exists until the first start has founded the cluster
//! DIR/joining      of a node that founds nothing: exists until its first start, which asks to be taken in
//! DIR/starts.json  how often the directory was started, and as what: tells it from its copies
//! DIR/peers.json   the process of each other node that this one has accepted
//! DIR/time         the time by which keys expire, beside the readings of this machine's clocks
//! DIR/log/         the log of the `values` group
//! DIR/store/       its checkpoints
//! ```

pub(crate) mod damage;
pub(crate) mod format;
pub(crate) mod handover;
pub mod identity;
pub mod restore_target;
pub(crate) mod starts;

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};
use host::files::{LOCK, create_private_dir, lock, sync_dir, write_durably};
use peer::{fence::Accepted, starts::Starts};
use state::ids::NodeId;
use uuid::Uuid;

use self::{
    damage::REBUILD,
    format::Format,
    identity::{FORMAT, FORMAT_DURING_UPGRADE, IDENTITY, Identity, sync_identity},
};

const BOOTSTRAP: &str = "bootstrap";
const JOINING: &str = "joining";
pub(super) const TIME: &str = "time";
const LOG: &str = "log";
const STORE: &str = "store";
/// The entries that `insid init`, `restore` and `recover` write into a data directory.
pub const WRITTEN_OFFLINE: [&str; 6] = [LOG, STORE, TIME, LOCK, BOOTSTRAP, IDENTITY];

/// What a new data directory is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The first node of a new cluster.
    Founder,
    /// A further node of a cluster that exists, or will.
    Joiner,
}

/// An open data directory, locked against other processes until it is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    identity: Identity,
    _lock: File,
}

impl DataDir {
    /// Whether `path` holds a node's data directory.
    pub fn exists(path: &Path) -> bool {
        path.join(IDENTITY).exists()
    }

    /// The cluster that the data directory at `path` belongs to; none when there is no such directory.
    pub fn cluster_id(path: &Path) -> anyhow::Result<Option<Uuid>> {
        if !Self::exists(path) {
            return Ok(None);
        }
        Identity::read(path, REBUILD).map(|identity| Some(identity.cluster_id))
    }

    /// Whether `path` holds a data directory that may still found its cluster.
    pub fn is_unfounded(path: &Path) -> bool {
        Self::exists(path) && path.join(BOOTSTRAP).exists()
    }

    /// Whether `path` holds a data directory that `insid restore` or `insid recover` has made, and that no node has run in.
    pub fn is_freshly_restored(path: &Path) -> bool {
        Self::exists(path) && path.join(STORE).exists() && !path.join(starts::STARTS).exists()
    }

    /// Makes a data directory. That of the first node of a new cluster gets the marker that lets its first start found
    /// the cluster, once.
    pub fn create(path: &Path, cluster_id: Uuid, node_id: NodeId, role: Role) -> anyhow::Result<()> {
        ensure!(!Self::exists(path), "{} is a data directory already; nothing was changed", path.display());
        create_private_dir(path)?;
        let _lock = lock(path)?;
        let leftovers = [LOG, STORE].map(|name| path.join(name));
        if let Some(leftover) = leftovers.iter().find(|leftover| leftover.exists()) {
            bail!(
                "{} exists, but {IDENTITY} beside it does not: a part of a data directory is missing. Restore it, or \
                 start with an empty directory",
                leftover.display()
            );
        }
        // The marker first, since a directory that has an identity and no marker has founded its cluster, or asked to
        // be taken in.
        match role {
            Role::Founder => {
                write_durably(path, BOOTSTRAP, b"the first start founds the cluster and removes this file\n")?;
            }
            Role::Joiner => {
                write_durably(path, JOINING, b"the first start asks to be taken in and removes this file\n")?;
            }
        }
        Identity { format: FORMAT, cluster_id, node_id }.write(path)
    }

    /// Opens and locks a data directory.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        ensure!(
            Self::exists(path),
            "{} is no data directory (it has no {IDENTITY}); make one with `insid init --data-dir {}`",
            path.display(),
            path.display()
        );
        let lock = lock(path)?;
        sync_identity(path)?;
        let mut identity = Identity::read(path, REBUILD)?;
        if identity.format < FORMAT_DURING_UPGRADE {
            identity.format = FORMAT_DURING_UPGRADE;
            identity.write(path)?;
        }
        Ok(Self { path: path.to_owned(), identity, _lock: lock })
    }

    /// The ids of the node and its cluster.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    pub(crate) fn format(&self) -> Format {
        Format { dir: self.path.clone(), identity: self.identity.into() }
    }

    /// Notes a start under this tag, durably: before the process says anything to a peer.
    pub(crate) fn begin_start(&self, tag: u64) -> anyhow::Result<Starts> {
        starts::begin(&self.path, tag)
    }

    /// The processes of other nodes that this node has accepted.
    pub(crate) fn accepted(&self) -> Accepted {
        starts::accepted(&self.path)
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.path.join(LOG)
    }

    pub(crate) fn time(&self) -> PathBuf {
        self.path.join(TIME)
    }

    pub(crate) fn store(&self) -> PathBuf {
        self.path.join(STORE)
    }

    /// Where snapshots on their way in are kept.
    pub(crate) fn spool(&self) -> PathBuf {
        self.store()
    }

    /// Whether the next start may found the cluster.
    pub(crate) fn may_found(&self) -> bool {
        self.path.join(BOOTSTRAP).exists()
    }

    /// Whether the node has never asked to be taken in, so that it may begin with an empty log.
    pub(crate) fn may_join(&self) -> bool {
        self.path.join(JOINING).exists()
    }

    /// Ends the permission to begin with an empty log, durably. Called before the node asks to be taken in. From then
    /// on it may have voted, and a directory that lost its log must not come back under the same identity.
    pub(crate) fn consume_joining(&self) -> anyhow::Result<()> {
        self.consume(JOINING)
    }

    /// Ends the permission to found the cluster, durably. Called when the founding is durable, and before anything is
    /// served. So a directory that lost its log can never found a second cluster under the same identity.
    pub(crate) fn consume_marker(&self) -> anyhow::Result<()> {
        self.consume(BOOTSTRAP)
    }

    fn consume(&self, marker: &str) -> anyhow::Result<()> {
        let marker = self.path.join(marker);
        std::fs::remove_file(&marker).with_context(|| format!("cannot remove {}", marker.display()))?;
        sync_dir(&self.path)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::{identity::FormatOnly, *};

    fn fresh(dir: &Path) -> anyhow::Result<()> {
        DataDir::create(dir, Uuid::from_u128(1), NodeId(2), Role::Founder)
    }

    #[test]
    fn a_made_directory_opens_as_what_it_was_made() {
        let dir = tempfile::tempdir().unwrap();
        fresh(dir.path()).unwrap();
        let open = DataDir::open(dir.path()).unwrap();
        assert_eq!(open.identity(), Identity { format: FORMAT, cluster_id: Uuid::from_u128(1), node_id: NodeId(2) });
        assert!(open.may_found());
        open.consume_marker().unwrap();
        assert!(!open.may_found());
    }

    #[test]
    fn a_node_that_joins_may_begin_with_an_empty_log_once() {
        let dir = tempfile::tempdir().unwrap();
        DataDir::create(dir.path(), Uuid::from_u128(1), NodeId(2), Role::Joiner).unwrap();
        let open = DataDir::open(dir.path()).unwrap();
        assert!(open.may_join() && !open.may_found());
        open.consume_joining().unwrap();
        assert!(!open.may_join());
    }

    #[test]
    fn a_second_process_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        fresh(dir.path()).unwrap();
        let _open = DataDir::open(dir.path()).unwrap();
        let refusal = DataDir::open(dir.path()).unwrap_err().to_string();
        assert!(refusal.contains("in use by another insid process"), "{refusal}");
    }

    #[test]
    fn a_later_format_is_refused_with_both_numbers() {
        let dir = tempfile::tempdir().unwrap();
        fresh(dir.path()).unwrap();
        std::fs::write(dir.path().join(IDENTITY), br#"{"format":11,"something":"new"}"#).unwrap();
        let refusal = DataDir::open(dir.path()).unwrap_err().to_string();
        assert!(refusal.contains("has format 11; this program reads formats 2 to 10"), "{refusal}");
    }

    #[test]
    fn a_directory_of_the_format_before_is_taken_over_and_then_refused_by_who_wrote_it() {
        let dir = tempfile::tempdir().unwrap();
        fresh(dir.path()).unwrap();
        let former = Identity { format: 2, cluster_id: Uuid::from_u128(1), node_id: NodeId(2) };
        former.write(dir.path()).unwrap();
        let identity = DataDir::open(dir.path()).unwrap().identity();
        assert_eq!(identity, Identity { format: FORMAT_DURING_UPGRADE, ..former });
        let json = std::fs::read(dir.path().join(IDENTITY)).unwrap();
        assert_eq!(serde_json::from_slice::<FormatOnly>(&json).unwrap().format, FORMAT_DURING_UPGRADE);
        assert_eq!(DataDir::open(dir.path()).unwrap().identity(), identity);
        for (level, format) in [(5, 9), (state::applied::FEATURE_LEVEL, FORMAT), (5, FORMAT)] {
            DataDir::open(dir.path()).unwrap().format().raise(level).unwrap();
            assert_eq!(DataDir::open(dir.path()).unwrap().identity(), Identity { format, ..former });
        }
    }

    #[test]
    fn what_is_no_data_directory_is_refused_with_what_to_do() {
        let dir = tempfile::tempdir().unwrap();
        let refusal = DataDir::open(dir.path()).unwrap_err().to_string();
        assert!(refusal.contains("insid init --data-dir"), "{refusal}");
    }

    #[test]
    fn a_directory_that_lost_its_identity_is_not_made_anew() {
        let dir = tempfile::tempdir().unwrap();
        fresh(dir.path()).unwrap();
        std::fs::create_dir(dir.path().join("log")).unwrap();
        std::fs::remove_file(dir.path().join(IDENTITY)).unwrap();
        let refusal = fresh(dir.path()).unwrap_err().to_string();
        assert!(refusal.contains("a part of a data directory is missing"), "{refusal}");
        assert!(fresh(dir.path()).is_err(), "still refused");
    }

    #[test]
    fn a_flipped_bit_in_the_identity_is_named_or_harmless() {
        let dir = tempfile::tempdir().unwrap();
        fresh(dir.path()).unwrap();
        let expected = DataDir::open(dir.path()).unwrap().identity();
        let file = dir.path().join(IDENTITY);
        let good = std::fs::read(&file).unwrap();
        for at in 0..good.len() * 8 {
            let mut damaged = good.clone();
            damaged[at / 8] ^= 1 << (at % 8);
            std::fs::write(&file, damaged).unwrap();
            match DataDir::open(dir.path()) {
                Ok(open) => assert_eq!(open.identity(), expected, "bit {at}"),
                Err(error) => {
                    let said = format!("{error:#}");
                    assert!(said.contains("node.json is damaged") || said.contains("has format"), "bit {at}: {said}");
                }
            }
        }
    }

    #[test]
    fn an_identity_without_a_checksum_is_taken() {
        let dir = tempfile::tempdir().unwrap();
        fresh(dir.path()).unwrap();
        let file = dir.path().join(IDENTITY);
        let mut json: serde_json::Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        json.as_object_mut().unwrap().remove("checksum").unwrap();
        std::fs::write(&file, json.to_string()).unwrap();
        assert_eq!(DataDir::open(dir.path()).unwrap().identity().node_id, NodeId(2));
    }

    #[test]
    fn a_damaged_identity_is_named() {
        let dir = tempfile::tempdir().unwrap();
        fresh(dir.path()).unwrap();
        std::fs::write(dir.path().join(IDENTITY), b"{").unwrap();
        let refusal = DataDir::open(dir.path()).unwrap_err().to_string();
        assert!(refusal.contains("node.json is damaged"), "{refusal}");
    }
}
