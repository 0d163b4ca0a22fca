//! An import destroys nothing on either side, even after a fault or with the steps in the wrong order.

use serde_json::json;

use super::{
    Tenant,
    follow::{FOLLOWING, Following, READER},
    relay::before,
    servers::{Source, Start},
    sources::login,
};
use crate::harness::{cluster::free_port, redis::Redis, wait_for};

const FOREIGN: &str = "another client has changed";
const EMPTY: &str = "the source has no keys";

fn figure(redis: &mut Redis, name: &str) -> u64 {
    redis.ask(&["INFO"]).split_once(&format!("\n{name}:")).unwrap().1.lines().next().unwrap().parse().unwrap()
}

#[test]
fn reads_fit_the_sources_free_memory() {
    let tenant = Tenant::for_redis();
    let fill = "local data = string.rep('x', 30000)
        for n = 1, 5000 do redis.call('RPUSH', 'skewed', n) end
        for n = 1, 120 do
          redis.call('SET', 'string' .. n, data) redis.call('HSET', 'job' .. n, 'a', data) redis.call('SADD', 'short', n .. data)
          redis.call('RPUSH', 'skewed', data) redis.call('XADD', 'stream', '*', 'a', data)
        end";
    for start in [Source::redis as Start, Source::valkey] {
        let Some((_source, port)) = start(tenant.dir.path(), &["--maxmemory-policy", "allkeys-lru"]) else { return };
        let mut redis = login(port);
        redis.pipeline(&[READER]);
        redis.eval(fill, &["0"]);
        let bytes_max = figure(&mut redis, "used_memory") + 2_000_000;
        redis.ask(&["CONFIG", "SET", "maxmemory", &bytes_max.to_string()]);
        tenant.run(&["import", &format!("redis://reader:pw@127.0.0.1:{port}"), "--dry-run"]).is_quiet("243 keys");
        assert_eq!(figure(&mut redis, "evicted_keys"), 0);
    }
}

#[test]
fn evicted_keys_are_not_counted_as_expired() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &["--maxmemory-policy", "volatile-lru"]) else {
        return;
    };
    for moment in ["SCAN", "TYPE"] {
        let mut redis = login(port);
        redis.pipeline(&["SET kept 1", "SET a 1 EX 5000", "SET b 1 EX 5000"]);
        let port =
            before(port, moment, move || drop(redis.pipeline(&["CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"])));
        let ran = tenant.run(&["import", &format!("redis://127.0.0.1:{port}")]);
        assert!(!ran.is(1, "2 that the source has probably evicted").is(1, "maxmemory").1.contains("expired"));
    }
}

#[test]
fn a_read_that_cannot_fit_is_refused() {
    let tenant = Tenant::for_redis();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &["--maxmemory-policy", "allkeys-lru"]) else {
        return;
    };
    let (mut redis, url) = (login(port), format!("redis://127.0.0.1:{port}"));
    for write in ["SET", "RPUSH"] {
        redis.pipeline(&["FLUSHALL", "CONFIG SET maxmemory 0"]);
        redis.eval("redis.call(ARGV[1], 'large', string.rep('x', 3000000))", &["0", write]);
        let bytes_max = figure(&mut redis, "used_memory") + 1_000_000;
        redis.ask(&["CONFIG", "SET", "maxmemory", &bytes_max.to_string()]);
        tenant.run(&["import", &url]).is(3, "would evict keys");
        assert_eq!(figure(&mut redis, "evicted_keys"), 0);
    }
    redis.pipeline(&["CONFIG SET maxmemory 1"]);
    tenant.run(&["import", &url, "--dry-run"]).is(3, "is at its maxmemory");
    tenant.run(&["import", &url]).is(0, "warning: the source is at its maxmemory");
}

