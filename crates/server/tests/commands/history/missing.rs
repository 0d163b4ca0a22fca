//! `insic keys restore --only-missing` beside an application that goes on.

use serde_json::json;

use super::{insic, start};
use crate::harness::{books::check_hashes, wait_for};

#[test]
fn only_the_selected_absent_keys_return_and_none_twice() {
    let (cluster, key, _archive) = start(1, "");
    let mut redis = cluster.redis(0, &key, 0);
    redis.pipeline(&["MSET cart:1 a cart:2 b same c other d", "RPUSH cart:queue job", "PEXPIRE cart:2 9000000"]);
    let at = cluster.position("shop");
    redis.pipeline(&["FLUSHDB", "MSET cart:1 new same c late e", "SELECT 1", "SET page cached", "SELECT 0"]);
    let restore = |more: &[&str]| {
        let (code, said) =
            insic(&cluster, &[&["keys", "restore", "shop", "--only-missing", "--at", &at], more].concat());
        assert_eq!(code, 0, "{said}");
        said
    };
    let said = restore(&["--dry-run"]);
    assert!(said.contains("3 keys would come back") && said.contains("stays\n  cart:1\n"), "{said}");
    assert!(said.contains("deleted on purpose") && redis.ask(&["DBSIZE"]) == "3", "{said}");

    let selected = ["--yes", "--prefix", "cart:", "--database", "0"];
    assert!(restore(&selected).contains("2 keys came back"));
    let reads = [
        "MGET cart:1 cart:2 late",
        "EXISTS other",
        "PERSIST cart:2",
        "LPOP cart:queue",
        "SELECT 1",
        "GET page",
        "SELECT 0",
    ];
    assert_eq!(redis.pipeline(&reads), ["[new b e]", "0", "1", "job", "OK", "cached", "OK"]);
    let said = restore(&selected);
    assert!(said.contains("has run before") && redis.ask(&["LLEN", "cart:queue"]) == "0", "{said}");
    assert!(said.contains("0 keys came back") && !said.contains("cart:"), "{said}");
    restore(&[&selected[..], &["--again"]].concat());
    assert_eq!(redis.ask(&["LLEN", "cart:queue"]), "1");
    // A later restore replays these.
    assert_eq!(cluster.redis(0, &cluster.copy_of("shop", "now"), 0).ask(&["DBSIZE"]), "5");
}

#[test]
fn at_level_10_a_resumed_restore_keeps_the_earlier_counts() {
    let (cluster, key, _archive) = start(1, "feature_level_max = 10\n");
    let mut redis = cluster.redis(0, &key, 0);
    redis.ask(&["SET", "a", "1"]);
    let order = json!({"key_uuid": "shop", "at": cluster.position("shop"), "only_missing": true});
    for _ in 0..2 {
        redis.ask(&["DEL", "a"]);
        let ended = cluster.await_restore(&cluster.begin_restore(&order), &[]);
        assert_eq!(ended["difference"]["returning"]["count"], 1);
    }
    assert_eq!(redis.ask(&["EXISTS", "a"]), "0");
}

#[test]
fn the_next_leader_goes_on_and_leaves_a_drained_queue_empty() {
    const VALUES: usize = 4_000;
    let (mut cluster, key, _archive) = start(3, "");
    let value = "v".repeat(2_000);
    let writes = (0..VALUES).flat_map(|n| [format!("SET m{n} {value}"), format!("HSET z {n} {value}")]);
    for writes in Vec::from_iter(writes.chain(["SADD a job".to_owned()])).chunks(200) {
        let is_done = || cluster.redis(0, &key, 0).pipeline(writes).iter().all(|it| !it.starts_with('-'));
        wait_for("the writes", || is_done().then_some(()));
    }
    let (at, leader) = (cluster.position("shop"), cluster.leader());
    let mut redis = cluster.redis((leader + 1) % 3, &key, 0);
    wait_for("the flush", || (redis.ask(&["FLUSHDB"]) == "OK").then_some(()));
    let begun = cluster.begin_restore(&json!({"key_uuid": "shop", "at": at, "only_missing": true}));
    wait_for("the queue", || (redis.ask(&["SPOP", "a"]) == "job").then_some(()));
    cluster.kill(leader);
    let ended = cluster.await_restore(&begun, &[]);
    assert_eq!((&ended["stage"], &ended["difference"]["returning"]["count"]), (&json!("done"), &json!(VALUES + 2)));
    cluster.restart(leader);
    cluster.await_voters();
    let counts = cluster.redis(leader, &key, 0).pipeline(&["EXISTS a", "HLEN z", "DBSIZE"]);
    assert_eq!(counts, [0, VALUES, VALUES + 1].map(|count| count.to_string()));
    check_hashes(&cluster);
}
