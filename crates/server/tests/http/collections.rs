//! Redis commands over HTTP, and what the other routes show of collections and of keys that are not UTF-8.

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::harness::{Client, Server, wait_for, watcher::Watcher};

const LEFT_OUT: &str = "x-insidb-left-out";

fn tenant(server: &Server) -> Client {
    let mut client = server.client(&server.create_key("tenant")).problems();
    for route in ["/redis/0/multi-exec", "/redis/1/multi-exec"] {
        let probe = json!([["SADD", "probe", "a"], ["DEL", "probe"]]);
        wait_for("collections", || (client.post(route, probe.clone()).json()[1]["result"] == 1).then_some(()));
    }
    client
}

#[test]
fn commands_come_alone_in_pipelines_and_in_transactions() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = tenant(&server);
    assert_eq!(client.post("/redis/0", json!(["HSET", "h", "a", 1, "b", true, "c", 1.5])).json(), json!({"result": 3}));
    let replies =
        client.post("/redis/0/pipeline", json!([["HVALS", "h"], ["GET", "h"], ["GET", "none"], ["SELECT", 1]])).json();
    assert_eq!([&replies[0], &replies[2]], [&json!({"result": ["1", "true", "1.5"]}), &json!({"result": null})]);
    assert!(replies[1]["error"].as_str().unwrap().starts_with("WRONGTYPE"));
    assert!(replies[3]["error"].as_str().unwrap().contains("needs a connection"));
    assert_eq!(client.post("/redis/1", json!(["EXISTS", "h"])).json(), json!({"result": 0}));

    let discarded = client.post("/redis/0/multi-exec", json!([["DEL", "h"], ["NOPE"]]));
    assert_eq!((discarded.status, &discarded.json()["code"]), (400, &json!("command_failed")));
    let replies = client.post("/redis/0/multi-exec", json!([["HLEN", "h"], ["SET", "v", {"base64": "/w=="}]]));
    assert_eq!(replies.json(), json!([{"result": 3}, {"result": "OK"}]));

    assert_eq!(client.post("/redis/0", json!(["GET", "v"])).json(), json!({"result": {"base64": "/w=="}}));
    let body = json!([["MGET", "v"], ["SET", "v", "OK"], ["MGET", "v"]]).to_string();
    let encoded = client.request_with("POST", "/redis/0/pipeline", "Upstash-Encoding: base64\r\n", body.as_bytes());
    assert_eq!(encoded.json(), json!([{"result": ["/w=="]}, {"result": "OK"}, {"result": ["T0s="]}]));
}

#[test]
fn a_bad_argument_fails_only_its_own_command_of_a_pipeline() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (mut client, body) = (tenant(&server), json!([["INCR", "n"], ["SET", "n", null], [], ["INCR", "n"]]));
    let replies = client.post("/redis/0/pipeline", body.clone()).json();
    assert!(replies[1]["error"].as_str().unwrap().contains("a number or a boolean"), "{replies}");
    assert!(replies[2]["error"].is_string() && replies[3]["result"] == 2, "{replies}");
    assert_eq!(client.post("/redis/0/multi-exec", body).status, 400);
    assert_eq!(client.post("/redis/0", json!(["GET", "n"])).json()["result"], "2");
    // JavaScript writes half an emoji this way.
    let replies =
        client.request("POST", "/redis/0/pipeline", r#"[["SET","n","\ud83d"],["SET","n",1e999],["INCR","n"]]"#).json();
    assert!(
        replies[0]["error"].is_string() && replies[1]["error"].is_string() && replies[2]["result"] == 3,
        "{replies}"
    );
}

#[test]
fn a_path_can_be_a_command_that_only_reads() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = tenant(&server);
    client.post("/redis/1/pipeline", json!([["SET", "a/b c+é", "v"], ["RPUSH", "l", "x", "y"]]));
    assert_eq!(client.get("/redis/1/get/a%2Fb%20c+%C3%A9").json(), json!({"result": "v"}));
    assert_eq!(client.get("/redis/1/LRANGE/l/0/-1").json(), json!({"result": ["x", "y"]}));
    assert_eq!(client.get("/redis/0/llen/l").json(), json!({"result": 0}));
    for write in ["del/l", "lpop/l", "flushdb", "eval/return%201/0", "publish/news/x", "script/flush", "getex/l"] {
        let refused = client.get(&format!("/redis/1/{write}"));
        assert!(refused.status == 400 && refused.text().contains("with POST"), "{write}: {}", refused.text());
    }
    assert_eq!(server.client("wrong").get("/redis/1/llen/l").status, 401);
    assert_eq!(client.get("/redis/1/llen/l").json(), json!({"result": 2}));
}

