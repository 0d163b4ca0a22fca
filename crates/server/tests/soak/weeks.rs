//! Weeks of mixed load in compressed time. The node's files, descriptors, disk space and memory must level off.
//!
//! A node ages by its checkpoints, so an hour of the test is a round of requests and one checkpoint. Every week has the same
//! load and ends with the same amount of data. Large files come and go on its first two days. The other days only have a
//! trickle of writes, which alone never makes a merge of the whole store due.
//!
//! `INSIDB_SOAK_WEEKS` sets the number of weeks (default 3), `INSIDB_SOAK_SEED` the choices of a run.

use std::{fs, os::unix::fs::MetadataExt, path::Path, time::Instant};

use insidb_testkit::Random;
use serde_json::{Value, json};

use crate::{
    harness::{Client, Server, metric, setting, wait_for},
    redis::Redis,
};

const MIB: u64 = 1 << 20;
/// The node is idle at night.
const HOURS_A_DAY: u64 = 16;
const HOURS_A_WEEK: u64 = 7 * HOURS_A_DAY;
const USERS: u64 = 20_000;
/// The files of a week, of 256 KiB each.
const UPLOADS: u64 = 48;
const CHECKPOINT_BYTES: usize = 65_536;

const SETTINGS: [(&str, &str); 6] = [
    ("INSIDB_CHECKPOINT_BYTES", "65536"),
    ("INSIDB_CHECKPOINT_INTERVAL_MS", "100"),
    // Small segments and a small cache are full within the first week.
    ("INSIDB_MAX_VALUE_SIZE", "262144"),
    ("INSIDB_LOG_SEGMENT_BYTES", "1048576"),
    ("INSIDB_VALUES_PAGE_CACHE_BYTES", "1048576"),
    // Otherwise the memory that glibc keeps depends on which threads happen to do the work.
    ("MALLOC_ARENA_MAX", "1"),
];

/// What the node holds at one moment.
#[derive(Clone, Copy, Debug)]
struct Footprint {
    store_files: u64,
    store_bytes: u64,
    log_files: u64,
    log_bytes: u64,
    descriptors: u64,
    threads: u64,
    memory_bytes: u64,
}

impl Footprint {
    fn of(server: &Server) -> Self {
        let process = |name| metric(server.private, &format!("process_{name}")) as u64;
        let (store_files, store_bytes) = files_and_bytes(&server.dir.join("store"));
        let (log_files, log_bytes) = files_and_bytes(&server.dir.join("log"));
        let (descriptors, threads) = (process("open_fds"), process("threads"));
        let memory_bytes = process("resident_memory_bytes");
        Self { store_files, store_bytes, log_files, log_bytes, descriptors, threads, memory_bytes }
    }

    /// Whether the store is as small as `data_bytes` of keys and values allow.
    fn is_compact(&self, data_bytes: u64) -> bool {
        self.store_files <= 25 && self.store_bytes <= 2 * data_bytes
    }

    /// Whether the footprint has not grown since the end of the first week. The margins do not depend on the length of
    /// the run.
    fn is_level_with(&self, first: &Self) -> bool {
        self.store_bytes <= first.store_bytes + 2 * MIB
            && self.log_files <= first.log_files + 3
            && self.log_bytes <= first.log_bytes + 16 * MIB
            && self.descriptors <= first.descriptors + 15
            && self.threads <= first.threads + 8
            && self.memory_bytes <= first.memory_bytes + 24 * MIB
    }
}

fn files_and_bytes(dir: &Path) -> (u64, u64) {
    // The node may remove a file meanwhile.
    let files = fs::read_dir(dir).unwrap().filter_map(|entry| entry.unwrap().metadata().ok());
    files.fold((0, 0), |(files, bytes), file| (files + 1, bytes + 512 * file.blocks()))
}

/// The applications of one tenant.
struct Load<'a> {
    server: &'a Server,
    key: String,
    http: Client,
    random: Random,
}