#[test]
fn the_target_keeps_what_the_source_evicts_for_a_read() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &["--maxmemory-policy", "volatile-lru"]) else {
        return;
    };
    tenant.ask(json!(["SET", "a", "1"]));
    for options in [&[][..], &["--follow", "--until-quiet", "1s"], &["--dry-run"]] {
        let mut redis = login(port);
        redis.pipeline(&["SET kept 1", "SET a 1 EX 5000"]);
        let evict = move || drop(redis.pipeline(&["CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"]));
        let url = format!("redis://127.0.0.1:{}", before(port, "TYPE", evict));
        tenant.run(&[&["import", &url, "--replace"], options].concat()).is(1, "keeps its copies");
        assert_eq!(tenant.ask(json!(["GET", "a"])), "1");
    }
}

#[test]
fn follow_stops_at_any_write_of_a_switched_application() {
    let tenant = Tenant::for_redis();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let (mut redis, mut ours) = (login(port), Redis::login(&tenant.server, &tenant.key));
    redis.pipeline(&[READER, "SET a 1"]);
    redis.eval("for n = 1, 1100 do redis.call('RPUSH', 'jobs', n) end", &["0"]);
    for writes in
        [&["SET a 2"][..], &["DEL a"], &["LPOP jobs"], &["EXPIRE jobs 5000"], &["FLUSHDB"], &["SELECT 7", "SET b 1"]]
    {
        let mut following = Following::start(&tenant, port, &["--all-databases", "--replace"]);
        following.await_line(FOLLOWING).signal("-STOP");
        ours.pipeline(writes);
        let written = (tenant.contents(), tenant.usage());
        redis.pipeline(&["APPEND a 1", "RPUSH jobs new"]);
        following.signal("-CONT");
        following.end().is(1, FOREIGN);
        // The import need not hear of another database before it writes to this one.
        assert!(if writes.len() == 1 {
            (tenant.contents(), tenant.usage()) == written
        } else {
            ours.ask(&["EXISTS", "b"]) == "1"
        });
    }
}

#[test]
fn a_write_that_overtakes_the_imports_own_is_kept() {
    let mut tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let node = tenant.server.public.port();
    let long = format!("SETRANGE k {}", 100 << 10);
    for (source, write, condition) in [
        ("SET k src", "SET k", "if_revision"),
        ("SET k src", &long, "if_revision"),
        ("HSET k f src", "HSET k f", "table.remove"),
        ("SET other 1", "SET k", "if_revision"),
    ] {
        let mut ours = Redis::login(&tenant.server, &tenant.key);
        login(port).pipeline(&[READER, "FLUSHALL", source]);
        ours.pipeline(&["DEL k", &format!("{write} old")]);
        let overtaking = format!("{write} app");
        let overtake = move || drop(ours.pipeline(&[&overtaking]));
        tenant.server.public.set_port(before(node, condition, overtake));
        Following::start(&tenant, port, &["--replace"]).end().is(1, FOREIGN);
        let read: &[&str] = if write.starts_with('H') { &["HGET", "k", "f"] } else { &["GETRANGE", "k", "-3", "-1"] };
        assert_eq!(Redis::login(&tenant.server, &tenant.key).ask(read), "app");
    }
}

#[test]
fn a_write_that_the_watch_has_missed_in_a_restart_is_kept() {
    let mut tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    login(port).pipeline(&[READER, "SET a 1"]);
    let mut following = Following::start(&tenant, port, &[]);
    following.await_line(FOLLOWING).signal("-STOP");
    tenant = tenant.restart();
    tenant.ask(json!(["SET", "a", "2"]));
    following.signal("-CONT");
    following.end().is(1, FOREIGN);
    assert_eq!(tenant.ask(json!(["GET", "a"])), "2");
}

