//! Tests that the store uses elapsed time: a wall clock that was wrong at the first start neither expires keys early
//! nor shifts absolute expiry times, and one that is set back brings no expired key back.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::{
    backup::restore,
    harness::{Server, cluster::Cluster, preload, wait_for},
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

    /// A clock that shows this time now, so that a test does not depend on today's date.
    pub(crate) fn showing(dir: &Path, unix_s: i64) -> Self {
        Self::new(dir, unix_s - unix_ms() / 1000)
    }

    /// The variables that give a process this clock.
    pub(crate) fn environment(&self) -> [(&str, &str); 3] {
        [
            ("LD_PRELOAD", self.library.to_str().unwrap()),
            ("WRONG_CLOCK", self.switch.to_str().unwrap()),
            ("WRONG_CLOCK_SECONDS", &self.seconds_ahead),
        ]
    }

    pub(crate) fn correct(self) {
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

/// Without the file `time`, and with a wall clock that is behind, the store's clock resumes at the last log entry.
#[test]
fn a_key_that_was_read_as_expired_stays_so_when_the_clock_is_set_back() {
    let reads: [fn(&Server) -> bool; 3] = [
        |server| server.client(&server.root_key).get("/vs?key=k").status == 404,
        |server| {
            server.client(&server.root_key).post("/vs/get", json!({"keys": ["k"]})).json()["entries"] == json!([null])
        },
        |server| redis::<Option<String>>(server, 0, "GET k").is_none(),
    ];
    let home = tempdir().unwrap();
    let clock = WrongClock::new(home.path(), -HOUR_MS / 1000);
    for (number, has_expired) in reads.into_iter().enumerate() {
        let data = home.path().join(number.to_string());
        let server = Server::start(&data);
        // The key expires before an idle leader logs the time, which it does once a second.
        redis::<()>(&server, 0, "SET k v PX 900");
        wait_for("the key to expire", || has_expired(&server).then_some(()));
        server.kill();
        fs::remove_file(data.join("time")).unwrap();
        assert!(has_expired(&Server::start_with(&data, &[], &clock.environment())), "read {number}");
    }
}

/// The leader executes a follower's scripts and most of its writes. Its wall clock must not decide them.
#[test]
fn absolute_times_follow_the_clock_of_the_node_that_receives_them() {
    let home = tempdir().unwrap();
    let clock = WrongClock::new(home.path(), 2 * HOUR_MS / 1000);
    let mut cluster = Cluster::start(3);
    let (key, uuid) = cluster.create_key(0, "tenant");
    let expires_at = jiff::Timestamp::from_millisecond(unix_ms() + HOUR_MS).unwrap().to_string();
    let expiry = json!({"key_uuid": uuid, "expires_at": expires_at}).to_string();
    assert_eq!(cluster.admin(0, "POST", api::path::ADMIN_EXPIRY, &expiry).status, 200);
    cluster.stop(0);
    cluster.environment = clock.environment().map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    cluster.restart(0);
    cluster.await_whole();
    let ahead = json!({"node": cluster.id(0)}).to_string();

    for database in [0, 1] {
        let at_ms = unix_ms() + HOUR_MS;
        let commands = [
            format!("SET a v PXAT {at_ms}"),
            "SET b v".to_owned(),
            format!("PEXPIREAT b {at_ms}"),
            "PTTL a".to_owned(),
            "PTTL b".to_owned(),
            "PEXPIRETIME a".to_owned(),
            "EVAL return(redis.call('TIME')[1]*1000) 0".to_owned(),
        ];
        // An election in between fails the commands, or lets another node execute them.
        let replies = wait_for("the node with the wrong clock to execute the commands", || {
            cluster.admin(1, "POST", "/admin/cluster/transfer", &ahead);
            let replies = cluster.redis(1, &key, database).pipeline(&commands);
            let has_failed = replies.iter().any(|reply| reply.starts_with('-') && !reply.starts_with("-NOAUTH"));
            let status = cluster.status(1);
            let leads = [&status["leader"], &status["cache_leader"]] == [&json!(cluster.id(0)); 2];
            (leads && !has_failed).then_some(replies)
        });
        let number = |at: usize| replies[at].parse::<i64>().unwrap_or_else(|_| panic!("{replies:?}"));
        assert_eq!([number(3), number(4), number(5) - unix_ms(), number(6) - unix_ms()].map(hours), [1, 1, 1, 0]);
    }
    assert_eq!(cluster.client(0, &key).get("/vs?key=a").status, 401, "the key has expired by this node's clock");
}
