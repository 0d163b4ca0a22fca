//! Changes the identity of a data directory, for `insid recover`.
//!
//! `node.json` records the progress and is always replaced atomically. It first names the former node, then both nodes,
//! and finally the new node. While it names both, no node can start on the directory, whatever state the log and the
//! store are in.

use std::path::Path;

use anyhow::Context;
use host::files::{lock, sync_dir, write_durably};
use serde::{Deserialize, Serialize};
use state::ids::NodeId;
use uuid::Uuid;

use super::{
    BOOTSTRAP, DataDir, JOINING,
    identity::{FORMAT, FormatOnly, HANDOVER_UNDER_WAY, IDENTITY, Identity, sync_identity},
    starts::{PEERS, STARTS},
};

/// The files, apart from the log and the store, that describe the former node and its peers.
const NOTES: [&str; 5] = [BOOTSTRAP, JOINING, STARTS, PEERS, "peer_addresses.json"];

/// The advice that is appended to an error about damage. During a recovery there is no cluster left to rebuild the node
/// from.
pub(crate) const ELSEWHERE: &str = "Recover from another node's directory, or from an older copy of this one";

/// A locked data directory whose identity is being changed.
#[derive(Debug)]
pub(crate) struct Handover {
    /// The directory; its identity is the former node's.
    pub(crate) data_dir: DataDir,
    /// The directory's new identity, once the handover has begun.
    pub(crate) successor: Option<Identity>,
}

/// The content of [`IDENTITY`] during a handover.
#[derive(Serialize, Deserialize)]
struct Both {
    format: u32,
    former: Identity,
    successor: Identity,
    /// CRC-32C of the two identities' checksums.
    checksum: u32,
}

impl Both {
    fn new(former: Identity, successor: Identity) -> Self {
        let checksums = [former, successor].map(|identity| identity.checksum().to_le_bytes()).concat();
        Self { format: HANDOVER_UNDER_WAY, former, successor, checksum: crc32c::crc32c(&checksums) }
    }

    /// Returns `None` if the file does not carry the format number of a handover.
    fn read(dir: &Path) -> anyhow::Result<Option<Self>> {
        let file = dir.join(IDENTITY);
        let json = std::fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?;
        if !serde_json::from_slice::<FormatOnly>(&json).is_ok_and(|found| found.format == HANDOVER_UNDER_WAY) {
            return Ok(None);
        }
        let both: Option<Self> = serde_json::from_slice(&json).ok();
        let both = both.filter(|both| both.checksum == Self::new(both.former, both.successor).checksum);
        both.map(Some).with_context(|| format!("{} is damaged. {ELSEWHERE}", file.display()))
    }
}

impl Handover {
    /// Opens and locks the data directory at `path`, which has an identity.
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        let lock = lock(path)?;
        sync_identity(path)?;
        let (identity, successor) = match Both::read(path)? {
            Some(both) => (both.former, Some(both.successor)),
            None => (Identity::read(path, ELSEWHERE)?, None),
        };
        Ok(Self { data_dir: DataDir { path: path.to_owned(), identity, _lock: lock }, successor })
    }

    /// Durably begins the handover. It cannot be undone, only completed.
    pub(crate) fn begin(&mut self, cluster_id: Uuid, node_id: NodeId) -> anyhow::Result<Identity> {
        let successor = Identity { format: FORMAT, cluster_id, node_id };
        let both = Both::new(self.data_dir.identity, successor);
        let json = serde_json::to_vec_pretty(&both).context("encoding the identities")?;
        write_durably(&self.data_dir.path, IDENTITY, &json)?;
        self.successor = Some(successor);
        Ok(successor)
    }

    /// Durably completes the handover. The successor's log and store must already be in place.
    pub(crate) fn end(self, successor: Identity) -> anyhow::Result<()> {
        let path = &self.data_dir.path;
        for note in NOTES.map(|name| path.join(name)) {
            if note.exists() {
                std::fs::remove_file(&note).with_context(|| format!("cannot remove {}", note.display()))?;
            }
        }
        sync_dir(path)?;
        successor.write(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::Role;

    const FORMER: (Uuid, NodeId) = (Uuid::from_u128(1), NodeId(2));
    const SUCCESSOR: (Uuid, NodeId) = (Uuid::from_u128(3), NodeId(4));

    fn ids(identity: Identity) -> (Uuid, NodeId) {
        (identity.cluster_id, identity.node_id)
    }

    fn begun() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        DataDir::create(dir.path(), FORMER.0, FORMER.1, Role::Founder).unwrap();
        Handover::open(dir.path()).unwrap().begin(SUCCESSOR.0, SUCCESSOR.1).unwrap();
        dir
    }

    #[test]
    fn in_between_the_directory_is_no_nodes_and_can_only_be_handed_over() {
        let dir = begun();
        let refusal = DataDir::open(dir.path()).unwrap_err().to_string();
        assert!(refusal.contains("run `insid recover --data-dir"), "{refusal}");
        let handover = Handover::open(dir.path()).unwrap();
        let successor = handover.successor.unwrap();
        assert_eq!((ids(handover.data_dir.identity()), ids(successor)), (FORMER, SUCCESSOR));
        handover.end(successor).unwrap();
        let open = DataDir::open(dir.path()).unwrap();
        assert_eq!(ids(open.identity()), SUCCESSOR);
        assert!(!open.may_found() && !open.may_join());
    }

    #[test]
    fn a_flipped_bit_in_between_is_named_or_harmless() {
        let dir = begun();
        let file = dir.path().join(IDENTITY);
        let good = std::fs::read(&file).unwrap();
        for at in 0..good.len() * 8 {
            let mut damaged = good.clone();
            damaged[at / 8] ^= 1 << (at % 8);
            std::fs::write(&file, damaged).unwrap();
            match Handover::open(dir.path()) {
                Ok(open) => assert_eq!(open.successor.map(ids), Some(SUCCESSOR), "bit {at}"),
                Err(error) => {
                    let said = format!("{error:#}");
                    assert!(said.contains("node.json is damaged") || said.contains("has format"), "bit {at}: {said}");
                }
            }
        }
    }
}
