//! A full Cache, as Redis clients see it.

use std::ops::Range;

use resp::request;
use serde_json::json;
use tempfile::tempdir;

use crate::{
    applications::set_cluster_limits,
    batches,
    client::Redis,
    harness::{Client, Server, books::check_hashes, redis::meanwhile, wait_for},
};

/// A connection to the Cache, and the id of its API key.
fn tenant(server: &Server, when_full: &str, bytes_in_memory: u64) -> (Redis, String) {
    let (key, uuid) = server.create_key_with_id(when_full);
    let limits = json!({"bytes_in_memory": bytes_in_memory, "cache_when_full": when_full, "rate_per_second_data_limit": 1_000_000});
    limit(server, &uuid, &limits);
    let mut redis = Redis::login(server, &key);
    redis.ask(&["SELECT", "1"]);
    (redis, uuid)
}

fn limit(server: &Server, uuid: &str, limits: &serde_json::Value) {
    let answer = server.admin("POST", "/admin/limits/set", &json!({"key_uuid": uuid, "limits": limits}).to_string());
    assert_eq!(answer.status, 200, "{}", answer.text());
}

fn pipeline(redis: &mut Redis, commands: &[&[&str]]) -> Vec<String> {
    let mut bytes = Vec::new();
    commands.iter().for_each(|command| request::write(&mut bytes, command));
    redis.send(&bytes);
    commands.iter().map(|_| redis.read().unwrap()).collect()
}

/// Replaces the tenant's keys by 1,200 of ten bytes each, which are more than two steps of eviction remove.
fn fill(redis: &mut Redis) {
    assert_eq!(redis.ask(&["FLUSHDB"]), "OK");
    let keys: Vec<_> = (0..1_200).map(|number| format!("{number:06}")).collect();
    for keys in keys.chunks(300) {
        let command: Vec<_> = ["MSET"].into_iter().chain(keys.iter().flat_map(|key| [key, "vvvv"])).collect();
        assert_eq!(redis.ask(&command), "OK");
    }
}

fn metric(server: &Server, name: &str) -> u64 {
    let mut client = Client::connect(server.private);
    client.send(b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    let page = client.read_answer("GET").unwrap();
    page.text().lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
}

#[test]
fn every_way_to_write_evicts_until_it_fits() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (mut redis, uuid) = tenant(&server, "evict", 12_000);
    let large = "x".repeat(11_000);
    let ways: [(&[&[&str]], &[&str]); 6] = [
        (&[&["SET", "k", &large]], &["OK"]),
        (&[&["APPEND", "k", &large]], &["11000"]),
        (&[&["MSET", "k", &large, "l", "1"]], &["OK"]),
        (&[&["MULTI"], &["SET", "k", &large], &["INCR", "n"], &["EXEC"]], &["OK", "QUEUED", "QUEUED", "[OK 1]"]),
        (&[&["EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", "k", &large]], &["OK"]),
        // Each write is done once, and in its order.
        (
            &[&["INCR", "n"], &["SET", "k", &large], &["SET", "k", "last"], &["INCR", "n"], &["GET", "k"]],
            &["1", "OK", "OK", "2", "last"],
        ),
    ];
    for (commands, replies) in ways {
        fill(&mut redis);
        assert_eq!(pipeline(&mut redis, commands), replies, "{}", commands[0][0]);
    }
    fill(&mut redis);
    let before = metric(&server, "insidb_cache_evicted_keys_total");
    limit(&server, &uuid, &json!({"bytes_in_memory": 102}));
    assert_eq!(pipeline(&mut redis, &[&["SET", "k", "1"], &["DBSIZE"]]), ["OK", "11"], "after the quota was lowered");
    assert_eq!(metric(&server, "insidb_cache_evicted_keys_total") - before, 1_190);
    let evicted = format!("evicted_keys:{}", before + 1_190);
    assert!(redis.ask(&["INFO", "stats"]).contains(&evicted), "the only tenant has all evictions");
}

