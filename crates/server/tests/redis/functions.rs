//! Libraries of functions, and loaded scripts, on all nodes. `differential.rs` compares their replies with Valkey's.

use std::thread::scope;

use serde_json::json;

use crate::{
    applications::{self, set_cluster_limits, set_limits},
    batches,
    client::Redis,
    harness::{cluster::Cluster, wait_for},
};

/// A library with one function of the same name.
fn library(name: &str, body: &str) -> String {
    format!("#!lua name={name}\nlocal kept = 0\nredis.register_function('{name}', function(keys, args) {body} end)")
}

fn load(redis: &mut Redis, name: &str, body: &str) -> String {
    redis.ask(&["FUNCTION", "LOAD", "REPLACE", &library(name, body)])
}

fn start_three() -> (Cluster, String) {
    let cluster = batches::start();
    let key = cluster.create_key(0, "shop").0;
    assert_eq!(set_cluster_limits(&cluster, &key, &json!({"patience_ms": 30_000})).status, 200);
    (cluster, key)
}

#[test]
fn every_node_runs_the_newest_library_and_no_concurrent_load_is_lost() {
    let (cluster, key) = start_three();
    let mut all = [0, 1, 2].map(|node| cluster.redis(node, &key, node % 2));
    for version in 0..9 {
        assert_eq!(load(&mut all[version % 3], "version", &format!("return {version}")), "version");
        all.iter_mut().for_each(|redis| assert_eq!(redis.ask(&["FCALL", "version", "0"]), version.to_string()));
    }
    scope(|threads| {
        for (node, redis) in all.iter_mut().enumerate() {
            threads.spawn(move || {
                (0..5)
                    .map(|it| format!("l{node}_{it}"))
                    .for_each(|name| assert_eq!(load(redis, &name, "return 1"), name));
            });
        }
    });
    assert!(all[0].ask(&["FUNCTION", "STATS"]).contains("libraries_count 16"));
    assert_eq!(all[1].ask(&["FUNCTION", "FLUSH"]), "OK");
    all.iter_mut().for_each(|redis| assert_eq!(redis.ask(&["FCALL", "version", "0"]), "-ERR Function not found"));
}

#[test]
fn a_library_that_is_loaded_again_begins_anew_on_every_node() {
    let (cluster, key) = start_three();
    let mut all = [0, 1, 2].map(|node| cluster.redis(node, &key, 0));
    let text = "#!lua name=count\nlocal calls = 0\nredis.register_function{function_name = 'count', \
        flags = {'no-writes'}, callback = function() calls = calls + 1 return calls end}";
    let count = |redis: &mut Redis| redis.ask(&["FCALL_RO", "count", "0"]);
    let removals = [None, None, Some("FUNCTION DELETE count"), Some("FUNCTION FLUSH")];
    for (round, removal) in removals.into_iter().enumerate() {
        if let Some(removal) = removal {
            assert_eq!(all[0].pipeline(&[removal]), ["OK"]);
        }
        assert_eq!(all[round % 3].ask(&["FUNCTION", "LOAD", "REPLACE", text]), "count");
        for redis in &mut all {
            assert_eq!(count(redis), "1", "round {round}");
            wait_for("a kept variable", || (count(redis) != "1").then_some(()));
        }
    }
    // A load that loses to another one ends without a commit of its own, and must begin the library anew all the same.
    scope(|threads| {
        for redis in &mut all {
            threads.spawn(move || assert_eq!(redis.ask(&["FUNCTION", "LOAD", "REPLACE", text]), "count"));
        }
    });
    assert_eq!(all.each_mut().map(count), ["1"; 3]);
}

