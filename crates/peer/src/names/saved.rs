//! The last good addresses of the peers, in a file of the data directory. A node that restarts while no name resolves
//! uses them.
//!
//! The file is a convenience, not data. If it is missing or damaged it is ignored. If it cannot be written, the next
//! start knows less.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use host::files::write_durably;
use tokio::sync::Mutex;

/// The file's name.
const FILE: &str = "peer_addresses.json";

/// Socket addresses by what they were found for, which is `host:port`.
pub(super) type Addresses = BTreeMap<String, Vec<SocketAddr>>;

/// The file.
#[derive(Debug)]
pub(super) struct Saved {
    data_dir: PathBuf,
    /// Held while it is written.
    writing: Mutex<()>,
}

impl Saved {
    /// The file of a data directory.
    pub(super) fn new(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned(), writing: Mutex::default() }
    }

    /// What an earlier process has left; nothing when it cannot be read.
    pub(super) fn load(&self) -> Addresses {
        let json = std::fs::read(self.data_dir.join(FILE)).unwrap_or_default();
        serde_json::from_slice(&json).unwrap_or_default()
    }

    /// Writes what `now` answers when it is this write's turn.
    pub(super) async fn save(&self, now: impl FnOnce() -> Addresses) {
        let _turn = self.writing.lock().await;
        let json = serde_json::to_vec_pretty(&now()).expect("names and addresses are plain data");
        let data_dir = self.data_dir.clone();
        let written = tokio::task::spawn_blocking(move || write_durably(&data_dir, FILE, &json)).await;
        if let Ok(Err(error)) = written {
            tracing::debug!(?error, "the peers' addresses are not saved");
        }
    }
}
