//! Which node a data directory belongs to: `node.json`.

use std::{fs::File, path::Path};

use anyhow::{Context, ensure};
use consensus::{
    env::{Env, random_bytes},
    log::disk::Identity as LogIdentity,
};
use host::files::{sync_dir, write_durably};
use serde::{Deserialize, Serialize};
use state::ids::NodeId;
use uuid::Uuid;

/// The format of this release. Since 5 the store consists of sorted runs, since 6 keys may expire, since 7 answers to
/// requests are kept, since 9 API keys have rights, and since 10 the log may hold the commands of feature level 6. There
/// are no formats 4 and 8: one flipped bit would turn those digits into [`HANDOVER_UNDER_WAY`].
pub(crate) const FORMAT: u32 = 10;
/// The format of feature level 5.
pub(crate) const FORMAT_WITH_RIGHTS: u32 = 9;
/// The format that opening raises an older directory to. The directory keeps it until all nodes run this release, so that a
/// node can go back to the release before.
pub(crate) const FORMAT_DURING_UPGRADE: u32 = 7;
/// The oldest format that this program reads.
const FORMAT_MIN: u32 = 2;
pub(crate) const IDENTITY: &str = "node.json";
/// Stands in place of a format while the directory is handed from one node to another. No program has ever written or
/// read this format.
pub(crate) const HANDOVER_UNDER_WAY: u32 = 0;

/// Which node it is. Drawn when the directory is made, so a wiped or rebuilt directory is another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The version of the data directory's format.
    pub format: u32,
    /// The cluster that the directory belongs to.
    pub cluster_id: Uuid,
    /// The node's id, and its member id in the `values` group.
    pub node_id: NodeId,
}

/// [`IDENTITY`]'s content.
#[derive(Serialize, Deserialize)]
struct Stored {
    #[serde(flatten)]
    identity: Identity,
    /// CRC-32C of the identity's fields. With one digit damaged they would still look like a valid identity.
    /// Directories that earlier versions made have no checksum.
    checksum: Option<u32>,
}

impl Identity {
    pub(crate) fn checksum(&self) -> u32 {
        let fields =
            [&self.format.to_le_bytes()[..], self.cluster_id.as_bytes(), &self.node_id.0.to_le_bytes()].concat();
        crc32c::crc32c(&fields)
    }

    /// Reads the identity of the directory. `or_else` tells what to do if it is damaged and has no copy.
    pub(crate) fn read(dir: &Path, or_else: &str) -> anyhow::Result<Self> {
        let file = dir.join(IDENTITY);
        let json = std::fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?;
        let damaged = || format!("{} is damaged: restore it from a backup. {or_else}", file.display());
        let format = serde_json::from_slice::<FormatOnly>(&json).with_context(damaged)?.format;
        ensure!(
            format != HANDOVER_UNDER_WAY,
            "the recovery of {0} has begun and is not finished: run `insid recover --data-dir {0}` again",
            dir.display()
        );
        ensure!(
            (FORMAT_MIN..=FORMAT).contains(&format),
            "{} has format {format}; this program reads formats {FORMAT_MIN} to {FORMAT}. Use the program that wrote it",
            dir.display()
        );
        let Stored { identity, checksum } = serde_json::from_slice(&json).with_context(damaged)?;
        ensure!(checksum.is_none_or(|checksum| checksum == identity.checksum()), damaged());
        Ok(identity)
    }

    pub(crate) fn write(self, dir: &Path) -> anyhow::Result<()> {
        let stored = Stored { identity: self, checksum: Some(self.checksum()) };
        let json = serde_json::to_vec_pretty(&stored).context("encoding the identity")?;
        write_durably(dir, IDENTITY, &json)
    }

    /// How the log names its owner: by the cluster's id, which no tenant ever sees, and the node's.
    pub(crate) fn of_log(self) -> LogIdentity {
        let bytes = [self.cluster_id.as_bytes().as_slice(), &self.node_id.0.to_le_bytes()].concat();
        LogIdentity::new(bytes).expect("24 bytes are not too many")
    }
}

/// What every format's identity begins with.
#[derive(Deserialize)]
pub(crate) struct FormatOnly {
    pub format: u32,
}

/// Makes the identity durable as it is found. The process before may have ended in the middle of a change, or the
/// directory may be a copy that was never synced.
pub(crate) fn sync_identity(path: &Path) -> anyhow::Result<()> {
    let file = path.join(IDENTITY);
    let synced = File::open(&file).and_then(|identity| identity.sync_all());
    synced.with_context(|| format!("cannot sync {}", file.display()))?;
    sync_dir(path)
}

/// An id for a cluster that is made from the data of another. It is a UUID of version 8, where a founded cluster has
/// one of version 4. So the id tells which kind of token the cluster has.
pub fn recovered_cluster_id(env: &dyn Env) -> Uuid {
    uuid::Builder::from_custom_bytes(random_bytes(env)).into_uuid()
}

/// Whether the id comes from [`recovered_cluster_id`].
pub fn is_recovered(cluster_id: &Uuid) -> bool {
    cluster_id.get_version() == Some(uuid::Version::Custom)
}