#[test]
fn a_tenant_far_above_a_lowered_quota_shrinks_with_each_write() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (mut redis, uuid) = tenant(&server, "evict", 1 << 20);
    let script = "for n = ARGV[1], ARGV[1] + 999 do redis.call('SET', n + 100000, 'vvvv') end";
    (0..7).for_each(|page| drop(redis.ask(&["EVAL", script, "0", &(1_000 * page).to_string()])));
    limit(&server, &uuid, &json!({"bytes_in_memory": 102}));
    assert!(redis.ask(&["SET", "k", &"x".repeat(200)]).starts_with("-OOM"), "it never fits");
    let sizes = ["k1", "k2", "k3", "k4"].map(|key| {
        assert_eq!(redis.ask(&["SET", key, "12345678"]), "OK");
        redis.ask(&["DBSIZE"]).parse::<u32>().unwrap().div_ceil(1_000)
    });
    assert_eq!((sizes, &*redis.ask(&["DBSIZE"])), ([5, 3, 1, 1], "10"));
}

#[test]
fn a_full_node_refuses_only_the_writes_that_need_memory() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_CACHE_BYTES_MAX", "1048576")]);
    let (mut redis, _) = tenant(&server, "refuse", 1 << 30);
    assert_eq!(redis.ask(&["MSET", "a", &"x".repeat(1_048_569), "n", "1", "d", "123"]), "OK");
    let commands: [&[&str]; 7] = [
        &["INCR", "new"],
        &["SET", "new", "1"],
        &["INCR", "n"],
        &["DEL", "d"],
        &["SET", "long", "too long"],
        &["INCR", "new"],
        &["INCRBY", "n", "100"],
    ];
    let replies = pipeline(&mut redis, &commands);
    let words: Vec<_> = replies.iter().map(|reply| reply.split(' ').next().unwrap()).collect();
    assert_eq!(words, ["-OOM", "-OOM", "2", "1", "-OOM", "1", "-OOM"]);
    assert_eq!(metric(&server, "insidb_stored_bytes{store=\"cache\"}"), 1_048_576);
}

#[test]
fn set_and_incr_evict_on_a_full_node() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_CACHE_BYTES_MAX", "1048576")]);
    let (mut redis, _) = tenant(&server, "evict", 1 << 30);
    let long = "x".repeat(50_000);
    for number in 0..30 {
        let key = format!("{number}{long}");
        assert_eq!(pipeline(&mut redis, &[&["INCR", &key], &["SET", &number.to_string(), &long]]), ["1", "OK"]);
    }
    assert!(metric(&server, "insidb_stored_bytes{store=\"cache\"}") <= 1_048_576);
    let (mut other, _) = tenant(&server, "refuse", 1 << 30);
    assert_eq!(other.ask(&["SET", "k", &long.repeat(4)]), "OK");
}

/// Sends a command for each key, in which `#` stands for the key.
fn for_each(redis: &mut Redis, command: &str, prefix: &str, numbers: Range<u32>) -> Vec<String> {
    redis.pipeline(&Vec::from_iter(numbers.map(|number| command.replace('#', &format!("{prefix}:{number:05}")))))
}

/// Sets keys with 100 bytes each, if their prefix has one letter.
fn set_each(redis: &mut Redis, prefix: &str, numbers: Range<u32>) {
    assert!(for_each(redis, &format!("SET # {}", "v".repeat(93)), prefix, numbers).iter().all(|reply| reply == "OK"));
}

fn count_lost(redis: &mut Redis, prefix: &str, numbers: Range<u32>) -> usize {
    for_each(redis, "EXISTS #", prefix, numbers).iter().filter(|reply| *reply != "1").count()
}

#[test]
fn only_a_use_protects_a_key_and_a_look_does_not() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (mut redis, uuid) = tenant(&server, "evict", 100 * 200);
    let looks = [
        "TYPE #",
        "TTL #",
        "PEXPIRETIME #",
        "EXISTS #",
        "OBJECT ENCODING #",
        "MEMORY USAGE #",
        "SCAN 0 MATCH # TYPE string",
    ];
    let uses = ["GET #", "STRLEN #", "TOUCH #", "PEXPIRE # 1000000", r#"EVAL "return redis.call('GET', KEYS[1])" 1 #"#];
    let cases = looks.map(|it| ("OFF", it, false)).into_iter().chain(uses.map(|it| ("OFF", it, true)));
    for (no_touch, command, is_use) in
        cases.chain([("ON", uses[0], false), ("ON", uses[2], true), ("ON", uses[4], false)])
    {
        // The keys of each case have no history.
        let prefix = format!("{no_touch}{}", command.replace(|it: char| !it.is_alphabetic(), ""));
        limit(&server, &uuid, &json!({"bytes_in_memory": 200 * (99 + prefix.len())}));
        assert_eq!(redis.pipeline(&["FLUSHDB".to_owned(), format!("CLIENT NO-TOUCH {no_touch}")]), ["OK", "OK"]);
        set_each(&mut redis, &prefix, 0..200);
        for_each(&mut redis, command, &prefix, 0..20);
        set_each(&mut redis, &prefix, 200..300);
        assert_eq!(
            count_lost(&mut redis, &prefix, 0..20),
            if is_use { 0 } else { 20 },
            "{command}, NO-TOUCH {no_touch}"
        );
    }
}

