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

/// The data directory format of this release. Formats 4 and 8 were skipped: one flipped bit would turn those digits into
/// [`HANDOVER_UNDER_WAY`].
pub(crate) const FORMAT: u32 = 15;
/// The format of 0.7.0. A directory keeps it until all nodes are upgraded, so that a node can still be downgraded.
pub(crate) const BASE_FORMAT: u32 = 14;
/// The oldest format that this program reads.
const FORMAT_MIN: u32 = 2;
pub(crate) const IDENTITY: &str = "node.json";
/// The format number in `node.json` while a recovery is in progress. No release opens a directory with this format.
pub(crate) const HANDOVER_UNDER_WAY: u32 = 0;

/// The identity of a node. It is generated when the directory is created, so a wiped directory becomes a different
/// node.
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
    /// CRC-32C of the identity's fields, which would otherwise still parse with a damaged digit. Directories of early
    /// releases have no checksum.
    checksum: Option<u32>,
}

impl Identity {
    pub(crate) fn checksum(&self) -> u32 {
        let fields =
            [&self.format.to_le_bytes()[..], self.cluster_id.as_bytes(), &self.node_id.0.to_le_bytes()].concat();
        crc32c::crc32c(&fields)
    }

    /// Reads the directory's identity. `or_else` is the advice to append if the file is damaged.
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

    /// The owner id that is written into the log: the cluster id, which no tenant ever sees, and the node id.
    pub(crate) fn of_log(self) -> LogIdentity {
        let bytes = [self.cluster_id.as_bytes().as_slice(), &self.node_id.0.to_le_bytes()].concat();
        LogIdentity::new(bytes).expect("24 bytes are not too many")
    }
}

/// The one field that `node.json` has in every format.
#[derive(Deserialize)]
pub(crate) struct FormatOnly {
    pub format: u32,
}

/// Syncs the identity file and its directory. The previous process may have crashed before syncing a change, or the
/// directory may be a copy that was never synced.
pub(crate) fn sync_identity(path: &Path) -> anyhow::Result<()> {
    let file = path.join(IDENTITY);
    let synced = File::open(&file).and_then(|identity| identity.sync_all());
    synced.with_context(|| format!("cannot sync {}", file.display()))?;
    sync_dir(path)
}

/// Generates the id of a restored or recovered cluster. It is a version 8 UUID, while a founded cluster has version 4.
/// So the id shows how the cluster's token must be derived.
pub fn recovered_cluster_id(env: &dyn Env) -> Uuid {
    uuid::Builder::from_custom_bytes(random_bytes(env)).into_uuid()
}

/// Generates the id of a cluster that is restored in place of its founding. Its other nodes were configured before the id
/// existed, so it has the token of a founded cluster. It is a version 7 UUID, by which `insic` knows that it was restored.
pub(crate) fn refounded_cluster_id(env: &dyn Env) -> Uuid {
    uuid::Builder::from_unix_timestamp_millis(env.unix_ms(), &random_bytes(env)).into_uuid()
}

/// Whether the id comes from [`recovered_cluster_id`].
pub fn is_recovered(cluster_id: &Uuid) -> bool {
    cluster_id.get_version() == Some(uuid::Version::Custom)
}

/// Whether the cluster began without data, and not from a restore or a recovery.
pub fn is_founded_empty(cluster_id: &Uuid) -> bool {
    cluster_id.get_version() == Some(uuid::Version::Random)
}

/// The defaults that a cluster keeps from its founding, also through a restore or a recovery.
///
/// They are the last 32 bits of its id, because a node learns the id before anything else, and each backup has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Founding {
    /// Whether database 1 of the root key is durable. Clusters of 0.7.0 and earlier have it in the Cache.
    pub has_durable_root: bool,
}

impl Founding {
    /// A format. The id of any other cluster ends otherwise.
    const DURABLE_ROOT: u32 = 0xd15c_d15c;

    /// The defaults of the cluster with this id.
    pub fn of(cluster_id: Uuid) -> Self {
        Self { has_durable_root: cluster_id.as_u128() as u32 == Self::DURABLE_ROOT }
    }

    /// Marks a new id with these defaults.
    pub fn mark(self, cluster_id: Uuid) -> Uuid {
        let marked = Uuid::from_u128((cluster_id.as_u128() >> 32 << 32) | u128::from(Self::DURABLE_ROOT));
        if self.has_durable_root { marked } else { cluster_id }
    }
}
