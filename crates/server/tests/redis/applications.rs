//! What an application that was written for Redis needs: its databases, large values, and a full queue that can be emptied.

use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use crate::{
    batches,
    client::{Redis, meanwhile},
    harness::{Answer, Client, DURABLE, Server, cluster::Cluster, wait_for},
};

const MIB: usize = 1 << 20;

pub(crate) fn set_limits(server: &Server, key: &str, limits: &Value) -> Answer {
    server.admin("POST", "/admin/limits/set", &json!({"api_key": key, "limits": limits}).to_string())
}

pub(crate) fn set_cluster_limits(cluster: &Cluster, key: &str, limits: &Value) -> Answer {
    cluster.admin(0, "POST", "/admin/limits/set", &json!({"api_key": key, "limits": limits}).to_string())
}

pub(crate) fn start(limits: &Value) -> (TempDir, Server, String, Redis) {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    assert_eq!(set_limits(&server, &key, limits).status, 200);
    let redis = Redis::login(&server, &key);
    (dir, server, key, redis)
}

#[test]
fn the_routes_of_the_stores_keep_their_meaning_and_only_the_cache_is_volatile() {
    let (dir, server, key, mut redis) = start(&json!({"databases": 4, "cache_databases": [0, 3]}));
    let mut http = server.client(&key);
    for number in 0..4 {
        assert_eq!(redis.pipeline(&[format!("SELECT {number}"), format!("SET k {number}")]), ["OK", "OK"]);
        assert_eq!(http.get(&format!("/databases/{number}?key=k")).json()["data"], number.to_string());
    }
    for (number, store) in ["/vs", "/cache"].into_iter().enumerate() {
        assert_eq!(http.post(store, json!({"key": "k", "value": store})).status, 200);
        assert_eq!(http.post(&format!("/redis/{number}"), json!(["GET", "k"])).json()["result"], store);
    }
    assert_eq!(http.get("/limits").json()["usage"], json!({"bytes_on_disk": 8, "bytes_in_memory": 11}));
    assert_eq!(http.get("/databases/4?key=k").status, 400);
    assert!(redis.ask(&["SELECT", "4"]).contains("0 to 3. For more databases: insic limits set NAME --databases 16"));

    server.kill();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &key);
    assert_eq!(redis.pipeline(&["SET first write", "DBSIZE"]), ["OK", "1"]);
    let values = [0, 1, 2, 3].map(|number| redis.pipeline(&[format!("SELECT {number}"), "GET k".into()]).remove(1));
    assert_eq!(values, ["nil", "1", "2", "nil"]);
    assert_eq!(redis.pipeline(&["FLUSHALL", "SELECT 1", "DBSIZE"]), ["OK", "OK", "0"]);
    assert_eq!(server.client(&key).get("/vs?key=k").json()["data"], "/vs");
    assert!(Redis::login(&server, &server.create_key("other")).ask(&["FLUSHALL"]).starts_with("-ERR unknown command"));
}

#[test]
fn the_databases_of_a_new_tenant_and_of_the_root_key_are_durable_unless_the_setting_names_them() {
    for (setting, kept) in [(DURABLE.1, ["0", "1"]), ("1", ["0", "nil"]), ("0,1", ["nil", "nil"])] {
        let (dir, variables) = (tempdir().unwrap(), [(DURABLE.0, setting)]);
        let server = Server::start_with(dir.path(), &[], &variables);
        let once = Client::connect(server.private).key(&server.root_key).request_with(
            "POST",
            "/admin/api/create",
            "Idempotency-Key: first\r\n",
            br#"{"key_name": "once"}"#,
        );
        let keys = [once.json()["key"].as_str().unwrap().to_owned(), server.create_key("app"), server.root_key.clone()];
        for key in &keys {
            assert_eq!(Redis::login(&server, key).pipeline(&["SET k 0", "SELECT 1", "SET k 1"]), ["OK"; 3]);
            let mut http = server.client(key);
            assert_eq!(http.post("/redis/1", json!(["SET", "cached", "v"])).status, 200);
            assert_eq!(http.get("/cache?key=cached").json()["data"], "v");
            assert_eq!(http.get("/cache?key=k").status, if kept[1] == "nil" { 200 } else { 404 });
            let shown = http.get("/limits").json()["max_limits"]["cache_databases"].take();
            assert_eq!(shown == json!([]), setting.is_empty(), "{shown}");
        }
        server.kill();
        let server = Server::start_with(dir.path(), &[], &variables);
        for key in &keys {
            let replies = Redis::login(&server, key).pipeline(&["GET k", "SELECT 1", "GET k"]);
            assert_eq!([&replies[0], &replies[2]], kept, "{setting}");
            assert_eq!(server.client(key).get("/cache?key=cached").status, 404);
        }
    }
}

