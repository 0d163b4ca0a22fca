//! `insic import --follow` from a source that takes writes of all types in four databases.

#![allow(clippy::print_stdout)]

use std::{
    io::{BufRead, BufReader},
    process::{Child, ChildStderr, Command},
};

use serde_json::json;

use super::{
    Ran, Tenant,
    servers::{Source, Start, assert_equal},
    sources::login,
};
use crate::harness::{
    redis::{Redis, meanwhile},
    wait_for,
};

const DATABASES: [u8; 4] = [0, 1, 2, 9];
/// A user with the rights that hosted services give. It can change nothing.
pub(super) const READER: &str = "ACL SETUSER reader on >pw ~* +@read +select +info +hello +client|tracking";
pub(super) const FOLLOWING: &str = "following the changes";
const AGAIN: &str = "comparing all keys again";

/// Makes random writes from a seed. Keys change their types, and some collections are large.
const WRITE: &str = r"
math.randomseed(ARGV[1])
local r = math.random
for _ = 1, 20 do
  local key, member, stream = 'k' .. r(300), '\255' .. r(400), 's' .. r(8)
  local commands = {
    {'SET', key, member}, {'SET', key, member, 'PX', r(300)}, {'APPEND', key, 'x'}, {'DEL', key}, {'RENAME', key, 'k' .. r(300)},
    {'EXPIRE', key, 5000}, {'PERSIST', key}, {'MOVE', key, r(3) - 1}, {'HSET', key, member, r(9)}, {'SADD', key, member},
    {'ZADD', key, r(99) / 7, member}, {'LPUSH', key, member}, {'RPOP', key}, {'HSET', 'hash', member, r(9)},
    {'ZADD', 'board', r(99) / 7, member}, {'RPUSH', 'list', member}, {'XADD', stream, 'MAXLEN', 150, '*', 'a', member},
    {'XGROUP', 'CREATE', stream, 'g' .. r(2), 0}, {'XREADGROUP', 'GROUP', 'g' .. r(2), 'c' .. r(3), 'COUNT', 1, 'STREAMS', stream, '>'},
  }
  redis.pcall(unpack(commands[r(#commands)]))
end";

/// A running import.
pub(super) struct Following {
    child: Child,
    said: BufReader<ChildStderr>,
}

impl Following {
    pub(super) fn start(tenant: &Tenant, port: u16, options: &[&str]) -> Self {
        let url = format!("redis://reader:pw@127.0.0.1:{port}");
        let mut child = tenant.command(&[&["import", &url, "--follow"], options].concat()).spawn().unwrap();
        Self { said: BufReader::new(child.stderr.take().unwrap()), child }
    }

    #[track_caller]
    pub(super) fn await_line(&mut self, words: &str) -> &mut Self {
        // The import prints its state every ten seconds, so this ends.
        let mut lines = (&mut self.said).lines().map(Result::unwrap).take(20).inspect(|line| println!("{line}"));
        assert!(lines.any(|line| line.contains(words)), "no line has {words:?}");
        self
    }

    pub(super) fn signal(&self, name: &str) {
        assert!(Command::new("kill").args([name, &self.child.id().to_string()]).status().unwrap().success());
    }

    pub(super) fn end(self) -> Ran {
        let said = String::from_iter(self.said.lines().map(|line| line.unwrap() + "\n"));
        let Ran(exit, printed, _) = Ran::of(self.child);
        Ran(exit, printed, said)
    }
}

/// Runs `work` while the source takes writes.
fn under_writes<T>(port: u16, work: impl FnOnce() -> T) -> T {
    let (mut redis, mut seed) = (login(port), 0);
    let mut write = || {
        seed += 1;
        redis.ask(&["SELECT", &DATABASES[seed % DATABASES.len()].to_string()]);
        assert_eq!(redis.ask(&["EVAL", WRITE, "0", &seed.to_string()]), "nil");
    };
    (0..1_000).for_each(|_| write());
    let paced = || {
        write();
        std::thread::park_timeout(std::time::Duration::from_millis(10));
    };
    meanwhile(paced, work)
}

fn stays_equal_through_faults(start: Start) {
    let tenant = Tenant::for_redis();
    let Some((_source, port)) = start(tenant.dir.path(), &[]) else { return };
    let mut redis = login(port);
    redis.pipeline(&[READER]);
    let mut following = under_writes(port, || {
        let mut killed = Following::start(&tenant, port, &["--all-databases"]);
        killed.await_line(FOLLOWING).signal("-KILL");
        killed.child.wait().unwrap();
        Following::start(&tenant, port, &["--all-databases"]).end().is(2, "give --replace");
        let mut following = Following::start(&tenant, port, &["--all-databases", "--replace"]);
        following.await_line(FOLLOWING);
        for (fault, cause) in
            [("CLIENT KILL USER reader", "has ended"), ("SWAPDB 1 9", "swapped"), ("FLUSHDB", "was flushed")]
        {
            redis.pipeline(&[fault]);
            following.await_line(cause).await_line(FOLLOWING);
        }
        following
    });
    // Nothing announces these changes.
    redis.pipeline(&["XADD last 1-1 a 1", "XADD last 1-2 a 2"]);
    let mut ours = Redis::login(&tenant.server, &tenant.key);
    wait_for("the last stream", || (ours.ask(&["XLEN", "last"]) == "2").then_some(()));
    redis.pipeline(&["XGROUP CREATE last g 0", "XREADGROUP GROUP g c STREAMS last >", "XACK last g 1-1"]);
    wait_for("the short keys to expire", || (!redis.eval(HAS_SHORT_KEYS, &["0"]).contains('1')).then_some(()));
    following.signal("-INT");
    following.await_line("finishing");
    following.end().is(0, "both sides are equal");
    assert_equal([&format!("redis://127.0.0.1:{port}"), &tenant.url()], &DATABASES);
}

const HAS_SHORT_KEYS: &str = "
for _, database in ipairs{0, 1, 2, 9} do
  redis.call('SELECT', database)
  for _, key in ipairs(redis.call('KEYS', '*')) do
    local ttl = redis.call('PTTL', key)
    if ttl >= 0 and ttl < 1000 then return 1 end
  end
end
return 0";

#[test]
fn a_copy_of_redis_is_equal_after_kills_cuts_swaps_and_flushes() {
    stays_equal_through_faults(Source::redis);
}

#[test]
fn a_copy_of_valkey_is_equal_after_kills_cuts_swaps_and_flushes() {
    stays_equal_through_faults(Source::valkey);
}

#[test]
fn without_tracking_whole_passes_end_once_the_source_is_quiet() {
    let tenant = Tenant::for_redis();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    login(port).pipeline(&[READER, "ACL SETUSER reader -client|tracking"]);
    let following = under_writes(port, || {
        let mut following = Following::start(&tenant, port, &["--all-databases", "--until-quiet", "3s"]);
        following.await_line("repeats whole passes").await_line(FOLLOWING);
        following
    });
    following.end().is(0, "both sides are equal");
    assert_equal([&format!("redis://127.0.0.1:{port}"), &tenant.url()], &DATABASES);
}

#[test]
fn more_changes_than_memory_holds_end_in_a_new_pass_and_a_key_that_cannot_fit_in_exit_code_1() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let mut redis = login(port);
    redis.pipeline(&[READER, "MSET app:a 1 app:grows 1 app:gone 1 other 1"]);
    tenant.ask(json!(["SET", "kept", "1"]));
    let mut following = Following::start(&tenant, port, &["--match", "app:*", "--prefix", "old/"]);
    following.await_line(FOLLOWING);
    tenant.ask(json!(["INCR", "kept"]));
    let flood = "for n = 1, 600 do local key = 'app:' .. string.rep('x', 65536) .. n redis.call('SET', key, 1) redis.call('DEL', key) end";
    redis.pipeline(&["MULTI", "DEL app:gone", "SETRANGE app:grows 2000000 x", &format!("EVAL \"{flood}\" 0"), "EXEC"]);
    following.await_line(&format!("than the import can remember; {AGAIN}")).await_line(FOLLOWING).signal("-INT");
    following.end().is(1, "1 larger than max_value_size were left out; the sides differ");
    assert_eq!(tenant.ask(json!(["KEYS", "*"])), json!(["kept", "old/app:a"]));
}

#[test]
fn a_target_that_loses_its_cache_is_filled_again() {
    let mut tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    login(port).pipeline(&[READER, "SET durable 1", "SELECT 1", "SET volatile 1 EX 5000"]);
    let mut following = Following::start(&tenant, port, &["--all-databases"]);
    following.await_line(FOLLOWING);
    tenant = tenant.restart();
    following.signal("-INT");
    following.end().is(0, AGAIN).is(0, "both sides are equal");
    assert_equal([&format!("redis://127.0.0.1:{port}"), &tenant.url()], &[0, 1]);
}
