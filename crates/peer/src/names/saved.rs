//! The last good addresses of the peers, in a file of the data directory. A node that restarts while no name resolves
//! uses them.
//!
//! The file is only a cache. A missing or damaged file is ignored, and so is a failure to write it.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use host::files::write_durably;
use tokio::sync::Mutex;

/// The file's name.
const FILE: &str = "peer_addresses.json";

/// Socket addresses by `host:port`.
pub(super) type Addresses = BTreeMap<String, Vec<SocketAddr>>;

/// The file of saved addresses.
#[derive(Debug)]
pub(super) struct Saved {
    data_dir: PathBuf,
    /// Serializes writes of the file.
    writing: Mutex<()>,
}

impl Saved {
    /// The file of a data directory.
    pub(super) fn new(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned(), writing: Mutex::default() }
    }

    /// Reads the saved addresses. Returns none if the file cannot be read.
    pub(super) fn load(&self) -> Addresses {
        let json = std::fs::read(self.data_dir.join(FILE)).unwrap_or_default();
        serde_json::from_slice(&json).unwrap_or_default()
    }

    /// Saves the addresses that `now` returns. It is called under the lock, so an older result never replaces a newer
    /// one.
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
