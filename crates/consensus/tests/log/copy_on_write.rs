//! Tests of the log after a failed sync, and on a copy-on-write file system.

use std::{io::ErrorKind, time::Duration};

use consensus::log::{LocalLog as _, disk::DiskLog};
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use storage::fs::{Disk as _, faulty::FaultyDisk};

use crate::logs::{self, eventually};

/// What the log holds: the entries' terms and indexes, and the vote.
async fn holdings(log: &mut DiskLog) -> (Vec<(u64, u64)>, Option<u64>) {
    let entries = log.try_get_log_entries(..).await.unwrap();
    let vote = log.read_vote().await.unwrap().map(|vote| vote.leader_id.term);
    (entries.iter().map(|entry| (entry.log_id.leader_id.term, entry.log_id.index)).collect(), vote)
}

fn segments(disk: &FaultyDisk) -> usize {
    disk.list(&logs::dir()).unwrap().iter().filter(|name| name.ends_with(".log")).count()
}

/// After a failed sync, the next process can read data that is not on the disk. Recovery must make that data durable.
#[test]
fn what_a_start_finds_after_a_failed_sync_outlives_the_power() {
    for keeps_caches in [false, true] {
        logs::runtime().block_on(async {
            let disk = FaultyDisk::new();
            if keeps_caches {
                disk.keep_caches();
            }
            let mut log = logs::open(&disk).unwrap();
            logs::append(&mut log, vec![logs::entry(1, 0, 5_000)]).await.unwrap();
            // The failure must hit an append, and not the allocation of the next segment. A log that finds one allocates none.
            eventually("the next segment is there", || segments(&disk) == 2).await;
            log.close().unwrap();
            drop(log);
            let mut log = logs::open(&disk).unwrap();
            let mut index = 0;
            disk.fail_sync_at(disk.syncs(), ErrorKind::Other);
            while log.poisoned().is_none() {
                index += 1;
                drop(logs::append(&mut log, vec![logs::entry(1, index, 5_000)]).await);
            }
            log.close().unwrap_err();

            let mut log = logs::open(&disk).unwrap();
            let found = holdings(&mut log).await;
            let next = found.0.len() as u64;
            assert!(next >= index, "{found:?}");
            logs::append(&mut log, vec![logs::entry(2, next, 100)]).await.unwrap();
            log.save_vote(&logs::vote(3)).await.unwrap();
            let promised = holdings(&mut log).await;
            disk.crash();
            drop(log);
            assert_eq!(holdings(&mut logs::open(&disk).unwrap()).await, promised);
        });
    }
}

/// A write or sync that fails for lack of space must neither stop the log nor count as done.
#[test]
fn a_disk_that_copies_on_write_and_is_full_is_waited_for() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        disk.copy_on_write();
        let mut log = logs::open(&disk).unwrap();
        logs::append(&mut log, vec![logs::entry(1, 0, 1_000)]).await.unwrap();
        assert!(log.has_space_for(1_000, false));

        disk.set_capacity(Some(0));
        let mut waiting = logs::start_append(&mut log, vec![logs::entry(1, 1, 1_000)]).await.unwrap();
        eventually("the log lacks room", || !log.has_space_for(10, true)).await;
        assert!(log.disk_full() && log.poisoned().is_none());
        assert_eq!(log.stalled_for(), Duration::ZERO, "the disk is not to blame");
        assert!(waiting.try_recv().is_err(), "there is no room, and yet it is durable");
        assert_eq!(holdings(&mut log).await.0.len(), 2, "reads go on");

        disk.fail_sync_at(0, ErrorKind::StorageFull);
        disk.set_capacity(None);
        waiting.await.unwrap().unwrap();
        eventually("the disk has room", || !log.disk_full()).await;
        disk.crash();
        drop(log);
        assert_eq!(holdings(&mut logs::open(&disk).unwrap()).await.0, [(1, 0), (1, 1)]);
    });
}

/// The preallocated next segment holds the only disk space that can still be freed.
#[test]
fn the_next_segment_makes_space_for_what_was_accepted_and_for_votes() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        disk.copy_on_write();
        let mut log = logs::open(&disk).unwrap();
        logs::append(&mut log, vec![logs::entry(1, 0, 1_000)]).await.unwrap();
        eventually("the next segment is there", || segments(&disk) == 2).await;
        disk.set_capacity(Some(disk.used_bytes()));
        logs::append(&mut log, vec![logs::entry(1, 1, 1_000)]).await.unwrap();
        assert!(log.disk_full(), "more would be accepted");
        log.close().unwrap();

        let mut log = logs::open(&disk).unwrap();
        log.save_vote(&logs::vote(2)).await.unwrap();
        assert_eq!(holdings(&mut log).await, (vec![(1, 0), (1, 1)], Some(2)));
        disk.set_capacity(None);
        eventually("the disk has room", || !log.disk_full() && segments(&disk) == 2).await;
    });
}

#[test]
fn a_log_on_a_full_disk_that_copies_on_write_can_be_closed_and_opened() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        disk.copy_on_write();
        let mut log = logs::open(&disk).unwrap();
        logs::append(&mut log, vec![logs::entry(1, 0, 1_000)]).await.unwrap();
        disk.set_capacity(Some(0));
        let waiting = logs::start_append(&mut log, vec![logs::entry(1, 1, 1_000)]).await.unwrap();
        eventually("the log lacks room", || log.disk_full()).await;
        assert!(log.close().is_err());
        assert!(waiting.await.unwrap().is_err());
        assert_eq!(holdings(&mut logs::open(&disk).unwrap()).await.0, [(1, 0)]);
    });
}

#[test]
fn a_torn_tail_is_cut_on_a_full_disk_that_copies_on_write() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        disk.copy_on_write();
        let mut log = logs::open(&disk).unwrap();
        logs::append(&mut log, vec![logs::entry(1, 0, 1_000)]).await.unwrap();
        eventually("the next segment is there", || disk.used_bytes() > 2 * logs::SEGMENT_BYTES).await;
        log.close().unwrap();
        drop(log); // its files take room as long as they are open
        let segment = disk.open(&logs::dir().join("0000000000000001.log")).unwrap();
        segment.write_all_at(&[7; 5_000], 30_000).unwrap();
        disk.set_capacity(Some(disk.used_bytes()));
        let mut log = logs::open(&disk).unwrap();
        assert_eq!(holdings(&mut log).await.0, [(1, 0)]);
        let mut cut = [7; 5_000];
        segment.read_exact_at(&mut cut, 30_000).unwrap();
        assert_eq!(cut, [0; 5_000]);
    });
}
