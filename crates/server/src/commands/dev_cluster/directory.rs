//! The directory of a development cluster, with a directory for each of its nodes.

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use host::files::{create_private_dir, write_durably};
use node::data_dir::restore_target::CONFIG_FILE;

use crate::{commands::addresses::NodeAddresses, config::Config, secret};

/// A development cluster and its locked directory.
pub(super) struct Cluster {
    pub(super) dir: PathBuf,
    pub(super) nodes: Vec<NodeAddresses>,
    pub(super) root_key: String,
    /// The settings for Redis clients, as the banner has them.
    pub(super) for_clients: String,
    /// The settings that the options give every node, whatever its file says.
    pub(super) shared_settings: Vec<(&'static str, String)>,
    pub(super) _lock: File,
}

impl Cluster {
    /// A node's directory; nodes count from 1.
    pub(super) fn node_dir(&self, number: usize) -> PathBuf {
        node_dir(&self.dir, number)
    }

    /// Writes a node's configuration file if it is missing. An existing file is kept, with any manual changes.
    pub(super) fn configure(&self, number: usize) -> anyhow::Result<()> {
        let dir = self.node_dir(number);
        if dir.join(CONFIG_FILE).exists() {
            return Ok(());
        }
        let node = &self.nodes[number - 1];
        let config = Config {
            data_dir: ".".into(),
            public_address: node.public,
            private_address: node.private,
            resp_address: node.resp,
            sentinel_address: node.sentinel,
            peer_address: Some(node.peer),
            join: self.nodes.iter().map(|node| node.peer.to_string()).collect(),
            instance_secret_file: Some(Path::new("..").join(secret::SECRET_FILE)),
            ..Config::default()
        };
        create_private_dir(&dir)?;
        write_durably(&dir, CONFIG_FILE, config.to_file().as_bytes())
    }
}

/// The directory of a node of the cluster in `dir`.
pub(super) fn node_dir(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("node{number}"))
}
