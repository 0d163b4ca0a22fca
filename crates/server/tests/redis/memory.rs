//! Nodes with the smallest budgets, whose Cache is full.

use std::{path::Path, process::Command, thread};

use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use crate::{
    applications::{set_cluster_limits, set_limits},
    client::Redis,
    harness::{Server, books::check_hashes, cluster::Cluster, redis::meanwhile, wait_for},
};

fn limits(when_full: &str) -> Value {
    json!({"patience_ms": 30_000, "max_value_size": 16 << 20, "bytes_in_memory": 1 << 30, "cache_when_full": when_full, "rate_per_second_data_limit": 1_000_000})
}

fn start_smallest(when_full: &str) -> (TempDir, Server, String, Redis) {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_MEMORY", "128MiB")]);
    let key = server.create_key("tenant");
    assert_eq!(set_limits(&server, &key, &limits(when_full)).status, 200);
    let redis = Redis::login(&server, &key);
    (dir, server, key, redis)
}

/// Sets 100 kB of new keys, which are scattered among the earlier ones.
fn set_keys(redis: &mut Redis, round: u32) {
    let keys = Vec::from_iter((0..250).map(|at| (250 * round + at).reverse_bits().to_string()));
    let value = "v".repeat(400);
    assert_eq!(
        redis.ask(&Vec::from_iter(["MSET"].into_iter().chain(keys.iter().flat_map(|key| [key.as_str(), &value])))),
        "OK"
    );
}

fn fill(redis: &mut Redis, rounds: u32) {
    (0..rounds).for_each(|round| set_keys(redis, round));
    let keys: u32 = redis.ask(&["DBSIZE"]).parse().unwrap();
    assert!((200 * rounds..250 * rounds).contains(&keys), "{keys} keys");
}

fn check_peak(process: u32, budget_mib: u64) {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let kib: u64 = status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap().parse().unwrap();
    println!("the peak is {} of {budget_mib} MiB", kib >> 10);
    assert!(kib >> 10 < budget_mib, "the peak is {} MiB", kib >> 10);
}

#[test]
fn eight_clients_use_the_largest_value_beside_a_full_cache() {
    let (dir, server, key, mut redis) = start_smallest("evict");
    redis.ask(&["SELECT", "1"]);
    fill(&mut redis, 480);
    assert!(redis.ask(&["INFO"]).contains("insidb_max_value_size:2097152"));

    let value = "v".repeat(2 << 20);
    let work = |name: String| {
        let mut redis = Redis::login(&server, &key);
        let commands = "SET @ $; GETDEL @; MULTI; RPUSH @ $; EXEC; LPOP @; SADD @ $; SPOP @; ZADD @ 1 $; ZPOPMIN @; \
            XADD @ 1 f $; XRANGE @ - +; DEL @; \
            EVAL return(redis.call('HSET','@','f',ARGV[1])) 0 $; EVAL return(redis.call('HGETALL','@')) 0";
        let replies = commands.split("; ").map(|command| {
            let command = command.replace('@', &name);
            let reply =
                redis.ask(&Vec::from_iter(command.split(' ').map(|arg| if arg == "$" { &value[16..] } else { arg })));
            assert!(!reply.starts_with('-'), "{command}: {reply}");
            reply.len() / (value.len() - 16)
        });
        assert_eq!(replies.sum::<usize>(), 6);
    };
    thread::scope(|scope| (0..8).for_each(|number| _ = scope.spawn(move || work(format!("k{number}")))));
    check_peak(server.pid(), 128);

    server.kill();
    check_peak(Server::start_with(dir.path(), &[], &[("INSIDB_MEMORY", "128MiB")]).pid(), 128);
}

/// This budget has the largest values for its size. The names of members are keys of the store, which checkpoints and compaction load.
#[test]
fn tenants_use_the_largest_names_beside_a_full_cache() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_MEMORY", "512MiB")]);
    let login = |name: &str| {
        let key = server.create_key(name);
        let mut limits = limits("evict");
        limits["bytes_on_disk"] = json!(1 << 30);
        assert_eq!(set_limits(&server, &key, &limits).status, 200);
        Redis::login(&server, &key)
    };
    let mut redis = login("cache");
    redis.ask(&["SELECT", "1"]);
    fill(&mut redis, 2_400);

    let mut tenants = Vec::from_iter((0..4).map(|number| login(&format!("t{number}"))));
    for name in ["a", "b", "c", "d"].map(|letter| letter.repeat(16 << 20)) {
        let commands = [&["ZADD", "z", "1", &name][..], &["HSET", "h", &name, &name], &["DEL", "z", "h"]];
        let work = |redis: &mut Redis| assert_eq!(commands.map(|command| redis.ask(command)), ["1", "1", "2"]);
        thread::scope(|scope| tenants.iter_mut().for_each(|redis| _ = scope.spawn(move || work(redis))));
    }
    check_peak(server.pid(), 512);
}

#[test]
fn large_replies_and_an_export_work_beside_a_full_cache() {
    let (_dir, server, key, mut redis) = start_smallest("refuse");
    redis.ask(&["SELECT", "1"]);
    (0..).find(|number| redis.ask(&["SET", &format!("{number}"), &"v".repeat(200_000)]) != "OK");
    redis.ask(&["SELECT", "0"]);

    // Its JSON is six times as long.
    assert_eq!(redis.ask(&["SET", "zeros", &"\0".repeat(2 << 20)]), "OK");
    for name in ["a", "b", "c", "d", "e", "f"] {
        assert_eq!(redis.ask(&["RPUSH", name, &name.repeat(2 << 20)]), "1");
        assert_eq!(redis.ask(&["HSET", "hash", name, &name.repeat(2 << 20)]), "1");
    }
    let reply = redis.ask(&["HGETALL", "hash"]);
    assert!(reply.len() > 12 << 20, "{reply:.200}");
    let mut insic = Command::new(Path::new(env!("CARGO_BIN_EXE_insid")).with_file_name("insic"));
    let export = insic
        .args(["--url", &format!("http://{}", server.public), "export"])
        .env("INSIDB_API_KEY", &key)
        .output()
        .unwrap();
    assert!(export.status.success() && export.stdout.len() > 36 << 20, "{}", String::from_utf8_lossy(&export.stderr));
    check_peak(server.pid(), 128);
}