#[test]
fn a_source_that_restarts_with_less_takes_nothing_back() {
    let tenant = Tenant::start();
    for (saved, rights, option, (exit, words), value) in [
        ("PING", "+info", None, (3, EMPTY), "new"),
        ("SET a old", "+info", None, (3, "may have lost writes"), "new"),
        ("SET other 1", "-info", None, (3, "may have lost writes"), "new"),
        ("SET a new", "+info", None, (0, "are equal"), "new"),
        ("SET a old", "+info", Some("--trust-source"), (0, "are equal"), "old"),
    ] {
        let user = ["--user", "reader", "on", ">pw", "~*", "+@all", rights];
        let Some((source, port)) = Source::redis(tenant.dir.path(), &user) else { return };
        login(port).pipeline(&["FLUSHALL", saved, "SAVE", "SET a new"]);
        let mut following = Following::start(&tenant, port, &[&["--replace"], option.as_slice()].concat());
        following.await_line(FOLLOWING);
        drop(source);
        let _source = Source::redis_at(tenant.dir.path(), port, &user);
        following.signal("-INT");
        following.end().is(exit, words);
        assert_eq!(tenant.ask(json!(["GET", "a"])), value);
    }
}

#[test]
fn an_empty_selection_empties_the_target_only_with_the_flag() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let (mut redis, url) = (login(port), format!("redis://reader:pw@127.0.0.1:{port}"));
    redis.pipeline(&[READER, "SET session 1"]);
    let mut following = Following::start(&tenant, port, &[]);
    following.await_line(FOLLOWING);
    // A queue may run empty.
    for (write, keys) in [("DEL session", 0), ("SET session 1", 1)] {
        redis.pipeline(&[write]);
        wait_for(write, || (tenant.ask(json!(["DBSIZE"])) == keys).then_some(()));
    }
    redis.pipeline(&["FLUSHALL"]);
    following.end().is(3, EMPTY);
    redis.pipeline(&["SET health 1"]);
    tenant.run(&["import", &url, "--replace", "--match", "s*"]).is(3, EMPTY);
    redis.pipeline(&["ACL SETUSER reader -info"]);
    tenant.run(&["import", &format!("{url}/2"), "--replace"]).is(3, EMPTY).is(3, "1 in database 0");
    let flushed = before(port, "TYPE", move || drop(redis.pipeline(&["FLUSHALL"])));
    tenant.run(&["import", &format!("redis://127.0.0.1:{flushed}"), "--replace"]).is(3, EMPTY);
    tenant.run(&["import", &url, "--replace", "--trust-source"]).is(0, "1 that the source lacks were removed");
}

#[test]
fn a_source_that_is_the_target_is_refused() {
    let tenant = Tenant::for_redis();
    let url = &tenant.url()[..];
    tenant.ask(json!(["SET", "a", "1"]));
    for command in [
        &["import", url][..],
        &["import", url, "--prefix", "a", "--replace"],
        &["import", url, "--all-databases", "--replace", "--follow"],
        &["export", "--to", url, "--replace"],
    ] {
        tenant.run(command).is(3, "the source is the target");
    }
    tenant.run(&["import", url, "--trust-source"]).is(0, "1 keys imported");
    tenant.run(&["--database", "3", "import", url]).is(0, "1 keys imported");
    tenant.run(&["import", url, "--match", "a*", "--prefix", "copy/"]).is(0, "2 keys imported");
    let neighbour = url.replace(&tenant.key, &tenant.server.create_key("neighbour"));
    tenant.run(&["export", "--to", &format!("{neighbour}/0")]).is(0, "2 keys exported");
}

#[test]
fn a_node_of_a_cluster_is_whole_only_with_all_slots() {
    let tenant = Tenant::start();
    let settings = ["--cluster-enabled", "yes", "--cluster-port", &free_port().to_string()];
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &settings) else { return };
    let mut redis = login(port);
    redis.pipeline(&[READER, "CLUSTER ADDSLOTSRANGE 0 16383"]);
    wait_for("the cluster", || (redis.ask(&["SET", "a", "1"]) == "OK").then_some(()));
    let follow = || Following::start(&tenant, port, &["--all-databases", "--replace", "--until-quiet", "100ms"]).end();
    follow().is(3, "+cluster|nodes");
    redis.pipeline(&["ACL SETUSER reader +cluster|nodes"]);
    assert!(!follow().is(0, "1 keys imported").2.contains("warning"));
    redis.pipeline(&["CLUSTER DELSLOTS 7", "ACL SETUSER reader -info"]);
    follow().is(3, "one shard");
}