#[test]
fn keys_that_a_follower_reads_stay_and_no_restart_or_failover_forgets_them() {
    let mut cluster = batches::start();
    let key = cluster.create_key(0, "shop").0;
    let limits = json!({"bytes_in_memory": 100 * 5_000, "cache_when_full": "evict", "patience_ms": 30_000, "rate_per_second_data_limit": 1_000_000});
    assert_eq!(set_cluster_limits(&cluster, &key, &limits).status, 200);
    batches::elect(&cluster, 0);
    let (mut writer, mut reader) = (cluster.redis(0, &key, 1), cluster.redis(1, &key, 1));
    set_each(&mut writer, "s", 0..300);
    for round in 0..20 {
        set_each(&mut writer, "p", 500 * round..500 * (round + 1));
        assert!(for_each(&mut reader, "STRLEN #", "s", 0..300).iter().all(|reply| reply == "93"), "round {round}");
    }
    for node in [2, 1, 0] {
        cluster.kill(node);
        cluster.restart(node);
        cluster.await_whole();
    }
    let mut writer = cluster.redis(0, &key, 1);
    set_each(&mut writer, "p", 10_000..20_000);
    assert_eq!(count_lost(&mut writer, "s", 0..300), 0, "nobody has read them since the first restart");
    check_hashes(&cluster);
}

#[test]
fn info_has_the_policy_of_the_database_and_a_full_cache_uses_its_maxmemory() {
    let dir = tempdir().unwrap();
    let limits = [("INSIDB_CACHE_BYTES_MAX", "4MiB"), ("INSIDB_CACHE_OVERHEAD_BYTES_MAX", "4MiB")];
    let server = Server::start_with(dir.path(), &[], &limits);
    let (mut redis, uuid) = tenant(&server, "evict", 1 << 30);
    let field = |redis: &mut Redis, name: &str| {
        redis
            .ask(&["INFO"])
            .lines()
            .find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.to_owned()))
            .unwrap()
    };
    let mut rounds = 0..;
    wait_for("an eviction", || {
        let round = rounds.next()?;
        for_each(&mut redis, "SET # 1 EX 1000", "k", 5_000 * round..5_000 * (round + 1));
        (field(&mut redis, "evicted_keys") != "0").then_some(())
    });
    let [used, stored, most] =
        ["used_memory", "used_memory_dataset", "maxmemory"].map(|it| field(&mut redis, it).parse::<f64>().unwrap());
    assert!(stored < 0.5 * most && (0.95 * most..=most).contains(&used), "{used} and {stored} of {most}");
    for (database, policy) in [("1", "allkeys-lru"), ("0", "noeviction")] {
        redis.ask(&["SELECT", database]);
        assert_eq!(field(&mut redis, "maxmemory_policy"), policy);
        assert_eq!(redis.ask(&["CONFIG", "GET", "maxmemory-policy"]), format!("[maxmemory-policy {policy}]"));
    }
    limit(&server, &uuid, &json!({"bytes_in_memory": 0}));
    assert_eq!(field(&mut redis, "maxmemory"), "1", "0 would mean that there is no limit");
}

#[test]
fn small_writes_do_not_keep_a_large_one_from_its_room() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, uuid) = server.create_key_with_id("shop");
    let limits = json!({"bytes_in_memory": 2 << 20, "cache_when_full": "evict", "patience_ms": 30_000, "rate_per_second_data_limit": 1_000_000});
    limit(&server, &uuid, &limits);
    let [mut small, mut large] = [(); 2].map(|()| Redis::login(&server, &key));
    [&mut small, &mut large].into_iter().for_each(|redis| assert_eq!(redis.ask(&["SELECT", "1"]), "OK"));
    let (mut numbers, page, value) = (0.., "p".repeat(20_000), "v".repeat(1_000_000));
    let write_small = || assert_eq!(small.ask(&["SET", &format!("page:{}", numbers.next().unwrap()), &page]), "OK");
    meanwhile(write_small, || {
        (0..20).for_each(|number| assert_eq!(large.ask(&["SET", &number.to_string(), &value]), "OK"))
    });
}
