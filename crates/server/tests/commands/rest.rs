//! An idle node sleeps. A slow machine only makes it wake less often.

#![cfg(target_os = "linux")]

use std::{
    fs,
    thread::sleep,
    time::{Duration, Instant},
};

use serde_json::json;
use tempfile::tempdir;

use crate::harness::{Server, metric, wait_for};

const WAKE_UPS_PER_S_MAX: f64 = 20.0;

/// How often the threads of a process have gone to sleep.
fn sleeps(pid: u32) -> u64 {
    let of_thread = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse::<u64>().ok())
    };
    fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten().filter_map(of_thread).sum()
}

#[test]
fn a_single_node_with_history_and_distant_deadlines_rarely_wakes_and_does_not_sync() {
    let (data, archive) = (tempdir().unwrap(), tempdir().unwrap());
    let directory = archive.path().to_str().unwrap();
    let settings =
        [("INSIDB_BACKUP_EVERY", "365d"), ("INSIDB_BACKUP_HISTORY", "1d"), ("INSIDB_BACKUP_DIRECTORY", directory)];
    let server = Server::start_with(data.path(), &[], &settings);
    for store in ["/vs", "/cache"] {
        let key = json!({"key": "session", "value": "v", "ttl_ms": 2_592_000_000_u64});
        assert_eq!(server.client(&server.root_key).post(store, key).status, 200);
    }
    let syncs =
        || (metric(server.private, "insidb_log_fsync_seconds_count"), fs::read(data.path().join("time")).unwrap());
    wait_for("five seconds of rest", || {
        let (synced, began, before) = (syncs(), Instant::now(), sleeps(server.pid()));
        sleep(Duration::from_secs(5));
        // The count falls when a thread ends.
        let per_s = sleeps(server.pid()).checked_sub(before)? as f64 / began.elapsed().as_secs_f64();
        (per_s <= WAKE_UPS_PER_S_MAX && syncs() == synced).then_some(())
    });
}
