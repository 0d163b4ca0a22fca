//! The two files that distinguish a data directory from its copies: its own start history, and the peer processes that
//! it has accepted.
//!
//! Both files are small and replaced atomically. A damaged file is treated as missing. Without its start history, the
//! peers refuse the directory as a copy.

use std::path::Path;

use anyhow::Context;
use host::files::write_durably;
use peer::{fence::Accepted, starts::Starts};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub(super) const STARTS: &str = "starts.json";
pub(super) const PEERS: &str = "peers.json";

#[derive(Serialize, Deserialize)]
struct Checked<T> {
    content: T,
    /// CRC-32C of the content's JSON.
    checksum: u32,
}

/// Durably records one more start. If the disk is full, the process runs with the unchanged history.
pub(super) fn begin(dir: &Path, tag: u64) -> anyhow::Result<Starts> {
    let before: Starts = read(dir, STARTS);
    let now = before.and(tag);
    match write(dir, STARTS, &now) {
        Ok(()) => Ok(now),
        Err(error) if error.downcast_ref().is_some_and(storage::fs::is_full) => {
            tracing::warn!("no room to note this start of the data directory");
            Ok(before)
        }
        Err(error) => Err(error),
    }
}

/// The processes that this node has accepted.
pub(super) fn accepted(dir: &Path) -> Accepted {
    read(dir, PEERS)
}

/// Saves the processes that this node has accepted.
pub(crate) fn write_accepted(dir: &Path, accepted: &Accepted) -> anyhow::Result<()> {
    write(dir, PEERS, accepted)
}

fn write<T: Serialize>(dir: &Path, name: &str, content: &T) -> anyhow::Result<()> {
    let checksum = crc32c::crc32c(&serde_json::to_vec(content).context("encoding it")?);
    let json = serde_json::to_vec_pretty(&Checked { content, checksum }).context("encoding it")?;
    write_durably(dir, name, &json)
}

fn read<T: Serialize + DeserializeOwned + Default>(dir: &Path, name: &str) -> T {
    let file = dir.join(name);
    let Ok(json) = std::fs::read(&file) else { return T::default() };
    let checked: Option<Checked<T>> = serde_json::from_slice(&json).ok();
    let is_whole = |checked: &Checked<T>| {
        serde_json::to_vec(&checked.content).is_ok_and(|json| crc32c::crc32c(&json) == checked.checksum)
    };
    match checked.filter(is_whole) {
        Some(checked) => checked.content,
        None => {
            tracing::warn!(file = %file.display(), "the file is damaged: it counts as missing");
            T::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_start_is_noted() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(begin(dir.path(), 7).unwrap(), Starts { count: 1, tags: vec![7] });
        assert_eq!(begin(dir.path(), 8).unwrap(), Starts { count: 2, tags: vec![8, 7] });
    }

    #[test]
    fn a_damaged_file_counts_as_none() {
        let dir = tempfile::tempdir().unwrap();
        begin(dir.path(), 7).unwrap();
        let json = std::fs::read_to_string(dir.path().join(STARTS)).unwrap();
        for damaged in [json.replace('7', "8"), json[..json.len() / 2].to_owned(), String::new()] {
            std::fs::write(dir.path().join(STARTS), damaged).unwrap();
            assert_eq!(begin(dir.path(), 9).unwrap().count, 1);
        }
    }
}