#[test]
fn every_error_of_commands_is_json_with_its_cause() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    for (key, route, body, status, cause) in [
        ("wrong", "/redis/0", r#"["PING"]"#, 401, "key"),
        (&key, "/redis/0", r#"{"GET":"a"}"#, 400, r#"like ["SET""#),
        (&key, "/redis/0", r#"["SET","a",null]"#, 400, "strings, numbers, booleans and"),
        (&key, "/redis/0", "[]", 400, "must have a name"),
        (&key, "/redis/1", r#"["BLPOP","a",0]"#, 400, "needs a connection"),
        (&key, "/redis/1", r#"["DUMP","a"]"#, 400, "docs/redis.md"),
        (&key, "/redis/1", r#"["EVAL","return {err='ERR outcome unknown'}",0]"#, 400, "ERR outcome unknown"),
        (&key, "/redis/1/pipeline", "[]", 400, "1 to 10000"),
    ] {
        let answer = server.client(key).request("POST", route, body);
        assert_eq!(answer.status, status, "{body}");
        assert!(answer.json()["error"].as_str().unwrap().contains(cause), "{}", answer.text());
    }
}

#[test]
fn each_command_takes_a_token_and_counts_once() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let (mut client, gets) = (server.client(&key), Value::from(vec![json!(["GET", "a"]); 200]));
    assert_eq!(client.post("/redis/0/pipeline", gets.clone()).status, 200);
    assert_eq!(client.get("/stats").json()["total"]["requests"], 200);
    let limits = json!({"api_key": key, "limits": {"rate_per_second_data_limit": 1}});
    assert_eq!(server.admin("POST", "/admin/limits/set", &limits.to_string()).status, 200);
    wait_for("the rate limit", || {
        client.post("/redis/0/pipeline", gets.clone()).text().contains("rate limit").then_some(())
    });
}

#[test]
fn collections_and_binary_keys_appear_only_with_all_types() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = tenant(&server);
    for (store, database) in [("/vs", "/redis/0"), ("/cache", "/redis/1")] {
        let route = |below: &str| format!("{store}{below}");
        // The keys are `k1`, `k2`, the bytes `k2` and 255, `k3` and `k4`.
        assert_eq!(client.post(database, json!(["HSET", "k2", "a", "b"])).status, 200);
        assert_eq!(client.post(store, json!({"key_base64": "azL/", "value": "binary"})).status, 200);
        for key in ["k1", "k3", "k4"] {
            assert_eq!(client.post(store, json!({"key": key, "value": "v"})).status, 200);
        }
        assert_eq!(client.get(&route("?key_base64=azL/")).json()["data"], "binary");
        assert_eq!(client.get(&route("?key=k2")).json()["code"], "wrong_type");
        let swap = json!({"key": "k2", "old_value": "", "new_value": "v"});
        assert_eq!(client.post(&route("/cas"), swap).json()["code"], "wrong_type");

        assert_eq!(client.get(&route("/iterate?prefix=k&limit=3")).json(), json!(["k1", "k2", "k3"]));
        assert_eq!(client.get(&route("/iterate?prefix=k&offset=3")).json(), json!(["k4"]));
        let plain = client.get(&route("/iterate?entries=true&limit=2"));
        assert_eq!((&plain.json()["next"], plain.header(LEFT_OUT)), (&json!("k3"), Some("2")));
        let all = client.get(&route("/iterate?entries=true&limit=3&types=all")).json();
        let hash = &all["entries"][1];
        assert_eq!(
            [&hash["type"], &hash["length"], &hash["size"], &hash["value"]],
            [&json!("hash"), &json!(1), &json!(2), &Value::Null]
        );
        assert_eq!([&all["entries"][2]["key_base64"], &all["next_base64"]], ["azL/"; 2]);
        assert_eq!(client.get(&route("/iterate?prefix=k&after_base64=azL/")).json(), json!(["k3", "k4"]));

        let many = client.post(&route("/get"), json!({"keys": ["k1", "k2"]}));
        assert_eq!((&many.json()["entries"][1], many.header(LEFT_OUT)), (&Value::Null, Some("1")));
        let many = client.post(&route("/get"), json!({"keys_base64": ["azI=", "azL/"], "types": "all"})).json();
        assert_eq!([&many["entries"][0]["type"], &many["entries"][1]["value"]], ["hash", "binary"]);

        let touch = json!({"key": "k2", "ttl_ms": 600_000, "if_revision": hash["revision"]});
        assert_eq!(client.post(&route("/touch"), touch).status, 200);
        assert_eq!(client.post(&route("/clear"), json!({"prefix_base64": "azI="})).json()["deleted"], 2);
    }
}

#[test]
fn a_watch_shows_collections_only_with_all_types() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.root_key);
    wait_for("collections", || (client.post("/redis/0", json!(["SADD", "s", "a"])).status == 200).then_some(()));
    let [mut plain, mut all] = ["", "&types=all"]
        .map(|types| server.client(&server.root_key).watch(&format!("/vs/watch?snapshot=true{types}")));
    client.post("/redis/0/pipeline", json!([["SADD", "s", "b"], ["SET", "v", 1], ["SUNIONSTORE", "v", "s"]]));
    let events = |watcher: &mut Watcher, count| {
        let events = std::iter::from_fn(|| watcher.next_any()).filter(|event| event.name() != "alive").take(count);
        Vec::from_iter(events.map(|event| json!([event.name(), event.data()["key"], event.data()["length"]])))
    };
    assert_eq!(
        Value::from(events(&mut plain, 3)),
        json!([["live", null, null], ["set", "v", null], ["delete", "v", null]])
    );
    let expected =
        json!([["entry", "s", 1], ["live", null, null], ["set", "s", 2], ["set", "v", null], ["set", "v", 2]]);
    assert_eq!(Value::from(events(&mut all, 5)), expected);
}