#[test]
fn the_root_key_of_an_earlier_releases_cluster_keeps_database_1_in_the_cache() {
    let dir = tempdir().unwrap();
    server::embed::create_data_dir(dir.path(), uuid::Uuid::from_u128(7), 1, true).unwrap();
    let server = Server::start_with(dir.path(), &[], &[DURABLE]);
    for (key, status) in [(server.root_key.clone(), 200), (server.create_key("new"), 404)] {
        assert_eq!(Redis::login(&server, &key).pipeline(&["SELECT 1", "SET k v"]), ["OK"; 2]);
        assert_eq!(server.client(&key).get("/cache?key=k").status, status);
    }
}

#[test]
fn only_an_empty_database_changes_and_its_clients_must_connect_again() {
    let (_dir, server, key, mut redis) = start(&json!({"databases": 3}));
    redis.pipeline(&["SELECT 1", "SET k 1", "SELECT 2", "SET k 2"]);
    for (limits, number) in [(json!({"cache_databases": []}), 1), (json!({"databases": 2}), 2)] {
        let refused = set_limits(&server, &key, &limits);
        assert!(refused.status == 400 && refused.text().contains(&format!("Database {number} has 1 keys")));
    }
    for limits in [json!({"databases": 0}), json!({"databases": 17}), json!({"cache_databases": [3]})] {
        assert_eq!(set_limits(&server, &key, &limits).status, 400, "{limits}");
    }
    for number in [json!(16), json!(300), json!(-1), json!(1.5)] {
        let refused = set_limits(&server, &key, &json!({"cache_databases": [number]}));
        assert!(refused.status == 400 && refused.text().contains("from 0 to 15"), "{}", refused.text());
    }
    assert_eq!(redis.pipeline(&["GET k", "FLUSHDB"]), ["2", "OK"]);
    let mut watcher = Redis::login(&server, &key);
    watcher.pipeline(&["SELECT 2", "WATCH k", "SELECT 0"]);
    assert_eq!(set_limits(&server, &key, &json!({"cache_databases": [1, 2]})).status, 200);
    assert_eq!(watcher.pipeline(&["MULTI", "SET k 0", "EXEC"])[2], "nil");
    redis.send(b"SET k 3\r\n");
    assert_eq!(redis.read(), None);
}

/// A write that is acknowledged while its database changes its store would be lost in the other one.
#[test]
fn no_write_slips_into_a_database_that_changes_its_store() {
    let cluster = batches::start();
    let (key, _) = cluster.create_key(0, "tenant");
    assert_eq!(set_cluster_limits(&cluster, &key, &json!({"databases": 3, "cache_databases": []})).status, 200);
    let (follower, mut changes, mut in_cache) = (cluster.others(cluster.leader())[0], 0, false);
    let write_and_delete = || {
        let ask = |command: &[u8]| {
            let mut redis = cluster.redis(follower, &key, 2);
            redis.send(command);
            redis.read().filter(|reply| !reply.starts_with('-'))
        };
        if ask(b"SET k 1\r\n").is_some() {
            assert_eq!(wait_for("a read", || ask(b"GET k\r\n")), "1");
        }
        wait_for("a delete", || ask(b"DEL k\r\n"));
    };
    meanwhile(write_and_delete, || {
        wait_for("ten changes", || {
            let limits = json!({"cache_databases": if in_cache { vec![] } else { vec![2] }});
            if set_cluster_limits(&cluster, &key, &limits).status == 200 {
                (changes, in_cache) = (changes + 1, !in_cache);
            }
            (changes == 10).then_some(())
        });
    });
}

