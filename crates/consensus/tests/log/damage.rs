//! Tests opening a log whose files were damaged, lost or swapped while it was closed: which cases are refused, and
//! which are truncated.

use std::path::{Path, PathBuf};

use consensus::log::disk::{DiskLog, Error, Setup};
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use storage::fs::{Disk as _, faulty::FaultyDisk};

use crate::{
    files::{content, entries, overwrite, segments, session_log, used},
    logs,
};

#[test]
fn a_flipped_bit_before_the_mark_is_refused_with_its_offset() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let mut log = logs::open(&disk).unwrap();
        for index in 0..8 {
            logs::append(&mut log, vec![logs::entry(1, index, 300)]).await.unwrap();
        }
        log.save_vote(&logs::vote(2)).await.unwrap();
        log.close().unwrap();

        let path = &segments(&disk)[0];
        let good = content(&disk, path);
        // The last mark itself is the only record that no mark covers.
        let covered = used(&good) - MARK_FRAME_BYTES;
        for offset in (0..covered).step_by(7).chain([covered - 1]) {
            overwrite(&disk, path, offset, &[good[offset] ^ 0x10]);
            match logs::open(&disk).unwrap_err() {
                Error::Corrupt { path: named, offset: at, .. } => {
                    assert_eq!(&named, path);
                    assert!(at <= offset as u64 && (offset as u64) < at + 700, "flipped {offset}, named {at}");
                }
                error => panic!("flipped {offset}: {error}"),
            }
            overwrite(&disk, path, offset, &[good[offset]]);
        }
        overwrite(&disk, path, covered + 10, &[good[covered + 10] ^ 1]);
        let mut log = logs::open(&disk).unwrap();
        assert_eq!(entries(&mut log).await.len(), 8);
        assert_eq!(log.read_vote().await.unwrap(), Some(logs::vote(2)));
    });
}

/// The size of a sync mark: length, CRC, kind, version and position.
const MARK_FRAME_BYTES: usize = 26;

#[test]
fn a_torn_batch_is_cut_and_leaves_nothing_behind() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let (session, mut log) = session_log(&disk);
        let kept = logs::entry(1, 0, 100);
        logs::append(&mut log, vec![kept.clone()]).await.unwrap();
        let torn: Vec<_> = (1..4).map(|index| logs::entry(1, index, 9000)).collect();
        logs::append(&mut log, torn).await.unwrap();
        session.crash(None);
        let _ = log.close();

        // The middle of the batch's first entry did not reach the disk; its third did.
        let path = &segments(&disk)[0];
        overwrite(&disk, path, 5000, &[0; 512]);
        let third = [32 + 2_u8; 64];
        assert!(content(&disk, path).windows(64).any(|window| window == third));

        let mut log = logs::open(&disk).unwrap();
        assert_eq!(entries(&mut log).await, std::slice::from_ref(&kept));
        assert!(!content(&disk, path).windows(64).any(|window| window == third));

        let instead = logs::entry(2, 1, 9000);
        logs::append(&mut log, vec![instead.clone()]).await.unwrap();
        log.close().unwrap();
        assert_eq!(entries(&mut logs::open(&disk).unwrap()).await, [kept, instead]);
    });
}

/// A log of several segments, closed, and its segments.
async fn long_log(disk: &FaultyDisk) -> Vec<PathBuf> {
    let mut log = logs::open(disk).unwrap();
    for index in 0..24 {
        logs::append(&mut log, vec![logs::entry(1, index, 12_000)]).await.unwrap();
    }
    log.close().unwrap();
    let segments = segments(disk);
    assert!(segments.len() >= 5, "{segments:?}");
    segments
}

#[test]
fn a_missing_segment_is_refused() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let segments = long_log(&disk).await;
        disk.rename(&segments[2], &logs::dir().join("aside")).unwrap();
        assert!(matches!(logs::open(&disk).unwrap_err(), Error::Missing { path } if path == segments[2]));
        disk.rename(&logs::dir().join("aside"), &segments[2]).unwrap();

        disk.remove(&segments[0]).unwrap();
        match logs::open(&disk).unwrap_err() {
            Error::Corrupt { path, offset: 0, detail } if path == segments[1] => {
                assert!(detail.contains("missing"), "{detail}");
            }
            error => panic!("{error}"),
        }
    });
}

#[test]
fn a_missing_newest_segment_is_refused() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        for path in long_log(&disk).await.into_iter().skip(3) {
            disk.remove(&path).unwrap();
        }
        assert!(matches!(logs::open(&disk).unwrap_err(), Error::Missing { .. }));
    });
}

#[test]
fn damage_in_a_full_segment_is_refused() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let segments = long_log(&disk).await;
        overwrite(&disk, &segments[1], 30_000, b"damage");
        assert!(matches!(logs::open(&disk).unwrap_err(), Error::Corrupt { path, .. } if path == segments[1]));
    });
}

#[test]
fn the_files_of_another_log_are_refused() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let segments = long_log(&disk).await;
        let other = |dir: &Path| Setup { identity: logs::identity("another log"), ..logs::setup(disk.clone(), dir) };
        let error = DiskLog::open(other(&logs::dir())).unwrap_err();
        assert!(matches!(&error, Error::Foreign { path, .. } if path == &segments[0]), "{error}");

        let elsewhere = PathBuf::from("/data/elsewhere");
        let mut log = DiskLog::open(other(&elsewhere)).unwrap();
        logs::append(&mut log, vec![logs::entry(1, 0, 10)]).await.unwrap();
        log.close().unwrap();
        disk.rename(&elsewhere.join("0000000000000001.log"), &segments[1]).unwrap();
        let error = logs::open(&disk).unwrap_err();
        assert!(matches!(&error, Error::Foreign { path, .. } if path == &segments[1]), "{error}");
    });
}

#[test]
fn a_renamed_segment_is_refused() {
    logs::runtime().block_on(async {
        let disk = FaultyDisk::new();
        let segments = long_log(&disk).await;
        let swap = logs::dir().join("aside");
        disk.rename(&segments[1], &swap).unwrap();
        disk.rename(&segments[2], &segments[1]).unwrap();
        disk.rename(&swap, &segments[2]).unwrap();
        let error = logs::open(&disk).unwrap_err();
        assert!(matches!(&error, Error::Foreign { path, .. } if path == &segments[1]), "{error}");
    });
}
