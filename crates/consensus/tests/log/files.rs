//! Test support for inspecting the files of a log on an in-memory disk.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use consensus::{
    log::{
        LocalLog as _,
        disk::{DiskLog, Setup},
    },
    types::Entry,
};
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use storage::fs::{Disk as _, faulty::FaultyDisk};

use crate::logs::{self, session::Session};

/// Opens a log that never becomes idle, so it writes a sync mark only with its next batch.
pub(crate) fn session_log(disk: &FaultyDisk) -> (Session, DiskLog) {
    let session = Session::new(disk);
    let log = DiskLog::open(patient(&session)).unwrap();
    (session, log)
}

pub(crate) fn patient(session: &Session) -> Setup {
    Setup { env: Arc::new(logs::Patient::default()), ..logs::setup(session.clone(), &logs::dir()) }
}

/// Lets a write arrive during another. Both only repeat the committed position.
pub(crate) async fn contend(session: &Session, log: &mut DiskLog) {
    let mut write = async || {
        let committed = log.read_committed().await.unwrap();
        log.save_committed(committed).await.unwrap();
        logs::start_append(log, Vec::new()).await
    };
    let syncs = session.syncs();
    session.hold_syncs();
    drop(write().await.unwrap());
    session.wait_for_held_sync(syncs);
    let second = write().await.unwrap();
    session.release_syncs();
    second.await.unwrap().unwrap();
}

/// Keeps a log on a slow disk busy until its writes overlap.
pub(crate) async fn make_overlap(session: &Session, log: &mut DiskLog) {
    log.allow_overlap();
    while !log.overlaps() {
        contend(session, log).await;
    }
}

pub(crate) async fn entries(log: &mut DiskLog) -> Vec<Entry> {
    log.try_get_log_entries(..).await.unwrap()
}

pub(crate) fn segments(disk: &FaultyDisk) -> Vec<PathBuf> {
    let names = disk.list(&logs::dir()).unwrap();
    names.iter().filter(|name| name.ends_with(".log")).map(|name| logs::dir().join(name)).collect()
}

pub(crate) fn content(disk: &FaultyDisk, path: &Path) -> Vec<u8> {
    let file = disk.open(path).unwrap();
    let mut content = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
    file.read_exact_at(&mut content, 0).unwrap();
    content
}

pub(crate) fn overwrite(disk: &FaultyDisk, path: &Path, offset: usize, bytes: &[u8]) {
    disk.open(path).unwrap().write_all_at(bytes, offset as u64).unwrap();
}

/// The length of a file without its trailing zeros.
pub(crate) fn used(content: &[u8]) -> usize {
    content.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}