#[test]
fn only_a_reader_of_all_keys_sees_the_source_of_functions() {
    let (_dir, server, key, mut redis) = applications::start(&json!({"databases": 16}));
    let alias = |rights| server.client(&key).post("/alias/grant", rights).json()["alias"].as_str().unwrap().to_owned();
    // The key of the libraries begins with this prefix.
    let (narrow, wide) = (alias(json!({"write": ["f"]})), alias(json!({"read": [""]})));
    assert_eq!(load(&mut redis, "charge", "local token = 'hidden'"), "charge");
    assert!(Redis::login(&server, &wide).ask(&["FUNCTION", "LIST", "WITHCODE"]).contains("hidden"));

    let mut redis = Redis::login(&server, &narrow);
    assert!(redis.ask(&["FUNCTION", "LIST", "WITHCODE"]).starts_with("-NOPERM"));
    assert!(redis.ask(&["FUNCTION", "LIST"]).contains("charge"));
    let replies = redis.pipeline(&[
        "FUNCTION LIST",
        "FUNCTION STATS",
        "SLOWLOG GET",
        "GET \"function libraries\"",
        "EVAL return(redis.call('FUNCTION','LIST','WITHCODE')) 0",
        "MULTI",
        "FUNCTION LIST WITHCODE",
        "EXEC",
    ]);
    assert!(!replies.concat().contains("hidden"), "{replies:?}");
    let mut http = server.client(&narrow);
    assert_eq!(http.post("/redis/0", json!(["FUNCTION", "LIST", "WITHCODE"])).status, 403);
    for route in ["/vs/iterate", "/databases/0/iterate"] {
        let page = http.post(route, json!({"prefix": "f", "entries": true, "types": "all"}));
        assert_eq!(page.json()["entries"], json!([]), "{route}");
    }
}

