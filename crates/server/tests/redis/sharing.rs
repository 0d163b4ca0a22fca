//! What many tenants share on one node: old versions, the Cache's memory, a full listener, and events.

use serde_json::json;
use tempfile::tempdir;

use crate::{
    client::Redis,
    harness::{BASE, Client, Server, wait_for},
    isolation::{set_limits, try_login},
};

const MIB: usize = 1 << 20;

fn in_cache(server: &Server, key: &str) -> Redis {
    let mut redis = Redis::login(server, key);
    assert_eq!(redis.ask(&["SELECT", "1"]), "OK");
    redis
}

fn delete_key(server: &Server, key: &str) {
    assert_eq!(server.admin("POST", "/admin/api/delete", &json!({"key": key}).to_string()).status, 200);
}

/// Stores so many values of 1 MiB. A busy machine may refuse one.
fn fill(redis: &mut Redis, count: usize, letter: &str) {
    for number in 0..count {
        wait_for("a write", || {
            (redis.ask(&["SET", &format!("k{number:02}"), &letter.repeat(MIB)]) == "OK").then_some(())
        });
    }
}

#[test]
fn a_long_value_follows_its_key_through_a_transaction_and_a_restart() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, long) = (server.create_key("tenant"), "v".repeat(5_000));
    let mut redis = Redis::login(&server, &key);
    assert_eq!(redis.ask(&["MSET", "a", &long, "b", &"w".repeat(5_000)]), "OK");
    let commands = ["MULTI", "EXPIRE a 900", "RENAME a b", "RENAME b c", "STRLEN c", "COPY c d", "APPEND d !", "EXEC"];
    assert_eq!(redis.pipeline(&commands).pop().unwrap(), "[1 OK OK 5000 1 5001]");
    server.kill();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &key);
    assert_eq!(
        redis.pipeline(&["EXISTS a b", "PERSIST c", "MEMORY USAGE c", "GETRANGE d -2 -1"]),
        ["0", "1", "5001", "v!"]
    );
    assert!(redis.ask(&["GET", "c"]) == long);
    assert_eq!(redis.pipeline(&["MULTI", "SET d x", "RENAME c d", "DBSIZE", "EXEC"]).pop().unwrap(), "[OK OK 1]");
}

#[test]
fn a_slow_snapshot_keeps_old_versions_only_as_its_tenants_memory() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_WORK_BYTES_IN_FLIGHT_MAX", "256MiB")]);
    let [slow, neighbour] = ["slow", "neighbour"].map(|name| server.create_key(name));
    let [mut own, mut other] = [&slow, &neighbour].map(|key| in_cache(&server, key));
    fill(&mut own, 30, "a");
    fill(&mut other, 60, "a");
    let held_mib = || server.client(&slow).get("/stats").json()["memory_bytes"].as_u64().unwrap() >> 20;
    let mut watcher = Client::connect(server.public);
    let request = format!("GET {BASE}/cache/watch?snapshot=true HTTP/1.1\r\nHost: x\r\nAuthorization: {slow}\r\n\r\n");
    watcher.send(request.as_bytes()).unwrap();
    wait_for("an unread event", || (held_mib() > 0).then_some(()));

    // The neighbour's writes cost nothing while the tenant's own keys are unchanged.
    fill(&mut other, 30, "b");
    assert!(held_mib() < 10);
    assert_eq!(own.ask(&["SET", "k29", "new"]), "OK");
    wait_for("the old versions to be charged", || {
        fill(&mut other, 2, "c");
        (held_mib() >= 10).then_some(())
    });
    fill(&mut other, 70, "d");
    wait_for("the view to be dropped", || (held_mib() < 10).then_some(()));
    let events = String::from_utf8(watcher.read_to_close()).unwrap();
    assert!(events.contains("event: reset") && !events.contains("event: live"));
}

#[test]
fn short_keys_leave_a_neighbour_the_memory_for_its_quota() {
    let dir = tempdir().unwrap();
    let settings = ["CACHE_BYTES_MAX", "CACHE_OVERHEAD_BYTES_MAX"].map(|name| format!("INSIDB_{name}"));
    let server = Server::start_with(dir.path(), &[], &settings.each_ref().map(|name| (&**name, "4MiB")));
    let keys = ["careless", "quiet"].map(|name| server.create_key(name));
    keys.iter().for_each(|key| set_limits(&server, key, json!({"bytes_in_memory": 2 * MIB})));
    let [mut careless, mut quiet] = keys.each_ref().map(|key| in_cache(&server, key));
    let script = "for i = 1, 200 do redis.call('SET', ARGV[1] * 200 + i, ARGV[2], 'EX', 3600) end";
    let fill = |redis: &mut Redis, value: &str| {
        let replies = (0..).map(|round: u32| redis.ask(&["EVAL", script, "0", &round.to_string(), value]));
        replies.into_iter().find(|reply| reply.starts_with("-OOM")).unwrap()
    };
    // The node learns the quotas within a moment.
    wait_for("the neighbour to reach its quota", || {
        assert!(fill(&mut careless, "1").contains("cache_overhead_bytes_max"));
        let has_room = !fill(&mut quiet, &"v".repeat(200)).contains("cache_overhead_bytes_max");
        [&mut careless, &mut quiet].into_iter().for_each(|redis| drop(redis.ask(&["FLUSHDB"])));
        has_room.then_some(())
    });
}