impl Load<'_> {
    fn batch(&mut self, store: &str, writes: impl IntoIterator<Item = Value>) {
        let answer = self.http.post(&format!("/{store}/batch"), json!({"writes": Vec::from_iter(writes)}));
        assert_eq!(answer.status, 200, "{}", answer.text());
    }

    fn put(&mut self, key: &str, bytes: usize) {
        let answer = self.http.request_with("PUT", &format!("/vs/raw?key={key}"), "", &vec![b'x'; bytes]);
        assert!(matches!(answer.status, 201 | 204), "{}", answer.text());
    }

    fn hour(&mut self, hour: u64) {
        let session = |n| json!({"op": "set", "key": format!("session/{hour}/{n}"), "value": "s", "ttl_ms": 50});
        let mut writes = vec![
            set(format!("user/{:05}", self.random.below(USERS)), 200),
            set(format!("job/{hour:09}"), 100),
            delete(format!("job/{:09}", hour.wrapping_sub(10))),
            set(format!("document/{hour}"), 5_000),
            delete(format!("document/{}", hour.wrapping_sub(HOURS_A_WEEK))),
            json!({"op": "bump", "key": "visits", "value": "1"}),
        ];
        writes.extend((0..5).map(session));
        self.batch("vs", writes);
        self.batch("cache", (0..5).map(session).chain([set(format!("page/{}", hour % 20), 2_000)]));

        // Clients connect, and some disconnect without sending anything.
        let mut redis = Redis::login(self.server, &self.key);
        assert_eq!(redis.ask(&["EVAL", "return #redis.call('GET', KEYS[1])", "1", "user/00000"]), "200");
        assert!(redis.ask(&["SCAN", "0", "MATCH", "document/*"]).contains("document/"));
        assert_eq!(self.server.client(&self.key).get("/vs/iterate?prefix=job/").status, 200);

        // This makes a checkpoint due, and adds almost nothing to the store.
        let began = Instant::now();
        self.batch("vs", [set("scratch".to_owned(), CHECKPOINT_BYTES), delete("scratch".to_owned())]);
        let age_s = || metric(self.server.private, "insidb_checkpoint_age_seconds");
        wait_for("a checkpoint", || (age_s() <= began.elapsed().as_secs_f64()).then_some(()));
    }

    /// The large writes of the week: files are uploaded, and removed or shortened on the next day, when a tenant leaves too.
    fn evening(&mut self, day: u64) {
        let upload = |n| format!("upload/{n}");
        match day % 7 {
            0 => (0..UPLOADS).for_each(|n| self.put(&upload(n), 256 << 10)),
            1 => {
                self.batch("vs", (0..UPLOADS).map(|n| if n % 2 == 0 { delete(upload(n)) } else { set(upload(n), 8) }));
                let guest = self.server.create_key(&format!("guest{day}"));
                let mut load = Load { http: self.server.client(&guest), key: guest, random: Random::new(0), ..*self };
                for store in ["vs", "cache"] {
                    load.batch(store, (0..50).map(|n| set(n.to_string(), 4_000)));
                }
                let answer = self.server.admin("POST", "/admin/api/delete", &json!({"key": load.key}).to_string());
                assert_eq!(answer.status, 200, "{}", answer.text());
            }
            _ => {}
        }
    }

    /// Waits until the node, which gets no further writes, has a compact store and a footprint that `is_fine`.
    fn settle(&mut self, what: &str, is_fine: impl Fn(&Footprint) -> bool) -> Footprint {
        let mut printed = Instant::now();
        wait_for(what, || {
            let data_bytes = self.http.get("/limits").json()["usage"]["bytes_on_disk"].as_u64().unwrap();
            let now = Footprint::of(self.server);
            if printed.elapsed().as_secs() >= 5 {
                println!("waiting with {data_bytes} bytes of data: {now:?}");
                printed = Instant::now();
            }
            (now.is_compact(data_bytes) && is_fine(&now)).then_some(now)
        })
    }
}

fn set(key: String, value_bytes: usize) -> Value {
    json!({"op": "set", "key": key, "value": "x".repeat(value_bytes)})
}

fn delete(key: String) -> Value {
    json!({"op": "delete", "key": key})
}

#[test]
fn files_descriptors_disk_and_memory_level_off() {
    let (weeks, seed) = (setting("INSIDB_SOAK_WEEKS", 3), setting("INSIDB_SOAK_SEED", 1));
    assert!(weeks >= 2, "INSIDB_SOAK_WEEKS must be at least 2: later weeks are compared with the first");
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &SETTINGS);
    let key = server.create_key("tenant");
    let mut load = Load { server: &server, http: server.client(&key), key, random: Random::new(seed) };
    for first in (0..USERS).step_by(1_000) {
        load.batch("vs", (first..first + 1_000).map(|n| set(format!("user/{n:05}"), 200)));
    }
    let mut first_week = None;
    for week in 0..weeks {
        for day in 7 * week..7 * (week + 1) {
            (0..HOURS_A_DAY).for_each(|hour| load.hour(day * HOURS_A_DAY + hour));
            load.evening(day);
            load.settle("the store to become compact", |_| true);
        }
        let is_level = |now: &Footprint| first_week.as_ref().is_none_or(|first| now.is_level_with(first));
        let footprint = load.settle("the node to return to the level of the first week", is_level);
        println!("week {}: {footprint:?}", week + 1);
        first_week.get_or_insert(footprint);
    }
    let visits = load.http.get("/vs?key=visits").json();
    assert_eq!(visits, json!({"data": (weeks * HOURS_A_WEEK).to_string()}));
}

/// The formula is in docs/operations.md, "Disk". Short keys and members have the most overhead.
#[test]
fn the_smallest_keys_and_members_fit_the_formula_for_the_disk() {
    const ITEMS: u64 = 20_000;
    for call in [
        "'SET', n, ''",
        "'SET', n, '', 'EX', 9999 + n",
        "'SADD', 'k', n",
        "'RPUSH', 'k', ''",
        "'ZADD', 'k', math.random(), n",
    ] {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start_with(dir.path(), &[], &SETTINGS);
        let key = server.create_key("tenant");
        let (mut redis, script) =
            (Redis::login(&server, &key), format!("for n = ARGV[1], ARGV[1] + 499 do redis.call({call}) end"));
        for first in (0..ITEMS).step_by(500) {
            wait_for("a script", || {
                (!redis.ask(&["EVAL", &script, "0", &first.to_string()]).starts_with('-')).then_some(())
            });
        }
        let data_bytes = server.client(&key).get("/limits").json()["usage"]["bytes_on_disk"].as_u64().unwrap();
        let began = Instant::now();
        wait_for("a checkpoint of all data", || {
            redis.ask(&["SET", "scratch", ""]);
            (metric(server.private, "insidb_checkpoint_age_seconds") <= began.elapsed().as_secs_f64()).then_some(())
        });
        let expected = data_bytes..=2 * data_bytes + 64 * ITEMS;
        wait_for(call, || expected.contains(&Footprint::of(&server).store_bytes).then_some(()));
    }
}