#[test]
fn no_flood_of_evals_pushes_out_a_script_that_a_follower_has_loaded() {
    let (cluster, key) = start_three();
    let [follower, other] = cluster.others(cluster.leader())[..] else { unreachable!("there are three nodes") };
    let mut redis = cluster.redis(follower, &key, 0);
    assert_eq!([redis.eval("return 1", &["0"]), redis.eval("return 2", &["0"])], ["1", "2"]);
    let loaded = redis.ask(&["SCRIPT", "LOAD", "return 2"]);
    (0..130).for_each(|number| drop(redis.eval(&format!("return {number} --{}", "x".repeat(260_000)), &["0"])));
    let exists = ["SCRIPT", "EXISTS", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", &loaded];
    let mut elsewhere = cluster.redis(other, &key, 0);
    assert_eq!(elsewhere.ask(&exists), "[0 1]");
    assert_eq!([redis.ask(&["SCRIPT", "FLUSH"]), elsewhere.ask(&exists)], ["OK", "[0 0]"]);
}

#[test]
fn libraries_are_bounded_data_that_no_command_on_keys_sees() {
    let (dir, server, key, mut redis) = applications::start(&json!({"databases": 2, "patience_ms": 30_000}));
    let mut subscriber = Redis::login(&server, &key);
    subscriber.ask(&["PSUBSCRIBE", "__keyspace@*"]);
    let large = format!("kept = kept + 1 return kept --[[{}]]", "x".repeat(250_000));
    for name in ["a", "b", "c", "d"] {
        assert_eq!(load(&mut redis, name, &large), name);
    }
    assert!(load(&mut redis, "e", &large).contains("at most 1 MiB"));
    assert!(load(&mut redis, "e", &large.repeat(2)).contains("at most 256 KiB"));
    let twice = library("e", "end) redis.register_function('E', function()");
    assert!(redis.ask(&["FUNCTION", "LOAD", &twice]).contains("already exists in the library"));
    assert!(redis.ask(&["FUNCTION", "LOAD", "#!lua name=e\nwhile true do end"]).contains("took too long"));
    // A library that was compiled for each call would always answer 1.
    wait_for("a kept library", || (redis.ask(&["FCALL", "a", "0"]) != "1").then_some(()));

    let usage = || server.client(&key).get("/limits").json()["usage"]["bytes_on_disk"].as_u64().unwrap();
    assert_eq!(redis.ask(&["SET", "k", ""]), "OK");
    assert_eq!(subscriber.read().unwrap(), "[pmessage __keyspace@* __keyspace@0__:k set]");
    assert_eq!(redis.pipeline(&["KEYS *", "FLUSHALL", "DBSIZE", "RANDOMKEY"]), ["[k]", "OK", "0", "nil"]);
    assert!((1_000_000..1 << 20).contains(&usage()), "{}", usage());
    assert_eq!(set_limits(&server, &key, &json!({"bytes_on_disk": usage()})).status, 200);
    assert!(load(&mut redis, "e", "").starts_with("-OOM"));
    assert_eq!(load(&mut redis, "a", &large), "a");

    server.kill();
    let server = crate::harness::Server::start(dir.path());
    let mut redis = Redis::login(&server, &key);
    assert_eq!(redis.pipeline(&["FCALL d 0", "FUNCTION FLUSH"]), ["1", "OK"]);
    assert_eq!(server.client(&key).get("/limits").json()["usage"]["bytes_on_disk"], 0);
}

#[test]
fn an_alias_calls_functions_with_its_own_rights_and_its_own_variables() {
    let (_dir, server, key, mut redis) = applications::start(&json!({"patience_ms": 30_000}));
    let granted = server.client(&key).post("/alias/grant", json!({"write": ["f", "own:"]})).json();
    let mut alias = Redis::login(&server, granted["alias"].as_str().unwrap());
    load(&mut redis, "swap", "local old = kept kept = redis.call('GET', keys[1]) or 0 return old");
    redis.ask(&["SET", "secret", "hidden"]);
    wait_for("a kept variable", || (redis.ask(&["FCALL", "swap", "1", "secret"]) == "hidden").then_some(()));
    assert_eq!(alias.ask(&["FCALL", "swap", "1", "own:k"]), "0");
    for refused in [alias.ask(&["FCALL", "swap", "1", "secret"]), load(&mut alias, "mine", "")] {
        assert!(refused.starts_with("-NOPERM"), "{refused}");
    }
    assert!(alias.pipeline(&["FUNCTION DELETE swap", "FUNCTION FLUSH"]).iter().all(|it| it.starts_with("-NOPERM")));
    assert!(Redis::login(&server, &server.create_key("other")).ask(&["FCALL", "swap", "0"]).contains("not found"));

    assert_eq!(set_limits(&server, &key, &json!({"scripts": false})).status, 200);
    for refused in [redis.ask(&["FCALL", "swap", "1", "k"]), load(&mut redis, "new", "")] {
        assert!(refused.starts_with("-NOPERM scripts are turned off"), "{refused}");
    }
    assert_eq!(redis.ask(&["FUNCTION", "DELETE", "swap"]), "OK");
}

#[test]
fn functions_run_in_transactions_and_over_http() {
    let (_dir, server, key, mut redis) = applications::start(&json!({"patience_ms": 30_000}));
    let mut http = server.client(&key);
    let text = library("add", "redis.call('INCR', 'n') return redis.call('SET', 'v', string.rep('x', args[1]))");
    assert_eq!(http.post("/redis/0", json!(["FUNCTION", "LOAD", text])).json()["result"], "add");
    assert_eq!(http.post("/redis/0", json!(["FCALL", "add", "0", "1"])).json()["result"], "OK");
    assert_eq!(
        redis.pipeline(&["MULTI", "FCALL add 0 1", "FCALL none 0", "GET n", "EXEC"])[4],
        "[OK -ERR Function not found 2]"
    );
    assert!(redis.ask(&["FCALL", "add", "0", "2000000"]).contains("nothing was done"));
    let replies = redis.pipeline(&["MULTI", "FUNCTION FLUSH", "EXEC", "GET n"]);
    assert!(
        replies[1].contains("on their own") && replies[2].starts_with("-EXECABORT") && replies[3] == "2",
        "{replies:?}"
    );
}
