//! Tests how segments are created, kept as spares and reused.

use std::sync::Arc;

use consensus::log::{
    LocalLog as _,
    disk::{DiskLog, Setup},
};
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use storage::fs::{Disk as _, UNSYNCED_BYTES_MAX, faulty::FaultyDisk};

use crate::{
    files::{content, entries, overwrite, segments, session_log, used},
    logs::{self, eventually},
};

#[test]
fn purged_segments_are_used_again_and_bring_nothing_back() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let (session, mut log) = session_log(&disk);
        log.save_vote(&logs::vote(3)).await.unwrap();
        let mut kept = Vec::new();
        for index in 0..410 {
            let entry = logs::entry(3, index, 3000);
            logs::append(&mut log, vec![entry.clone()]).await.unwrap();
            if index % 20 == 19 {
                log.purge(entry.log_id).await.unwrap();
                kept.clear();
            } else {
                kept.push(entry);
            }
        }
        // At most four segments remain: the active one, the next one, a spare, and one being retired.
        eventually("old segments are gone", || disk.used_bytes() <= 4 * logs::SEGMENT_BYTES).await;
        session.crash(Some(1));
        let _ = log.close();

        let newest = segments(&disk).pop().unwrap();
        assert!(newest > logs::dir().join("0000000000000010.log"), "{newest:?}");
        let mut log = logs::open(&disk).unwrap();
        assert_eq!(entries(&mut log).await, kept);
        assert_eq!(log.read_vote().await.unwrap(), Some(logs::vote(3)));
        assert_eq!(log.get_log_state().await.unwrap().last_purged_log_id, Some(logs::log_id(3, 399)));
    });
}

/// The log retires segments before it acknowledges a batch, so this count needs no wait. Their files go later.
#[track_caller]
fn assert_keeps_segments(log: &DiskLog, count: usize) {
    let shown = format!("{log:?}");
    assert!(shown.contains(&format!("segments: {count},")), "{shown} should keep {count} segments");
}

/// Damages the last batch, which then looks like a torn one.
fn tear_last_batch(disk: &FaultyDisk) {
    let active = segments(disk).into_iter().rfind(|path| used(&content(disk, path)) > 0).unwrap();
    let end = used(&content(disk, &active));
    overwrite(disk, &active, end - 100, &[0xFF; 100]);
}

#[test]
fn segments_are_kept_until_a_durable_mark_covers_their_purge() {
    for has_earlier_purge in [false, true] {
        logs::runtime().block_on(async {
            let disk = FaultyDisk::new();
            let (session, mut log) = session_log(&disk);
            append_many(&mut log, &mut 0, 11).await;
            if has_earlier_purge {
                // The mark that covers it is in the batch of the later purge.
                log.purge(logs::log_id(1, 0)).await.unwrap();
            }
            append_many(&mut log, &mut 11, 1).await;
            log.purge(logs::log_id(1, 11)).await.unwrap();
            logs::append(&mut log, vec![logs::entry(1, 12, 10)]).await.unwrap();
            assert_keeps_segments(&log, 3);
            session.crash(None);
            let _ = log.close();

            tear_last_batch(&disk);
            let mut log = logs::open(&disk).unwrap();
            assert!(entries(&mut log).await.len() >= 11);
        });
    }
}

#[test]
fn segments_are_kept_for_entries_whose_truncation_is_only_queued() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let (session, mut log) = session_log(&disk);
        append_many(&mut log, &mut 0, 11).await;
        let second = segments(&disk)[1].clone();
        log.purge(logs::log_id(1, 6)).await.unwrap();
        log.save_vote(&logs::vote(1)).await.unwrap();

        // All that the purge has left is truncated, while the mark that covers the purge is being synced.
        session.hold_syncs();
        let synced = logs::start_append(&mut log, vec![logs::entry(1, 11, 10)]).await.unwrap();
        eventually("the sync thread has taken the batch", || !log.stalled_for().is_zero()).await;
        log.truncate_after(Some(logs::log_id(1, 6))).await.unwrap();
        session.release_syncs();
        synced.await.unwrap().unwrap();
        assert_keeps_segments(&log, 2);
        eventually("the purged segment is gone", || segments(&disk)[0] == second).await;
        session.crash(None);
        let _ = log.close();

        let mut log = logs::open(&disk).unwrap();
        let indexes: Vec<_> = entries(&mut log).await.iter().map(|entry| entry.log_id.index).collect();
        assert_eq!(indexes, [7, 8, 9, 10, 11]);
    });
}