#[test]
fn idempotency_records_count_as_their_tenants_memory() {
    let dir = tempdir().unwrap();
    let settings = [("INSIDB_CACHE_BYTES_MAX", "1MiB"), ("INSIDB_CACHE_OVERHEAD_BYTES_MAX", "512KiB")];
    let server = Server::start_with(dir.path(), &[], &settings);
    let [careless, quiet] = ["careless", "quiet"].map(|name| server.create_key(name));
    let writes: Vec<_> = (0..100).map(|n| json!({"op": "delete", "key": format!("k{n}")})).collect();
    let body = json!({"writes": writes}).to_string();
    let delete = |client: &mut Client, number: u32| {
        client.request_with("POST", "/cache/batch", &format!("Idempotency-Key: {number}\r\n"), body.as_bytes())
    };
    let mut client = server.client(&careless);
    assert!(
        (0..20_000).any(|number| delete(&mut client, number).text().contains("memory")),
        "the records have no bound"
    );
    assert_eq!(client.request("POST", "/cache/batch", &body).status, 200);
    assert_eq!(delete(&mut server.client(&quiet), 0).status, 200);
    assert_eq!(in_cache(&server, &quiet).ask(&["SET", "k", "v"]), "OK");
}

#[test]
fn a_hundred_tenants_log_in_together_at_a_full_listener() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_CONNECTIONS_MAX", "600")]);
    let (careless, keys) =
        (server.create_key("careless"), Vec::from_iter((0..100).map(|n| server.create_key(&format!("t{n}")))));
    let _held: Vec<_> = (0..600).map(|_| try_login(&server, &careless).unwrap()).collect();
    // A connection that has not logged in after a second is closed, which a slow machine can cause.
    wait_for("all logins", || {
        let mut clients: Vec<_> = keys.iter().map(|_| Redis::connect(server.resp.unwrap())).collect();
        drop(try_login(&server, &keys[0]));
        clients.iter_mut().zip(&keys).for_each(|(client, key)| client.send(format!("AUTH {key}\r\n").as_bytes()));
        clients.iter_mut().all(|client| client.read().as_deref() == Some("OK")).then_some(())
    });
}

#[test]
fn a_deleted_tenants_idle_connections_end_and_wake_nobody_else() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_IDLE_TIMEOUT_MS", "1000")]);
    let (quiet, quiet_id) = server.create_key_with_id("quiet");
    let mut subscriber = Redis::login(&server, &quiet);
    subscriber.ask(&["SUBSCRIBE", "news"]);
    let used_us = || {
        let stats = server.admin("GET", &format!("/admin/insight/stats?key_uuid={quiet_id}"), "").json();
        stats["tenants"][0]["total"]["processor_us"].as_u64().unwrap()
    };
    // The subscriber's connection runs once more, when it becomes idle.
    wait_for("a deletion that costs the neighbour nothing", || {
        let (before, key) = (used_us(), server.create_key("deleted"));
        let mut idle = Redis::login(&server, &key);
        delete_key(&server, &key);
        assert_eq!(idle.read(), None);
        (used_us() == before).then_some(())
    });
    assert_eq!(subscriber.ask(&["PING"]), "[pong ]");
}

#[test]
fn the_scripts_of_many_tenants_run_at_once() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_WORK_BYTES_IN_FLIGHT_MAX", "256MiB")]);
    let tenants =
        Vec::from_iter((0..12).map(|number| Redis::login(&server, &server.create_key(&format!("t{number}")))));
    std::thread::scope(|threads| {
        for mut redis in tenants {
            threads.spawn(move || {
                for _ in 0..3 {
                    let reply = redis.ask(&["EVAL", "for _ = 1, 300000 do end return 1", "0"]);
                    assert!(!reply.contains("work_bytes_in_flight_max"), "{reply}");
                }
            });
        }
    });
}

#[test]
fn a_script_that_outgrows_a_small_heap_takes_effect_once() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    set_limits(&server, &key, json!({"patience_ms": 30_000}));
    let mut redis = Redis::login(&server, &key);
    let grow =
        "local function grow() local s = ('x'):rep(1e6) return #(s..s..s..s..s..s) end redis.call('INCR', 'runs')";
    let ends = [
        "return grow()",
        "return select(2, pcall(grow))",
        "return select(2, xpcall(grow, tostring))",
        "return select(2, coroutine.resume(coroutine.create(grow)))",
        "return coroutine.wrap(grow)()",
        "local size load(function() size = grow() end) return size",
    ];
    for (runs, end) in (1..).zip(ends) {
        assert_eq!(redis.ask(&["EVAL", &format!("{grow} {end}"), "0"]), "6000000", "{end}");
        assert_eq!(redis.ask(&["GET", "runs"]), runs.to_string());
    }
    assert!(redis.ask(&["EVAL", "local s = ('x'):rep(1e6) return {s, s, s}", "0"]).len() > 3_000_000);
}
