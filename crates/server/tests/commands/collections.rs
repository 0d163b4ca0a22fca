//! Collections and binary keys through `insic export`, `import` and `backup extract`, and through a restore.

pub(crate) mod streams;

use std::{fs, process::Command};

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::{
    backup,
    harness::{Server, wait_for},
    tour::programs,
};

/// Runs `insic`, and returns its exit code with its standard output or, after a failure, its standard error.
fn insic(server: &Server, key: &str, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(programs().join("insic"));
    command.args(["--url", &format!("http://{}", server.public)]).args(arguments).env("INSIDB_API_KEY", key);
    let output = command.output().unwrap();
    (
        output.status.code(),
        String::from_utf8(if output.status.success() { output.stdout } else { output.stderr }).unwrap(),
    )
}

fn fill(server: &Server, key: &str) {
    let binary = json!({"base64": "/wA="});
    let large = |start: Value, member: fn(u32) -> Vec<Value>| {
        Value::from([start.as_array().unwrap().clone(), (0..2_500).flat_map(member).collect()].concat())
    };
    for command in [
        json!(["HSET", binary, binary, "", "a", binary]),
        json!(["SET", {"base64": "/g=="}, "value"]),
        json!(["SADD", "set", "", binary]),
        json!(["ZADD", "scores", "-inf", "a", 0.1, "b", 1e300, binary]),
        json!(["LPUSH", "list", "a", "b", "a"]),
        large(json!(["SADD", "deleted"]), |number| vec![number.into()]),
        json!(["DEL", "deleted"]),
        large(json!(["HSET", "large hash"]), |number| vec![number.into(), "v".into()]),
        large(json!(["ZADD", "large scores"]), |number| vec![(number % 7).into(), number.into()]),
        large(json!(["LPUSH", "large list"]), |number| vec![number.into()]),
        json!(["EXPIRE", "large list", 100_000]),
    ]
    .into_iter()
    .chain(streams::FILL.map(|script| json!(["EVAL", script, 0])))
    {
        wait_for("a command", || (server.client(key).post("/redis/0", command.clone()).status == 200).then_some(()));
    }
}

/// All data of an API key, in an order that does not depend on how it was written.
fn contents(server: &Server, key: &str) -> Value {
    let binary = json!({"base64": "/wA="});
    let mut reads = json!([
        ["DBSIZE"],
        ["HMGET", binary, binary, "a"],
        ["GET", {"base64": "/g=="}],
        ["SMISMEMBER", "set", "", binary],
        ["ZRANGE", "scores", 0, -1, "WITHSCORES"],
        ["LRANGE", "list", 0, -1],
        ["HGETALL", "large hash"],
        ["ZRANGE", "large scores", 0, -1, "WITHSCORES"],
        ["LRANGE", "large list", 0, -1],
        ["EXPIRE", "large list", 100_000, "XX"],
    ]);
    reads.as_array_mut().unwrap().extend(streams::KEYS.map(|key| json!(["EVAL", streams::DUMP, 1, key])));
    let (mut client, reads) = (server.client(key), reads.to_string());
    let replies = client.request_with("POST", "/redis/0/pipeline", "Upstash-Encoding: base64\r\n", reads.as_bytes());
    assert!(!replies.text().contains("\"error\""), "{}", replies.text());
    json!([replies.json(), client.get("/limits").json()["usage"]["bytes_on_disk"]])
}

#[test]
fn every_type_arrives_equal_by_export_by_extract_and_by_restore() {
    let dir = tempdir().unwrap();
    let server = Server::start(&dir.path().join("node"));
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let key = server.create_key("source");
    fill(&server, &key);
    let expected = contents(&server, &key);
    assert!(backup::insic(server.private, &server.root_key, &[&path("backup")]).status.success());
    let target = server.create_key("target");
    for (arguments, said) in [
        (&["export"][..], "14 keys imported\n"),
        (&["backup", "extract", &path("backup"), "--key", "source"], "14 keys imported; 14 were overwritten\n"),
    ] {
        let (exit, lines) = insic(&server, &key, arguments);
        let continued = lines.lines().filter(|line| line.contains(r#""continues":true"#) && !line.contains("stream"));
        assert_eq!((exit, continued.count()), (Some(0), 6), "{lines:.500}");
        fs::write(path("lines"), lines).unwrap();
        assert_eq!(insic(&server, &target, &["import", &path("lines")]), (Some(0), said.to_owned()));
        assert!(contents(&server, &target) == expected, "{arguments:?}");
    }
    assert!(insic(&server, &key, &["ls", "--long", "l"]).1.contains("large list (list of 2500)"));
    assert!(insic(&server, &key, &["ls", "--long", "x"]).1.contains("x:small (stream of 3)"));
    assert_eq!(backup::restore(path("backup").as_ref(), path("restored").as_ref()).0, Some(0));
    assert!(contents(&Server::start(path("restored").as_ref()), &key) == expected);
}

#[test]
fn a_wrong_line_of_a_collection_is_named() {
    let dir = tempdir().unwrap();
    let server = Server::start(&dir.path().join("node"));
    let (key, file) = (server.create_key("tenant"), dir.path().join("lines"));
    let stream = |members: &[&str]| format!(r#"{{"key":"a","type":"stream","members":[{}]}}"#, members.join(","));
    let group = r#"{"group":{"name":"g","last_id":"0-0"}}"#;
    let pending = r#"{"pending":{"group":"g","id":"2-0","consumer":"c","delivered_at_ms":1,"deliveries":1}}"#;
    let (entry, counters) = (r#"{"entry":{"id":"2-0","fields":[["a","1"]]}}"#, r#"{"counters":{"last_id":"1-0"}}"#);
    for (line, cause) in [
        (r#"{"key":"a","type":"hash","members":["field"]}"#, r#"must be ["field","value"]"#),
        (r#"{"key":"a","type":"zset","members":[["m","nan"]]}"#, r#"must be ["member","1.5"]"#),
        (r#"{"key":"a","type":"set","members":[]}"#, "one or more `members`"),
        (r#"{"key":"a","type":"set","continues":true,"members":["m"]}"#, "the same key and type before it"),
        (r#"{"key":"a","members":["m"]}"#, "need a `type`"),
        (r#"{"key":"a","type":"tree","members":["m"]}"#, "unknown variant `tree`"),
        (&stream(&[r#""m""#]), "must be an object such as"),
        (&stream(&[r#"{"id":"1-0","fields":[]}"#]), "must have one field"),
        (&stream(&[r#"{"entry":{"id":"1-0"}}"#]), "missing field `fields`"),
        (&stream(&[r#"{"entry":{"id":"1-0","fields":[]}}"#]), "one or more `fields`"),
        (&stream(&[&entry.replace("2-0", "*")]), "`*` is not a stream id"),
        (&stream(&[entry, entry]), "2-0 is not above 2-0"),
        (&stream(&[group, group]), "the group `g` twice"),
        (&stream(&[pending]), "the group `g` must come before"),
        (&stream(&[group, entry, pending]), "must come before the entries"),
        (&stream(&[entry, counters]), "below the last entry"),
        (&stream(&[entry, r#"{"counters":{"last_id":"2-0","entries_added":0}}"#]), "the stream has 1 entries"),
        (&stream(&[counters, entry]), "must be the last member"),
    ] {
        fs::write(&file, format!("{{\"key\":\"first\",\"value\":\"\"}}\n{line}\n")).unwrap();
        let (exit, said) = insic(&server, &key, &["import", file.to_str().unwrap()]);
        assert!(exit == Some(2) && said.contains("line 2: ") && said.contains(cause), "{said}");
    }
}