#[test]
fn a_tenants_limit_covers_values_members_and_messages_on_all_nodes() {
    let cluster = batches::start();
    let [key, other] = ["large", "other"].map(|name| cluster.create_key(0, name).0);
    let limits = json!({"max_value_size": 16 * MIB, "patience_ms": 30_000});
    assert_eq!(set_cluster_limits(&cluster, &key, &limits).status, 200);
    let (follower, large) = (cluster.others(cluster.leader())[0], "x".repeat(16 * MIB));
    let [mut redis, mut subscriber] = [follower, cluster.leader()].map(|node| cluster.redis(node, &key, 0));
    subscriber.ask(&["SUBSCRIBE", "c"]);
    for (command, reply) in [("SET s", "OK"), ("HSET h f", "1"), ("RPUSH l", "1"), ("XADD x 1-1 f", "1-1")] {
        assert_eq!(redis.pipeline(&[format!("{command} {large}")]), [reply], "{command}");
    }
    assert_eq!(redis.pipeline(&[format!("PUBLISH c {large}")]), ["1"]);
    assert!(subscriber.read().unwrap() == format!("[message c {large}]"));
    assert!(redis.ask(&["HGET", "h", "f"]) == large && redis.ask(&["LPOP", "l"]) == large);
    assert_eq!(
        wait_for("HTTP", || Some(cluster.client(follower, &key).get("/vs/raw?key=s")).filter(|it| it.status == 200))
            .text()
            .len(),
        16 * MIB
    );
    assert_eq!(cluster.client(follower, &key).post("/vs/get", json!({"keys": ["s"]})).status, 200);
    assert!(redis.ask(&["APPEND", "s", "x"]).starts_with('-'));
    assert!(redis.ask(&["SET", &large[..=MIB], "v"]).contains("the limit is 1048576 bytes"));
    let refused = cluster.redis(follower, &other, 0).ask(&["SET", "s", &large[..=MIB]]);
    assert!(
        refused.ends_with("insic limits set NAME --max-value-size 16MiB, if `memory` is large enough"),
        "{refused}"
    );
    assert_eq!(set_cluster_limits(&cluster, &key, &json!({"max_value_size": 16 * MIB + 1})).status, 400);
}

#[test]
fn at_a_full_quota_only_consumers_go_on_and_only_within_the_grace() {
    const QUOTA: u64 = 100_000;
    let (_dir, server, key, mut redis) = start(&json!({"bytes_on_disk": QUOTA}));
    let used = || server.client(&key).get("/limits").json()["usage"]["bytes_on_disk"].as_u64().unwrap();
    redis.pipeline(&["XGROUP CREATE jobs g 0 MKSTREAM", "RPUSH l 1 2 3"]);
    let entries = (0..).take_while(|_| !redis.ask(&["XADD", "jobs", "*", "job", "1"]).starts_with("-OOM")).count();
    assert!(entries > 100 && used() <= QUOTA);
    assert!(redis.pipeline(&["XREADGROUP GROUP g c COUNT 50 STREAMS jobs >"])[0].starts_with("[[jobs"));
    assert!(used() > QUOTA && redis.ask(&["XADD", "jobs", "*", "job", "1"]).starts_with("-OOM"));
    assert_eq!(server.client(&key).post("/vs", json!({"key": "k", "value": "v"})).status, 400);
    let mut take_and_store = |bytes: &str| {
        redis
            .eval("redis.call('SET', 'active', string.rep('x', ARGV[1])) return redis.call('LPOP', 'l')", &["0", bytes])
    };
    assert_eq!(take_and_store("50000"), "1");
    assert!(take_and_store("70000").starts_with("-OOM") && used() <= QUOTA + 64 * 1024);
}

#[test]
fn sharded_channels_are_apart_and_wait_tells_the_copies() {
    let cluster = batches::start();
    let (key, _) = cluster.create_key(0, "tenant");
    let [mut subscriber, mut redis] = [1, 2].map(|node| cluster.redis(node, &key, 0));
    assert_eq!(subscriber.pipeline(&["PSUBSCRIBE c*", "SSUBSCRIBE c"]), ["[psubscribe c* 1]", "[ssubscribe c 1]"]);
    let counts = ["PUBSUB SHARDNUMSUB c", "PUBSUB NUMSUB c", "PUBSUB SHARDCHANNELS"];
    wait_for("all nodes' counts", || (redis.pipeline(&counts) == ["[c 1]", "[c 0]", "[c]"]).then_some(()));
    redis.pipeline(&["SPUBLISH c 1", "PUBLISH c 2"]);
    assert_eq!([(); 2].map(|()| subscriber.read().unwrap()), ["[smessage c 1]", "[pmessage c* c 2]"]);
    let replies = redis.pipeline(&["WAIT 2 0", "WAITAOF 1 2 0", "SELECT 1", "WAITAOF 1 0 0"]);
    assert_eq!(replies, ["1", "[1 1]", "OK", "[0 0]"]);
    assert_eq!(redis.pipeline(&["SELECT 0", "WAITAOF 1 0 0"]), ["OK", "[0 0]"]);
    let replies = cluster.redis(0, &key, 0).pipeline(&["SET k 1", "WAITAOF 1 0 0", "COPY k k DB 1", "WAITAOF 1 0 0"]);
    assert_eq!(replies, ["OK", "[1 1]", "1", "[0 0]"]);
    let replies = redis.pipeline(&["HSET h f v", "HSCAN h 0 NOVALUES", "EVAL \"return server.call('HLEN', 'h')\" 0"]);
    assert_eq!(replies, ["1", "[0 [f]]", "1"]);
}

