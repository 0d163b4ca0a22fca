//! Tests that the store uses elapsed time: a wall clock that was wrong at the first start neither expires keys early
//! nor shifts absolute expiry times.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

use serde_json::Value;
use tempfile::tempdir;

use crate::{
    backup::restore,
    harness::{Server, preload},
    tour::programs,
};

const HOUR_MS: i64 = 3_600_000;

/// A wall clock for child processes that is ahead or behind.
pub(crate) struct WrongClock {
    library: PathBuf,
    /// The clock is wrong while this file exists.
    switch: PathBuf,
    seconds_ahead: String,
}

impl WrongClock {
    /// Keeps its files in `dir`.
    pub(crate) fn new(dir: &Path, seconds_ahead: i64) -> Self {
        let [library, switch] = ["clock.so", "wrong"].map(|name| dir.join(name));
        preload::compile(include_str!("wrong_clock.c"), &library);
        fs::write(&switch, "").unwrap();
        Self { library, switch, seconds_ahead: seconds_ahead.to_string() }
    }

    /// The variables that give a process this clock.
    pub(crate) fn environment(&self) -> [(&str, &str); 3] {
        [
            ("LD_PRELOAD", self.library.to_str().unwrap()),
            ("WRONG_CLOCK", self.switch.to_str().unwrap()),
            ("WRONG_CLOCK_SECONDS", &self.seconds_ahead),
        ]
    }

    fn correct(self) {
        fs::remove_file(self.switch).unwrap();
    }
}

fn unix_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

/// Rounds to whole hours. That is precise enough: the clock is off by two hours, and no test takes half an hour.
fn hours(ms: i64) -> i64 {
    (ms + HOUR_MS / 2).div_euclid(HOUR_MS)
}

fn redis<T: redis_rs::FromRedisValue>(server: &Server, database: u8, command: &str) -> T {
    let client = redis_rs::Client::open(format!("redis://{}", server.resp.unwrap())).unwrap();
    let mut pipeline = redis_rs::pipe();
    pipeline.cmd("AUTH").arg(&server.root_key).ignore().cmd("SELECT").arg(database).ignore();
    let (name, arguments) = command.split_once(' ').unwrap();
    pipeline.cmd(name).arg(arguments.split(' ').collect::<Vec<_>>());
    pipeline.query::<(T,)>(&mut client.get_connection().unwrap()).unwrap().0
}

/// Runs `insic backup`, and returns what it prints.
fn backup(server: &Server, dir: &Path, arguments: &[&str]) -> Vec<u8> {
    let mut command = Command::new(programs().join("insic"));
    command.args(["--admin-url", &format!("http://{}", server.private), "backup"]).args(arguments);
    let output = command.env("INSIDB_API_KEY", &server.root_key).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

#[test]
fn keys_keep_their_time_after_the_clock_is_corrected() {
    let home = tempdir().unwrap();
    let [data, restored] = ["data", "restored"].map(|name| home.path().join(name));
    let clock = WrongClock::new(home.path(), -2 * HOUR_MS / 1000);
    let server = Server::start_with(&data, &[], &clock.environment());
    clock.correct();

    for database in [0, 1] {
        // In the Cache this is the first write of its generation.
        redis::<()>(&server, database, &format!("SET session v PXAT {}", unix_ms() + HOUR_MS));
        assert_eq!(hours(redis(&server, database, "PTTL session")), 1);
        assert_eq!(hours(redis::<i64>(&server, database, "PEXPIRETIME session") - unix_ms()), 1);
        redis::<()>(&server, database, "SET past v");
        redis::<()>(&server, database, &format!("PEXPIREAT past {}", unix_ms() - HOUR_MS));
        assert_eq!(redis::<i64>(&server, database, "EXISTS past"), 0);
    }

    backup(&server, home.path(), &["backup.zst"]);
    let extracted = backup(&server, home.path(), &["extract", "backup.zst", "--key", "root"]);
    let record: Value = serde_json::from_slice(&extracted).unwrap();
    assert_eq!(hours(record["expires_at_ms"].as_i64().unwrap() - unix_ms()), 1);
    let (code, said) = restore(&home.path().join("backup.zst"), &restored);
    assert_eq!(code, Some(0), "{said}");
    assert_eq!(hours(redis(&Server::start(&restored), 0, "PTTL session")), 1, "after a restore");

    server.kill();
    let server = Server::start(&data);
    assert_eq!(hours(redis(&server, 0, "PTTL session")), 1, "after a restart");

    // The Cache has begun anew by the corrected clock, so the times of the two stores now differ.
    redis::<()>(&server, 0, "COPY session copy DB 1");
    assert_eq!(hours(redis(&server, 1, "PTTL copy")), 1, "in the Cache");
    redis::<()>(&server, 1, "COPY copy back DB 0");
    assert_eq!(hours(redis(&server, 0, "PTTL back")), 1, "back in the Value Store");
}
