//! The data directory: its identity, its format version, and the lock that keeps other processes out.
//!
//! ```text
//! DIR/lock         held by the running process
//! DIR/node.json    format version, cluster id, node id, a checksum of them
//! DIR/bootstrap    exists until the first start has founded the cluster
//! DIR/joining      on a joining node: exists until the first start has created the log
//! DIR/starts.json  the start history, which distinguishes the directory from its copies
//! DIR/peers.json   the process of each other node that this one has accepted
//! DIR/time         the group time by which keys expire, with readings of the local clocks
//! DIR/ballast      disk space that is kept for deletes, in case another program fills the volume
//! DIR/log/         the log of the `values` group
//! DIR/store/       its checkpoints
//! ```
//!
//! The `peer` crate also caches the peers' resolved addresses here, in `peer_addresses.json`.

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
use peer::{Plaintext, fence::Accepted, starts::Starts};
use state::ids::NodeId;
use uuid::Uuid;

use self::{
    damage::REBUILD,
    format::Format,
    identity::{BASE_FORMAT, FORMAT, IDENTITY, Identity, sync_identity},
};

const BOOTSTRAP: &str = "bootstrap";
const JOINING: &str = "joining";
pub(super) const TIME: &str = "time";
const LOG: &str = "log";
pub(super) const STORE: &str = "store";
/// The disk space that the ballast gives up for the small files of a start.
pub(crate) const SMALL_FILES_BYTES: u64 = 512 << 10;
/// The entries that `insid init`, `restore` and `recover` write into a data directory.
pub const WRITTEN_OFFLINE: [&str; 6] = [LOG, STORE, TIME, LOCK, BOOTSTRAP, IDENTITY];

/// The role of a new data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The first node of a new cluster.
    Founder,
    /// A node that joins a cluster which another node founds.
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

    /// The id of the cluster that the data directory at `path` belongs to, or `None` if `path` is not a data directory.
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

    /// Whether `path` holds a data directory from `insid restore` or `insid recover` on which no node has started yet.
    pub fn is_freshly_restored(path: &Path) -> bool {
        // The first release has no start history at all.
        Self::exists(path)
            && path.join(STORE).exists()
            && !path.join(starts::STARTS).exists()
            && Self::of_older_release(path).is_none()
    }

    /// Creates a data directory. A founder's directory gets the bootstrap marker, which lets it found the cluster once.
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
        // Write the marker first. An identity without a marker means that the node has already founded or asked to join
        // its cluster.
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

    /// The identity and the peers' known addresses, if `path` holds the directory of a release before 0.7.0.
    pub(crate) fn of_older_release(path: &Path) -> Option<(Identity, Vec<String>)> {
        let identity = Identity::read(path, REBUILD).ok().filter(|identity| identity.format < BASE_FORMAT)?;
        Some((identity, starts::accepted(path).into_values().map(|process| process.address).collect()))
    }

    /// Opens and locks a data directory. One of a release before 0.7.0 gets the format of 0.7.0.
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
        crate::migration::require_space(&path.join(STORE))?;
        if identity.format < BASE_FORMAT {
            identity.format = BASE_FORMAT;
            identity.write(path)?;
        }
        Ok(Self { path: path.to_owned(), identity, _lock: lock })
    }

    /// The ids of the node and its cluster.
    pub(crate) fn identity(&self) -> Identity {
        self.identity
    }

    /// The directory's format, which controls `plaintext` from now on.
    pub(crate) fn format(&self, plaintext: Plaintext) -> Format {
        Format::new(self.path.clone(), self.identity, plaintext)
    }

    /// Whether no node has started on it yet.
    pub(crate) fn is_new(&self) -> bool {
        !self.path.join(starts::STARTS).exists()
    }

    /// Durably adds this start to the directory's start history. Must be called before the process contacts any peer.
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

    /// Whether the next start may found the cluster.
    pub(crate) fn may_found(&self) -> bool {
        self.path.join(BOOTSTRAP).exists()
    }

    /// Whether the node has never asked to join, and so may start with a new log.
    pub(crate) fn may_join(&self) -> bool {
        self.path.join(JOINING).exists()
    }

    /// Durably removes the marker that permits a new log. Called once the log is claimed, and before the node asks to
    /// join. From then on the node may have voted, so it must not restart under the same identity if it loses its
    /// log.
    pub(crate) fn consume_joining(&self) -> anyhow::Result<()> {
        self.consume(JOINING)
    }

    /// Durably removes the bootstrap marker. Called once the founding is durable, and before the node serves anything.
    /// So a directory that loses its log cannot found a second cluster under the same identity.
    pub fn consume_marker(&self) -> anyhow::Result<()> {
        self.consume(BOOTSTRAP)
    }

    fn consume(&self, marker: &str) -> anyhow::Result<()> {
        let marker = self.path.join(marker);
        std::fs::remove_file(&marker).with_context(|| format!("cannot remove {}", marker.display()))?;
        sync_dir(&self.path)
    }
}

#[cfg(test)]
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
        std::fs::write(dir.path().join(IDENTITY), br#"{"format":16,"something":"new"}"#).unwrap();
        let refusal = DataDir::open(dir.path()).unwrap_err().to_string();
        assert!(refusal.contains("has format 16; this program reads formats 2 to 15"), "{refusal}");
    }

    #[test]
    fn a_directory_of_the_format_before_is_taken_over_and_then_refused_by_who_wrote_it() {
        let dir = tempfile::tempdir().unwrap();
        fresh(dir.path()).unwrap();
        let former = Identity { format: 2, cluster_id: Uuid::from_u128(1), node_id: NodeId(2) };
        former.write(dir.path()).unwrap();
        let identity = DataDir::open(dir.path()).unwrap().identity();
        assert_eq!(identity, Identity { format: BASE_FORMAT, ..former });
        let json = std::fs::read(dir.path().join(IDENTITY)).unwrap();
        assert_eq!(serde_json::from_slice::<FormatOnly>(&json).unwrap().format, BASE_FORMAT);
        assert_eq!(DataDir::open(dir.path()).unwrap().identity(), identity);
        for (level, format) in [(10, 14), (state::feature::FEATURE_LEVEL, FORMAT), (10, FORMAT)] {
            let plaintext = Plaintext::default();
            DataDir::open(dir.path()).unwrap().format(plaintext.clone()).raise(level).unwrap();
            assert_eq!(plaintext.is_allowed(), format < 15);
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
