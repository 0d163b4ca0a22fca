//! What a careless tenant holds, and what is left for a quiet one.

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::{
    client::Redis,
    harness::{Client, Server, wait_for},
};

const MIB: usize = 1 << 20;

pub(crate) fn try_login(server: &Server, key: &str) -> Result<Redis, String> {
    let mut redis = Redis::connect(server.resp.unwrap());
    let reply = redis.ask(&["AUTH", key]);
    if reply == "OK" { Ok(redis) } else { Err(reply) }
}

pub(crate) fn set_limits(server: &Server, key: &str, limits: Value) {
    let answer = server.admin("POST", "/admin/limits/set", &json!({"api_key": key, "limits": limits}).to_string());
    assert_eq!(answer.status, 200, "{}", answer.text());
}

fn narrow_alias(server: &Server, key: &str) -> String {
    let granted = server.client(key).post("/alias/grant", json!({"read": ["a"], "write": []}));
    granted.json()["alias"].as_str().unwrap().to_owned()
}

#[test]
fn a_tenant_with_few_connections_gets_the_reserve_and_keeps_it() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_CONNECTIONS_MAX", "40")]);
    let [careless, quiet] = ["careless", "quiet"].map(|name| server.create_key(name));
    let over_redis: Vec<_> = (0..).map_while(|_| try_login(&server, &careless).ok()).collect();
    let is_served = |mut client: Client| (client.get("/limits").status == 200).then_some(client);
    let over_http: Vec<_> = (0..).map_while(|_| is_served(server.client(&careless))).collect();
    assert_eq!((over_redis.len(), over_http.len()), (40, 40));

    let (mut redis, mut client) = (Redis::login(&server, &quiet), is_served(server.client(&quiet)).unwrap());
    let _silent: Vec<_> =
        (0..100).map(|_| (Redis::connect(server.resp.unwrap()), Client::connect(server.public))).collect();
    assert_eq!(Client::connect(server.public).get("/readyz").status, 200);
    assert_eq!(Redis::login(&server, &quiet).ask(&["SET", "k", "v"]), "OK");
    assert_eq!((&*redis.ask(&["PING"]), client.get("/vs?key=k").status), ("PONG", 200));
}

#[test]
fn an_api_keys_limit_covers_both_ports_and_its_aliases() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("limited");
    let (alias, mut client) = (narrow_alias(&server, &key), server.client(&key));
    wait_for("one connection", || (client.get("/stats").json()["connections"] == 1).then_some(()));
    set_limits(&server, &key, json!({"connections": 2}));
    assert_eq!(client.get("/limits").json()["max_limits"]["connections"], 2);
    let second = Redis::login(&server, &alias);
    let refusal = try_login(&server, &key).err().unwrap();
    assert_eq!(refusal, "-ERR max number of clients reached: this API key may have 2 on each node; close one");
    let refused = server.client(&alias).get("/ping");
    assert_eq!((refused.status, refused.header("connection")), (503, Some("close")));
    drop(second);
    let _second = wait_for("a free place", || try_login(&server, &key).ok());
    set_limits(&server, &key, json!({"connections": 0}));
    assert!(try_login(&server, &key).is_ok());
    assert_eq!(client.get("/limits").json()["max_limits"].get("connections"), None);
}

#[test]
fn what_idle_connections_keep_counts_against_their_tenants_share() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_BODY_BYTES_IN_FLIGHT_MAX", "40MiB")]);
    let ([careless, quiet], long) = (["careless", "quiet"].map(|name| server.create_key(name)), "x".repeat(50_000));
    let held_bytes = || server.client(&careless).get("/stats").json()["memory_bytes"].as_u64().unwrap() as usize;
    for (first, second) in [("MULTI", ["SET", "k", &long]), ("PING", ["WATCH", "k", &long])] {
        let mut open = Vec::new();
        let refusal = (0..500).find_map(|_| {
            let redis = open.push_mut(Redis::login(&server, &careless));
            redis.ask(&[first]);
            Some(redis.ask(&second)).filter(|reply| reply.starts_with('-'))
        });
        assert!(refusal.unwrap().ends_with("its share of body_bytes_in_flight_max"));
        assert!((19 * MIB..=20 * MIB).contains(&held_bytes()));
        assert_eq!(Redis::login(&server, &quiet).ask(&["ECHO", &"v".repeat(MIB)]).matches('v').count(), MIB);
        drop(open);
        wait_for("the memory to be released", || (held_bytes() == 0).then_some(()));
    }
    // Only an absent key has copies in the feed.
    let mut redis = Redis::login(&server, &careless);
    for (command, copies) in [(&["DEL", &long][..], 3), (&["SET", &long, "v"], 1)] {
        redis.ask(command);
        assert_eq!([redis.ask(&["UNWATCH"]), redis.ask(&["WATCH", &long])], ["OK", "OK"]);
        wait_for("the key's copies to be counted", || (held_bytes() / long.len() == copies).then_some(()));
    }
}