#[test]
fn a_watch_notices_a_key_that_is_created_and_deleted_again_on_any_node() {
    let cluster = batches::start();
    let (key, _) = cluster.create_key(0, "tenant");
    let changes = [
        (&["SET k 1", "DEL k"], "nil"),
        (&["RPUSH k 1", "LPOP k"], "nil"),
        (&["SET k 1", "FLUSHDB"], "nil"),
        (&["SET k 1", "RENAME k other"], "nil"),
        (&["SET other 1", "DEL k other"], "[PONG]"),
    ];
    for (database, node) in (0..2).flat_map(|database| (0..3).map(move |node| (database, node))) {
        for (commands, reply) in changes {
            batches::undisturbed(|| {
                let [mut watcher, mut other] = [node, (node + 1) % 3].map(|node| cluster.redis(node, &key, database));
                batches::ask(&mut watcher, &["DEL k", "WATCH k"])?;
                batches::ask(&mut other, commands)?;
                assert_eq!(batches::ask(&mut watcher, &["MULTI", "PING", "EXEC"])?[2], reply, "{commands:?}");
                let own = [&["WATCH k"][..], commands, &["MULTI", "PING", "EXEC"]].concat();
                assert_eq!(batches::ask(&mut watcher, &own)?[5], reply, "{own:?}");
                Ok(())
            });
        }
    }
}

#[test]
fn a_pop_lets_any_connection_record_its_job_at_a_full_quota_and_gives_producers_nothing() {
    let cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "jobs");
    let set_quota =
        |bytes: u64| assert_eq!(set_cluster_limits(&cluster, &key, &json!({"bytes_on_disk": bytes})).status, 200);
    let (mut clients, job) = ([0, 1, 2].map(|node| cluster.redis(node, &key, 0)), "j".repeat(4_000));
    (0..30).for_each(|_| _ = clients[0].ask(&["RPUSH", "queue", &job]));
    let record = |redis: &mut Redis, hash: &str, tag: usize| {
        redis
            .pipeline(&["MULTI", &format!("ZADD index 1 {tag}"), &format!("HSET {hash} {tag} {job}"), "EXEC"])
            .remove(3)
    };
    // Pops leave the tenant above this quota.
    set_quota(100_000);
    assert!(record(&mut clients[0], "unacked", 0).starts_with("-OOM"), "no pop, no grace");
    for node in 0..3 {
        assert_eq!(clients[node].ask(&["LPOP", "queue"]), job);
        let other = &mut clients[(node + 1) % 3];
        assert!(other.ask(&["RPUSH", "queue", &job]).starts_with("-OOM"), "a producer");
        assert!(other.ask(&["HSET", "taken", "large", &job.repeat(2)]).starts_with("-OOM"), "more than was popped");
        assert_eq!(record(other, "taken", node), "[1 1]");
        assert!(record(other, "taken", 9).starts_with("-OOM"), "the credit is spent");
    }
    set_quota(cluster.client(0, &key).get("/limits").json()["usage"]["bytes_on_disk"].as_u64().unwrap());
    for node in 0..3 {
        assert_eq!(clients[0].ask(&["LPOP", "queue"]), job);
        assert_eq!(clients[node].ask(&["SET", &format!("job:{node}"), &format!("{job}{}", "+".repeat(4_000))]), "OK");
    }
    assert!(clients[0].ask(&["SET", "more", &job]).starts_with("-OOM"));
}

#[test]
fn producers_of_other_kinds_leave_a_consumer_its_credit() {
    let (_dir, _server, _, mut redis) = start(&json!({"bytes_on_disk": 200_000}));
    let job = |number: usize| format!("{number:05000}");
    let mut next = (0..).find(|number| redis.ask(&["ZADD", "queue", "1", &job(*number)]) != "1").unwrap();
    for round in 0..3 {
        redis.ask(&["ZPOPMIN", "queue"]);
        next += (next..).take_while(|number| redis.ask(&["ZADD", "queue", "1", &job(*number)]) == "1").count();
        redis.ask(&["HSET", &format!("data:{round}"), "job", &job(0)]);
        let record = [
            "MULTI".to_owned(),
            format!("ZADD index 1 {round}"),
            format!("HSET taken {round} {}", job(0)),
            "EXEC".to_owned(),
        ];
        assert_eq!(redis.pipeline(&record)[3], "[1 1]");
    }
}
