//! Reads that go back and forth between the two databases.

use tempfile::tempdir;

use crate::{
    client::{Redis, meanwhile},
    harness::{Server, wait_for},
};

/// Takes long enough for some writes.
const BUSY: &str = "for i = 1, 100000 do end";

/// A writer counts up `n`, first in database 0 and then in 1. `read` returns `n` of database 1, and then `n` of database 0.
fn assert_ordered(read: impl Fn(&mut Redis) -> Option<(u64, u64)>) {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let [mut reader, mut writer] = [(); 2].map(|()| Redis::login(&server, &server.root_key));
    let mut write = || drop(writer.pipeline(&["SELECT 0", "INCR n", "SELECT 1", "INCR n"]));
    write();
    meanwhile(write, || {
        for _ in 0..30 {
            let (earlier, later) = wait_for("the reads", || read(&mut reader));
            assert!(later >= earlier, "database 1 had {earlier}, and then database 0 had {later}");
        }
    });
}

#[test]
fn a_pipeline_never_reads_an_older_state() {
    assert_ordered(|redis| {
        redis.send(format!("SELECT 0\nGET n\nEVAL_RO '{BUSY}' 0\nSELECT 1\nGET n\nSELECT 0\nGET n\n").as_bytes());
        let replies = [(); 7].map(|()| redis.read().unwrap());
        Some((replies[4].parse().ok()?, replies[6].parse().ok()?))
    });
}

#[test]
fn a_script_never_reads_an_older_state() {
    let script = format!(
        "local function get(database) redis.call('SELECT', database) return redis.call('GET', 'n') end
        get(0) {BUSY} return get(1) .. ' ' .. get(0)"
    );
    assert_ordered(|redis| {
        let reply = redis.ask(&["EVAL_RO", &script, "0"]);
        let (earlier, later) = reply.split_once(' ')?;
        Some((earlier.parse().ok()?, later.parse().ok()?))
    });
}

#[test]
fn a_transaction_writes_while_the_other_database_changes() {
    assert_ordered(|redis| {
        let commands = ["SELECT 0", "MULTI", "GET n", "SELECT 1", "GET n", "SELECT 0", "GET n", "SET seen 1", "EXEC"];
        let reply = redis.pipeline(&commands).pop().unwrap();
        let replies: Vec<&str> = reply.strip_prefix('[')?.split(' ').collect();
        Some((replies[2].parse().unwrap(), replies[4].parse().unwrap()))
    });
}
