//! Tests of when an append is durable, and of the errors that stop the log.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use consensus::log::disk::{DiskLog, Setup};
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use storage::fs::faulty::FaultyDisk;

use crate::{
    files::{entries, patient, segments, session_log},
    logs::{self, eventually},
};

#[test]
fn a_failed_sync_ends_the_log() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let (session, mut log) = session_log(&disk);
        logs::append(&mut log, vec![logs::entry(1, 0, 10)]).await.unwrap();
        // Wait for the next segment first, because creating it also syncs.
        eventually("the next segment is there", || segments(&disk).len() == 2).await;
        session.fail_syncs(true);
        let error = logs::append(&mut log, vec![logs::entry(1, 1, 10)]).await.unwrap_err();
        assert!(error.to_string().contains("sync /data/log/0000000000000001.log"), "{error}");
        assert!(log.poisoned().is_some());

        session.fail_syncs(false);
        let syncs = session.syncs();
        assert!(logs::append(&mut log, vec![logs::entry(1, 1, 10)]).await.is_err());
        assert!(log.save_vote(&logs::vote(2)).await.is_err());
        assert!(log.save_committed(None).await.is_err());
        assert!(log.truncate_after(None).await.is_err());
        assert!(log.purge(logs::log_id(1, 0)).await.is_err());
        assert!(log.try_get_log_entries(..).await.is_err());
        assert!(log.close().is_err());
        assert_eq!(session.syncs(), syncs, "nothing is synced after a failure");
    });
}

#[test]
fn a_hole_ends_the_log_before_it_is_written() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let mut log = logs::open(&disk).unwrap();
        logs::append(&mut log, vec![logs::entry(1, 5, 10)]).await.unwrap();
        assert!(logs::append(&mut log, vec![logs::entry(1, 7, 10)]).await.is_err());
        assert!(log.poisoned().is_some());
        let _ = log.close();
        assert_eq!(entries(&mut logs::open(&disk).unwrap()).await, [logs::entry(1, 5, 10)]);
    });
}

#[test]
fn segments_grow_for_an_entry_that_fits_none() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let mut log = logs::open(&disk).unwrap();
        let all = Vec::from_iter(
            (0..).zip([10, 70_000, 10, 6_000_000, 10]).map(|(index, bytes)| logs::entry(1, index, bytes)),
        );
        for entry in &all {
            logs::append(&mut log, vec![entry.clone()]).await.unwrap();
        }
        log.close().unwrap();
        assert!(entries(&mut logs::open(&disk).unwrap()).await == all);
    });
}

#[test]
fn what_comes_together_is_synced_together_and_told_after() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let (session, log) = session_log(&disk);
        eventually("the next segment is there", || segments(&disk).len() == 2).await;
        let counter = Arc::new(logs::Counter::default());
        log.close().unwrap();
        let mut log = DiskLog::open(Setup { observer: counter.clone(), ..patient(&session) }).unwrap();
        let syncs = session.syncs();
        session.hold_syncs();
        let first = logs::start_append(&mut log, vec![logs::entry(1, 0, 10)]).await.unwrap();
        session.wait_for_held_sync(syncs);

        let mut waiting = Vec::new();
        for index in 1..=200 {
            waiting.push(logs::start_append(&mut log, vec![logs::entry(1, index, 10)]).await.unwrap());
        }
        assert_eq!(entries(&mut log).await.len(), 201, "readable before they are durable");
        let mut voter = log.clone();
        let vote = logs::vote(2);
        let mut vote = std::pin::pin!(voter.save_vote(&vote));
        let early = tokio::time::timeout(Duration::from_millis(50), &mut vote).await;
        assert!(early.is_err() && waiting[199].try_recv().is_err(), "told before it is durable");

        session.release_syncs();
        first.await.unwrap().unwrap();
        for synced in waiting {
            synced.await.unwrap().unwrap();
        }
        vote.await.unwrap();
        assert_eq!(counter.0.load(Ordering::Relaxed), 2, "one batch before, one for all that came together");
    });
}

#[test]
fn a_committed_position_waits_for_no_sync_and_is_there_after_closing() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let (session, mut log) = session_log(&disk);
        logs::append(&mut log, vec![logs::entry(1, 0, 10)]).await.unwrap();
        session.hold_syncs();
        log.save_committed(Some(logs::log_id(1, 0))).await.unwrap();
        assert_eq!(log.read_committed().await.unwrap(), Some(logs::log_id(1, 0)));
        session.release_syncs();
        log.close().unwrap();
        assert!(log.save_committed(None).await.is_err(), "a closed log takes nothing");
        let mut log = logs::open(&disk).unwrap();
        assert_eq!(log.read_committed().await.unwrap(), Some(logs::log_id(1, 0)));
    });
}

#[test]
fn a_bounded_read_ends_at_its_bound_but_gives_at_least_one() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let big = Setup { segment_bytes: 16 << 20, ..logs::setup(disk.clone(), &logs::dir()) };
        let mut log = DiskLog::open(big).unwrap();
        for index in 0..4 {
            logs::append(&mut log, vec![logs::entry(1, index, 400_000)]).await.unwrap();
        }
        logs::append(&mut log, vec![logs::entry(1, 4, 3_000_000)]).await.unwrap();
        let read = log.limited_get_log_entries(0, 5).await.unwrap();
        assert_eq!(read.len(), 2);
        assert_eq!(log.limited_get_log_entries(4, 5).await.unwrap(), [logs::entry(1, 4, 3_000_000)]);
        assert_eq!(
            log.try_get_log_entries(1..=2).await.unwrap(),
            [logs::entry(1, 1, 400_000), logs::entry(1, 2, 400_000)]
        );
    });
}