#[test]
fn larger_segments_are_in_use_at_the_first_start_that_asks_for_them() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let mut log = logs::open(&disk).unwrap();
        eventually("the next segment is there", || segments(&disk).len() == 2).await;
        logs::append(&mut log, vec![logs::entry(1, 0, 40_000)]).await.unwrap();
        log.close().unwrap();

        let larger = 2 * logs::SEGMENT_BYTES;
        let mut log =
            DiskLog::open(Setup { segment_bytes: larger, ..logs::setup(disk.clone(), &logs::dir()) }).unwrap();
        logs::append(&mut log, vec![logs::entry(1, 1, 70_000)]).await.unwrap();
        log.close().unwrap();
        let mut log = logs::open(&disk).unwrap();
        assert_eq!(entries(&mut log).await, [logs::entry(1, 0, 40_000), logs::entry(1, 1, 70_000)]);
    });
}

/// One large sync of a preallocated segment would delay the syncs of the active segment.
#[test]
fn a_segment_that_is_made_ahead_is_synced_bit_by_bit() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let segment_bytes = 8 * UNSYNCED_BYTES_MAX;
        let setup = Setup { segment_bytes, ..logs::setup(disk.clone(), &logs::dir()) };
        let log = DiskLog::open(setup).unwrap();
        eventually("the next segment is there", || segments(&disk).len() == 2).await;
        log.close().unwrap();
        assert_eq!(disk.unsynced_bytes_most(), UNSYNCED_BYTES_MAX);
    });
}

/// Appends so many entries of 12,000 bytes from `index` on, five to a segment.
async fn append_many(log: &mut DiskLog, index: &mut u64, entries: u64) {
    for _ in 0..entries {
        logs::append(log, vec![logs::entry(1, *index, 12_000)]).await.unwrap();
        *index += 1;
    }
}

/// A file that is used again need not be filled with zeros first.
#[test]
fn a_purge_leaves_as_many_spares_as_it_brought_until_the_space_is_needed() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        // This log never goes idle, so it writes no mark before its next batch.
        let env = Arc::new(logs::Patient::default());
        let mut log = DiskLog::open(Setup { env, ..logs::setup(disk.clone(), &logs::dir()) }).unwrap();
        let spares = || disk.list(&logs::dir()).unwrap().iter().filter(|name| name.ends_with(".spare")).count();
        let mut index = 0;
        // Ten segments for the purge to free, and the active one.
        append_many(&mut log, &mut index, 55).await;
        log.purge(logs::log_id(1, index - 1)).await.unwrap();
        // The next two batches make the purge durable, and cover it with a sync mark.
        append_many(&mut log, &mut index, 2).await;
        eventually("there are spares", || spares() >= 9).await;

        let used_bytes = disk.used_bytes();
        append_many(&mut log, &mut index, 30).await;
        assert_eq!(disk.used_bytes(), used_bytes, "a segment was made while there were spares");
        assert!(spares() <= 5);

        for _ in 0..8 {
            log.purge(logs::log_id(1, index - 1)).await.unwrap();
            append_many(&mut log, &mut index, 7).await;
        }
        eventually("those that a shorter log has no use for are gone", || spares() <= 3).await;

        append_many(&mut log, &mut index, 30).await;
        log.purge(logs::log_id(1, index - 1)).await.unwrap();
        append_many(&mut log, &mut index, 2).await;
        eventually("there are some again", || spares() >= 5).await;
        log.release_spare_space();
        eventually("all were given back", || spares() == 0).await;
        assert!(disk.used_bytes() <= 3 * logs::SEGMENT_BYTES);
    });
}
