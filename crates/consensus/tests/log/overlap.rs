//! Tests of a log on a slow disk, whose writes overlap, and complete, tear and get lost in any order.

use std::sync::Arc;

use consensus::{
    log::{
        LocalLog as _,
        disk::{DiskLog, Error, Setup},
    },
    types::Entry,
};
use proptest::prelude::*;
use storage::fs::faulty::FaultyDisk;

use crate::{
    files::{contend, content, entries, make_overlap, overwrite, segments, used},
    logs::{self, Synced, eventually, session::Session},
};

/// One process with a log that never becomes idle, and that needs no second segment.
struct Run {
    session: Session,
    log: DiskLog,
}

impl Run {
    /// Opens the log, and lets it measure the disk.
    async fn open(disk: &FaultyDisk) -> Self {
        let (session, env) = (Session::new(disk), Arc::new(logs::Altered::<true, true>::default()));
        let setup = Setup { env, segment_bytes: 4 * logs::SEGMENT_BYTES, ..logs::setup(session.clone(), &logs::dir()) };
        let mut log = DiskLog::open(setup).unwrap();
        eventually("the next segment is there", || segments(disk).len() == 2).await;
        for _ in 0..10 {
            contend(&session, &mut log).await;
        }
        Self { session, log }
    }

    /// As [`Run::open`], and holds each direct write until it is told to complete.
    async fn overlapping(disk: &FaultyDisk) -> Self {
        let mut run = Self::open(disk).await;
        make_overlap(&run.session, &mut run.log).await;
        run.session.hold_direct_writes();
        run
    }

    /// Appends an entry, and waits until it is in a write of its own. Returns that write's offset too.
    async fn begin(&mut self, entry: &Entry) -> (u64, Synced) {
        let held = self.session.held_writes().len();
        let synced = logs::start_append(&mut self.log, vec![entry.clone()]).await.unwrap();
        eventually("the write is in flight", || self.session.held_writes().len() > held).await;
        (self.session.held_writes()[held], synced)
    }

    fn crash(self, torn: Option<u64>) {
        self.session.crash(torn);
        self.log.close().unwrap_err();
    }
}

/// The size of each write's entry, and its turn to complete, if it does.
type Writes = Vec<(usize, Option<u8>)>;

/// Crashes with these writes in flight. Returns their entries, and how many were acknowledged.
async fn crash_with(mut run: Run, (term, index): (u64, u64), writes: Writes, torn: Option<u64>) -> (Vec<Entry>, usize) {
    let sent = Vec::from_iter((index..).zip(&writes).map(|(index, (bytes, _))| logs::entry(term, index, *bytes)));
    let (mut turns, mut waiting) = (Vec::new(), Vec::new());
    for (entry, (_, turn)) in sent.iter().zip(&writes) {
        let (offset, synced) = run.begin(entry).await;
        turns.extend(turn.map(|turn| (turn, offset)));
        waiting.push(synced);
    }
    turns.sort_unstable();
    turns.into_iter().for_each(|(_, offset)| run.session.complete_write(offset));
    let durable = writes.iter().take_while(|(_, turn)| turn.is_some()).count();
    for synced in waiting.drain(..durable) {
        synced.await.unwrap().unwrap();
    }
    run.crash(torn);
    for synced in waiting {
        assert!(synced.await.unwrap().is_err(), "acknowledged before an earlier write was durable");
    }
    (sent, durable)
}

fn writes() -> impl Strategy<Value = Writes> {
    let bytes = prop_oneof![Just(100), 0..9_000_usize];
    prop::collection::vec((bytes, prop::option::weighted(0.7, any::<u8>())), 1..=4)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn writes_are_acknowledged_in_order_and_a_crash_leaves_the_first_of_them(
        crashes in prop::collection::vec((writes(), prop::option::weighted(0.7, any::<u64>())), 1..4),
    ) {
        logs::runtime().block_on(async {
            let (disk, mut kept) = (FaultyDisk::new(), Vec::new());
            let mut run = Run::overlapping(&disk).await;
            for (term, (writes, torn)) in (1..).zip(crashes) {
                let (sent, acknowledged) = crash_with(run, (term, kept.len() as u64), writes, torn).await;
                let promised = kept.len() + acknowledged;
                kept.extend(sent);
                run = Run::overlapping(&disk).await;
                let found = entries(&mut run.log).await;
                assert!(found.len() >= promised && kept.starts_with(&found), "{} of {promised} entries", found.len());
                kept = found;
            }
        });
    }
}

#[test]
fn a_whole_write_after_a_lost_one_is_erased() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let mut run = Run::overlapping(&disk).await;
        let (_lost, (whole, _)) = (run.begin(&logs::entry(1, 0, 100)).await, run.begin(&logs::entry(1, 1, 100)).await);
        run.session.complete_write(whole);
        run.crash(None);
        let is_on_disk = || used(&content(&disk, &segments(&disk)[0])) as u64 > whole;
        assert!(is_on_disk());
        assert_eq!(entries(&mut logs::open(&disk).unwrap()).await, []);
        disk.crash();
        assert!(!is_on_disk(), "it could come back");
    });
}

#[test]
fn damage_to_an_acknowledged_write_is_not_taken_for_a_hole() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let mut run = Run::overlapping(&disk).await;
        let (first, second) = (run.begin(&logs::entry(1, 0, 100)).await, run.begin(&logs::entry(1, 1, 100)).await);
        let damaged = second.0 as usize;
        // This one begins before the others are durable, so only the fourth can vouch for them.
        let third = run.begin(&logs::entry(1, 2, 100)).await;
        for (offset, synced) in [first, second] {
            run.session.complete_write(offset);
            synced.await.unwrap().unwrap();
        }
        let fourth = run.begin(&logs::entry(1, 3, 100)).await;
        run.session.complete_write(fourth.0);
        run.crash(None);
        assert!(third.1.await.unwrap().is_err());

        overwrite(&disk, &segments(&disk)[0], damaged, &[0; 4_096]);
        assert!(matches!(logs::open(&disk), Err(Error::Corrupt { .. })));
    });
}

#[test]
fn the_tail_of_the_log_counts_the_pages_that_writes_have_skipped() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        crash_with(Run::overlapping(&disk).await, (1, 0), vec![(10, Some(0)); 4], None).await;
        assert_eq!(logs::open(&disk).unwrap().tail_start(5_000), 2);
    });
}

#[test]
fn writes_do_not_overlap_in_the_last_releases_format_or_without_direct_writes() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let Run { session, mut log } = Run::open(&disk).await;
        assert_eq!((log.overlaps(), session.direct_writes()), (false, 0));

        session.refuse_direct_writes();
        log.allow_overlap();
        while session.direct_writes() == 0 {
            contend(&session, &mut log).await;
        }
        // A second write may have begun before the first was refused. Both have ended by now.
        let tried = session.direct_writes();
        let sent = Vec::from_iter((0..5).map(|index| logs::entry(1, index, 100)));
        for entry in &sent {
            logs::append(&mut log, vec![entry.clone()]).await.unwrap();
            contend(&session, &mut log).await;
        }
        assert_eq!((log.overlaps(), session.direct_writes()), (false, tried));
        session.crash(None);
        let _ = log.close();
        assert_eq!(entries(&mut logs::open(&disk).unwrap()).await, sent);
    });
}
