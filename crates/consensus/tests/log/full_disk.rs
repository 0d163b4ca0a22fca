//! Tests of the log on a full disk: it reports the condition early, still accepts vital records, and loses nothing.

use std::time::{Duration, Instant};

use consensus::log::{
    LocalLog as _, READ_BYTES_MAX,
    disk::{self, DiskLog},
};
use openraft::storage::RaftLogStorage as _;
use state::bounds::BATCH_BYTES_MAX;
use storage::fs::faulty::FaultyDisk;

use crate::{
    files::entries,
    logs::{self, eventually},
};

/// The block that the witness takes.
const WITNESS_BYTES: u64 = 4_096;
/// How long anything may take before the test fails.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Opens a log with its second segment preallocated, on a disk that has no space for a third.
async fn with_space_for_two_segments() -> (FaultyDisk, DiskLog) {
    let disk = FaultyDisk::new();
    let log = logs::open(&disk).unwrap();
    let used = 2 * logs::SEGMENT_BYTES + WITNESS_BYTES;
    eventually("the next segment is there", || disk.used_bytes() == used).await;
    disk.set_capacity(Some(used + 10_000));
    (disk, log)
}

#[test]
fn a_full_disk_is_told_ahead_and_loses_nothing() {
    logs::runtime().block_on(async {
        let (disk, mut log) = with_space_for_two_segments().await;
        let mut all = Vec::new();
        let mut append = |index| {
            all.push(logs::entry(1, index, 12_000));
            vec![all.last().unwrap().clone()]
        };
        // The first segment holds five of these entries. The sixth starts the second segment, and there is no space for
        // a third.
        for index in 0..6 {
            logs::append(&mut log, append(index)).await.unwrap();
        }
        eventually("the disk is full", || log.disk_full()).await;
        // A whole segment was preallocated, so the writes in flight still fit.
        for index in 6..10 {
            logs::append(&mut log, append(index)).await.unwrap();
        }
        let mut waiting = logs::start_append(&mut log, append(10)).await.unwrap();
        let early = tokio::time::timeout(Duration::from_millis(300), &mut waiting).await;
        assert!(early.is_err(), "there is no room, and yet it is durable");
        assert!(log.disk_full() && log.poisoned().is_none());

        disk.set_capacity(None);
        waiting.await.unwrap().unwrap();
        eventually("the disk has room", || !log.disk_full()).await;
        assert_eq!(entries(&mut log).await, all);
        log.close().unwrap();
        assert_eq!(entries(&mut logs::open(&disk).unwrap()).await, all);
    });
}

#[test]
fn on_a_full_disk_the_rest_of_the_segment_is_for_votes_and_what_is_vital() {
    logs::runtime().block_on(async {
        let (disk, mut log) = with_space_for_two_segments().await;
        let mut index = 0;
        let mut append = async |log: &mut DiskLog, bytes: usize| {
            logs::append(log, vec![logs::entry(1, index, bytes)]).await.unwrap();
            index += 1;
        };
        for _ in 0..6 {
            append(&mut log, 12_000).await;
        }
        eventually("the disk is full", || log.disk_full()).await;
        let mut taken = 0;
        while log.has_space_for(1_200, false) {
            append(&mut log, 1_000).await;
            taken += 1;
        }
        // About 52 KiB of the 64 KiB segment were left, and an eighth of the segment is reserved.
        assert!((35..52).contains(&taken), "{taken}");
        let mut vital = 0;
        while log.has_space_for(200, true) {
            append(&mut log, 50).await;
            vital += 1;
        }
        assert!(vital > 10, "{vital}");
        // The rest of the segment is reserved for votes.
        log.save_vote(&logs::vote(2)).await.unwrap();
        assert!(log.disk_full() && log.poisoned().is_none());

        disk.set_capacity(None);
        eventually("the disk has room", || log.has_space_for(12_000, false)).await;
        append(&mut log, 12_000).await;
        log.close().unwrap();
    });
}

#[test]
fn what_there_is_space_for_is_written_however_fast_it_comes_and_the_disk_fills() {
    logs::runtime().block_on(async {
        let (disk, mut log) = with_space_for_two_segments().await;
        let mut waiting = Vec::new();
        let begin = Instant::now();
        while !log.disk_full() || log.has_space_for(12_300, false) {
            if log.has_space_for(12_300, false) {
                let entry = logs::entry(1, waiting.len() as u64, 12_000);
                waiting.push(logs::start_append(&mut log, vec![entry]).await.unwrap());
            } else {
                tokio::task::yield_now().await;
            }
            assert!(begin.elapsed() < WAIT_MAX, "the disk does not fill");
        }
        assert!(waiting.len() > 4, "{}", waiting.len());
        for written in waiting {
            tokio::time::timeout(WAIT_MAX, written).await.expect("it was let in without room").unwrap().unwrap();
        }
        disk.set_capacity(None);
        log.close().unwrap();
    });
}

#[test]
fn an_entry_of_more_than_half_a_segment_waits_for_the_next_segment() {
    logs::runtime().block_on(async {
        let (_disk, mut log) = with_space_for_two_segments().await;
        for index in 0..6 {
            logs::append(&mut log, vec![logs::entry(1, index, 12_000)]).await.unwrap();
        }
        eventually("the disk is full", || log.disk_full()).await;
        assert!(log.has_space_for(logs::SEGMENT_BYTES / 2, false) && !log.has_space_for(logs::SEGMENT_BYTES, false));
        log.close().unwrap();
    });
}

#[test]
fn a_log_that_waits_for_space_can_be_closed() {
    logs::runtime().block_on(async {
        let (disk, mut log) = with_space_for_two_segments().await;
        for index in 0..10 {
            logs::append(&mut log, vec![logs::entry(1, index, 12_000)]).await.unwrap();
        }
        let waiting = logs::start_append(&mut log, vec![logs::entry(1, 10, 12_000)]).await.unwrap();
        eventually("the disk is full", || log.disk_full()).await;
        assert!(log.close().is_err());
        assert!(waiting.await.unwrap().is_err());
        assert_eq!(entries(&mut logs::open(&disk).unwrap()).await.len(), 10);
    });
}

#[test]
fn no_append_waits_for_more_space_than_there_can_be() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let mut log = logs::open(&disk).unwrap();
        // Most of the first segment is in use: hardly more than the next one is left.
        for index in 0..5 {
            logs::append(&mut log, vec![logs::entry(1, index, 12_000)]).await.unwrap();
        }
        eventually("there is room", || log.has_space_for(10 * logs::SEGMENT_BYTES, false)).await;

        let mib = 1 << 20;
        for (least, command_bytes_max) in [(mib, 1_000), (mib, 3 * mib), (16 * mib, 3 * mib)] {
            let bytes = disk::segment_bytes(least, command_bytes_max);
            assert!(bytes >= least && bytes >= 4 * command_bytes_max, "{bytes}");
            assert!(bytes > 4 * BATCH_BYTES_MAX.max(READ_BYTES_MAX) as u64, "{bytes}");
        }
    });
}