#[test]
fn scripts_and_pages_stay_within_the_smallest_budget() {
    let (_dir, server, key, mut redis) = start_smallest("refuse");
    for script in ["return #string.rep('x', 2e8)", "local s = 'x' while true do s = s .. s end"] {
        assert!(redis.eval(script, &["0"]).contains("memory"));
    }
    (0..20).for_each(|number| assert_eq!(redis.ask(&["SET", &format!("k{number}"), &"v".repeat(1 << 20)]), "OK"));
    assert_eq!(server.client(&key).get("/vs/iterate?prefix=k&entries=true").status, 200);
    check_peak(server.pid(), 128);
}

#[test]
fn deadlines_do_not_take_a_full_cache_beyond_its_budget() {
    let (_dir, server, key, mut redis) = start_smallest("refuse");
    redis.ask(&["SELECT", "1"]);
    // The row of a deadline repeats its key.
    let name = |number: usize| format!("{number:<100}").repeat(1_000);
    let keys = (0..).take_while(|number| redis.ask(&["SET", &name(*number), "v"]) == "OK").count();
    let mut expire = |number| redis.ask(&["EXPIRE", &name(number), "1000"]);
    let timed = (0..keys).take_while(|number| expire(*number) == "1").count();
    assert!((keys / 16..keys / 2).contains(&timed), "{timed} of {keys}");
    assert!(expire(timed).starts_with("-OOM"));
    assert_eq!(expire(0), "1");

    assert_eq!(set_limits(&server, &key, &limits("evict")).status, 200);
    (timed..keys).for_each(|number| assert!(!expire(number).starts_with('-')));
    check_peak(server.pid(), 128);
}

#[test]
fn expired_keys_give_way_before_a_write_is_refused() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_CACHE_BYTES_MAX", "1MiB")]);
    let (mut redis, value) = (Redis::login(&server, &server.create_key("tenant")), "v".repeat(600_000));
    redis.ask(&["SELECT", "1"]);
    for key in (0..10).map(|number| number.to_string()) {
        assert_eq!(redis.ask(&["SET", &key, &value, "PX", "1"]), "OK");
        wait_for("the key to expire", || (redis.ask(&["EXISTS", &key]) == "0").then_some(()));
    }
}

#[test]
fn a_node_rejoins_a_full_cache_under_writes() {
    let mut cluster = Cluster::start_with(3, "memory = '192MiB'");
    let (leader, (key, _)) = (cluster.leader(), cluster.create_key(0, "tenant"));
    assert_eq!(set_cluster_limits(&cluster, &key, &limits("evict")).status, 200);
    let (mut redis, mut rounds, follower) = (cluster.redis(leader, &key, 1), 800.., (leader + 1) % 3);
    fill(&mut redis, rounds.start);
    cluster.await_whole();
    meanwhile(
        || set_keys(&mut redis, rounds.next().unwrap()),
        || {
            cluster.kill(follower);
            cluster.restart(follower);
        },
    );
    cluster.await_whole();
    check_hashes(&cluster);
    assert!(redis.ask(&["DBSIZE"]).parse::<u32>().unwrap() > 160_000);
    (0..3).for_each(|node| check_peak(cluster.pid(node), 192));
}

#[test]
fn a_command_whose_arguments_can_never_fit_is_refused_before_it_is_held() {
    let (_dir, server, _, mut redis) = start_smallest("evict");
    redis.ask(&["SELECT", "1"]);
    fill(&mut redis, 480);
    let members = Vec::from_iter((0..500_000).map(|number| number.to_string()));
    let command =
        Vec::from_iter(["ZADD", "ranking"].into_iter().chain(members.iter().flat_map(|member| ["1", member])));
    let refusal = redis.ask(&command);
    assert!(refusal.starts_with("-ERR") && refusal.contains("`memory`") && !refusal.contains("again"), "{refusal}");
    assert_eq!(redis.ask(&["ZCARD", "ranking"]), "0");
    check_peak(server.pid(), 128);
}

#[test]
fn the_kernel_holds_little_input_for_clients_that_wait_for_memory() {
    let (_dir, server, key, _) = start_smallest("evict");
    let (port, value) = (format!(":{:04X}", server.resp.unwrap().port()), "v".repeat(2 << 20));
    let unread_bytes = || {
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let rows = sockets.lines().map(|line| Vec::from_iter(line.split_whitespace()));
        rows.filter(|row| row[1].ends_with(&port)).map(|row| u64::from_str_radix(&row[4][9..], 16).unwrap()).sum()
    };
    let upload = || {
        let mut redis = Redis::login(&server, &key);
        redis.ask(&["SELECT", "1"]);
        (0..2).for_each(|_| assert_eq!(redis.ask(&["SET", "key", &value]), "OK"));
    };
    let mut peak_bytes = 0;
    meanwhile(
        || peak_bytes = u64::max(peak_bytes, unread_bytes()),
        || thread::scope(|scope| (0..60).for_each(|_| _ = scope.spawn(upload))),
    );
    assert!((1..20 << 20).contains(&peak_bytes), "{peak_bytes} bytes");
}