#[test]
fn an_endless_read_is_charged_leaves_its_thread_and_ends_with_its_api_key() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let [careless, quiet] = ["careless", "quiet"].map(|name| server.create_key(name));
    let mut redis = Redis::login(&server, &careless);
    assert_eq!(redis.ask(&["SET", &"a".repeat(MIB), "v"]), "OK");
    redis.send(format!("KEYS *{}b\r\n", "a?".repeat(30_000)).as_bytes());
    let mut client = server.client(&careless);
    wait_for("the time to be charged", || {
        (client.get("/stats").json()["total"]["processor_us"].as_u64()? > 300_000).then_some(())
    });
    // Connections are spread over the threads.
    let mut others: Vec<_> = (0..64).map(|_| Redis::login(&server, &quiet)).collect();
    assert!(others.iter_mut().all(|other| other.ask(&["PING"]) == "PONG"));
    assert_eq!(server.admin("POST", "/admin/api/delete", &json!({"key": careless}).to_string()).status, 200);
    assert_eq!(redis.read().unwrap(), "-NOAUTH Authentication required.");
}

#[test]
fn an_alias_with_fewer_rights_flushes_no_script_and_sees_no_figure() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("parent");
    let (alias, mut parent) = (narrow_alias(&server, &key), Redis::login(&server, &key));
    assert_eq!(parent.pipeline(&["SET k v", "SCRIPT FLUSH"]), ["OK", "OK"]);
    assert!(Redis::login(&server, &alias).ask(&["SCRIPT", "FLUSH"]).starts_with("-NOPERM"));
    for (key, sees) in [(&key, true), (&alias, false)] {
        let [limits, stats] = ["/limits", "/stats"].map(|path| server.client(key).get(path).json());
        let figures = [&limits["usage"]["bytes_on_disk"], &stats["total"]["requests"], &stats["connections"]];
        assert_eq!(figures.map(|figure| figure.as_u64().unwrap() > 0), [sees; 3]);
    }
}

#[test]
fn the_caches_real_memory_is_bounded_and_the_largest_tenant_gives_way() {
    let dir = tempdir().unwrap();
    let settings = [("INSIDB_CACHE_BYTES_MAX", "16MiB"), ("INSIDB_CACHE_OVERHEAD_BYTES_MAX", "24MiB")];
    let server = Server::start_with(dir.path(), &[], &settings);
    let resident_bytes = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
        1024 * status.split("RssAnon:").nth(1).unwrap().split_whitespace().next().unwrap().parse::<usize>().unwrap()
    };
    let (keys, before) = (["careless", "quiet"].map(|name| server.create_key(name)), resident_bytes());
    let [mut careless, mut quiet] = keys.each_ref().map(|key| Redis::login(&server, key));
    let add = |redis: &mut Redis, round: usize| {
        let members: String =
            (1_000 * round..1_000 * (round + 1)).map(|n| format!(" {} {n}", n * 7_919 % 100_003)).collect();
        redis.pipeline(&["SELECT 1".to_owned(), format!("ZADD z{}{members}", round / 10)]).remove(1)
    };
    let rounds = (0..).find(|round| add(&mut careless, *round).starts_with("-OOM")).unwrap();
    let usage = || server.client(&keys[0]).get("/limits").json()["usage"]["bytes_in_memory"].as_u64().unwrap();
    let (grown, full) = (resident_bytes() - before, usage());
    assert!((32 * MIB..64 * MIB).contains(&grown) && full < 15 << 20, "{grown} bytes for {full} in {rounds} rounds");
    assert!(grown as u64 <= 6 * full, "a sorted set of {full} bytes takes {grown}");
    assert!(!add(&mut quiet, 0).starts_with("-OOM"));

    set_limits(&server, &keys[0], json!({"cache_when_full": "evict"}));
    assert!((1..rounds / 4).all(|round| !add(&mut quiet, round).starts_with("-OOM")));
    assert!(usage() < full && !add(&mut careless, rounds).starts_with("-OOM"));
}
