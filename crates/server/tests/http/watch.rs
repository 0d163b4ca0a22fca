//! Tests the events of a watch, where it begins and resumes, and who may read it.

use std::process::Command;

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::harness::{Client, Server, insid, metric, watcher::Watcher};

const RESET: &str = "id: | event: reset | data: {}";

/// Sets a key of a store, and returns the revision.
pub(crate) fn set(client: &mut Client, store: &str, key: &str, value: &str) -> u64 {
    write(client, store, json!({"key": key, "value": value}))
}

fn write(client: &mut Client, path: &str, body: Value) -> u64 {
    let answer = client.post(path, body);
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.header("x-insidb-revision").unwrap().parse().unwrap()
}

fn resume(client: Client, path: &str, id: impl std::fmt::Display) -> Watcher {
    client.watch_with(path, &format!("Last-Event-ID: {id}\r\n")).1
}

fn keys(watcher: &mut Watcher, count: usize) -> Vec<Value> {
    watcher.take(count).map(|event| event.data()["key"].clone()).collect()
}

#[test]
fn each_watcher_gets_the_changes_of_its_keys_in_its_scope_and_store() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let [key, other] = ["shop", "other"].map(|name| server.create_key(name));
    let mut client = server.client(&key);
    set(&mut client, "/vs", "a/before", "x");
    let (head, mut prefix) = server.client(&key).watch_with("/vs/watch?prefix=a/", "Accept-Encoding: gzip\r\n");
    assert_eq!(
        ["content-type", "cache-control", "x-accel-buffering", "content-encoding"].map(|name| head.header(name)),
        [Some("text/event-stream"), Some("no-store"), Some("no"), None]
    );
    let [mut exact, mut all, mut empty] = ["?prefix=a/1&exact=true&values=false", "", "?prefix="]
        .map(|query| server.client(&key).watch(&format!("/vs/watch{query}")));
    let mut cache = server.client(&key).watch("/cache/watch");
    let mut of_other = server.client(&other).watch("/vs/watch");

    set(&mut server.client(&other), "/vs", "a/theirs", "x");
    set(&mut client, "/cache", "a/cached", "x");
    set(&mut client, "/vs", "a/1", "two\nlines");
    set(&mut client, "/vs", "b", "");
    write(&mut client, "/vs", json!({"key": "a/10", "value_base64": "/wA="}));
    assert_eq!(client.post("/vs/setnx", json!({"key": "a/1", "value": "refused"})).status, 409);
    assert_eq!(client.request("DELETE", "/vs?key=a/absent", "").status, 200);
    assert_eq!(client.request("DELETE", "/vs?key=a/1", "").status, 200);
    set(&mut server.client(&other), "/vs", "a/theirs too", "x");

    assert_eq!(prefix.next_any().unwrap().text, "id: 1\nevent: alive\ndata: {}");
    assert_eq!(
        prefix.lines(3),
        [
            r#"id: 2 | event: set | data: {"key":"a/1","value":"two\nlines","revision":2}"#,
            r#"id: 4 | event: set | data: {"key":"a/10","value_base64":"/wA=","revision":4}"#,
            r#"id: 5 | event: delete | data: {"key":"a/1","revision":5}"#,
        ]
    );
    assert_eq!(
        exact.lines(2),
        [
            r#"id: 2 | event: set | data: {"key":"a/1","revision":2}"#,
            r#"id: 5 | event: delete | data: {"key":"a/1","revision":5}"#,
        ]
    );
    assert_eq!([keys(&mut all, 4), keys(&mut empty, 4)], [["a/1", "b", "a/10", "a/1"]; 2]);
    assert_eq!(keys(&mut cache, 1), ["a/cached"]);
    assert_eq!(keys(&mut of_other, 2), ["a/theirs", "a/theirs too"]);
}

#[test]
fn events_tell_times_to_live_and_why_a_key_was_removed() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, uuid) = server.create_key_with_id("shop");
    let limits = json!({"key_uuid": uuid, "limits": {"bytes_in_memory": 100, "cache_when_full": "evict"}});
    assert_eq!(server.admin("POST", "/admin/limits/set", &limits.to_string()).status, 200);
    let mut client = server.client(&key);
    for store in ["/vs", "/cache"] {
        write(&mut client, store, json!({"key": "k", "value": "v", "ttl_ms": 3_600_000}));
        let mut watcher = server.client(&key).watch(&format!("{store}/watch?snapshot=true"));
        let mut expect = |name: &str, ttl_ms_max: Option<u64>| {
            let event = watcher.next().unwrap();
            let ttl_ms = event.data()["ttl_ms"].as_u64();
            assert!(event.name() == name && ttl_ms <= ttl_ms_max && ttl_ms >= ttl_ms_max.map(|ms| ms / 2), "{event:?}");
            event.data()
        };
        expect("entry", Some(3_600_000));
        expect("live", None);
        write(&mut client, store, json!({"key": "k", "value": "v", "ttl_ms": 9_000_000}));
        expect("set", Some(9_000_000));
        for ttl_ms in [None, Some(1)] {
            write(&mut client, &format!("{store}/touch"), json!({"key": "k", "ttl_ms": ttl_ms}));
            assert_eq!(expect("touch", ttl_ms).get("value"), None);
        }
        assert_eq!(expect("delete", None)["reason"], "expired");
    }
    set(&mut client, "/cache", "old", &"x".repeat(60));
    let mut watcher = server.client(&key).watch("/cache/watch?prefix=old");
    set(&mut client, "/cache", "new", &"x".repeat(60));
    let evicted = watcher.next().unwrap();
    assert_eq!((evicted.name(), &evicted.data()["reason"]), ("delete", &json!("evicted")));
}

#[test]
fn a_batch_resumes_as_a_whole() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("shop");
    let mut client = server.client(&key);
    set(&mut client, "/vs", "a/0", "");
    let mut watcher = server.client(&key).watch("/vs/watch?prefix=a/");
    let writes = ["a/1", "b", "a/2", "c"].map(|key| json!({"op": "set", "key": key, "value": ""}));
    assert_eq!(client.post("/vs/batch", json!({"writes": writes})).status, 200);
    set(&mut client, "/vs", "a/3", "");
    let events = [
        r#"id: 1 | event: set | data: {"key":"a/1","value":"","revision":2,"more":true}"#,
        r#"id: 5 | event: set | data: {"key":"a/2","value":"","revision":4}"#,
        r#"id: 6 | event: set | data: {"key":"a/3","value":"","revision":6}"#,
    ];
    assert_eq!(watcher.lines(3), events);
    assert_eq!(server.client(&key).watch("/vs/watch?prefix=a/&after=1").lines(3), events);
    assert_eq!(resume(server.client(&key), "/vs/watch?prefix=a/&after=1", "").lines(3), events);
    for query in ["", "&after=1", "&snapshot=true"] {
        assert_eq!(resume(server.client(&key), &format!("/vs/watch?prefix=a/{query}"), 5).lines(1), events[2..]);
    }
}

#[test]
fn a_snapshot_joins_the_changes_without_a_gap_or_a_duplicate() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("shop");
    let mut client = server.client(&key);
    set(&mut client, "/vs", "one", "1");
    set(&mut client, "/vs", "one more", "2");
    assert_eq!(
        resume(server.client(&key), "/vs/watch?prefix=one&exact=true&snapshot=true", "").lines(2),
        [
            r#"id: | event: entry | data: {"key":"one","value":"1","revision":1}"#,
            r#"id: 2 | event: live | data: {"revision":2}"#
        ]
    );

    // Write n has the key n and the revision n + 2, so the stream must count up, wherever the snapshot ends.
    let name = |number: u64| format!("n/{number:04}");
    let writes: Vec<_> = (1..=600).map(|number| json!({"op": "set", "key": name(number), "value": ""})).collect();
    assert_eq!(client.post("/vs/batch", json!({"writes": writes})).status, 200);
    let mut watcher = std::thread::scope(|threads| {
        threads.spawn(|| {
            (601..=650).for_each(|number| assert_eq!(set(&mut client, "/vs", &name(number), ""), number + 2))
        });
        server.client(&key).watch("/vs/watch?prefix=n/&snapshot=true")
    });
    set(&mut client, "/vs", &name(651), "");
    let (mut number, mut expected) = (0, "entry");
    for event in watcher.by_ref().take(652) {
        if event.name() == "live" {
            assert_eq!((event.id(), expected), (number + 2, "entry"));
            expected = "set";
        } else {
            number += 1;
            assert_eq!((event.name(), &event.data()["key"]), (expected, &json!(name(number))));
        }
    }
    assert_eq!((number, expected), (651, "set"));
}

#[test]
fn a_watcher_that_cannot_resume_is_told_to_start_again() {
    let dir = tempdir().unwrap();
    // A small budget shortens the history.
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_MEMORY", "")]);
    let key = server.create_key("shop");
    let mut client = server.client(&key);
    assert_eq!(resume(server.client(&key), "/vs/watch", 1).lines(2), [RESET], "a revision from the future");

    let first = server.client(&key).watch("/cache/watch").next_any().unwrap().id();
    let mut quiet = server.client(&key).watch("/cache/watch?prefix=quiet");
    for _ in 0..17 {
        assert!(client.request_with("PUT", "/cache/raw?key=large", "", &vec![b'x'; 1 << 20]).status < 300);
    }
    let last = set(&mut client, "/cache", "quiet", "");
    assert_eq!(quiet.next().unwrap().id(), last, "an open stream does not need the history of other keys");
    let history_bytes = metric(server.private, "insidb_watch_history_bytes{store=\"cache\"}");
    assert!((15 << 20..=16 << 20).contains(&(history_bytes as u64)), "{history_bytes}");
    assert_eq!(resume(server.client(&key), "/cache/watch", first).lines(2), [RESET], "beyond the history");
    assert_eq!(keys(&mut resume(server.client(&key), "/cache/watch?values=false", last - 2), 2), ["large", "quiet"]);

    server.kill();
    let server = Server::start(dir.path());
    assert_eq!(resume(server.client(&key), "/cache/watch", last).lines(2), [RESET], "a new generation");
}

#[test]
fn a_restored_cluster_resumes_no_stream_of_the_original() {
    let dir = tempdir().unwrap();
    let [original, backup, restored] = ["original", "backup", "restored"].map(|name| dir.path().join(name));
    let server = Server::start(&original);
    let key = server.create_key("shop");
    let saved = set(&mut server.client(&key), "/vs", "saved", "");
    std::fs::write(&backup, server.admin("GET", "/admin/backup", "").body).unwrap();
    let lost = set(&mut server.client(&key), "/vs", "lost", "");
    let restore = Command::new(insid()).arg("restore").arg(backup).arg("--data-dir").arg(&restored).output().unwrap();
    assert!(restore.status.success(), "{restore:?}");

    let server = Server::start(&restored);
    let _recording = server.client(&key).watch("/vs/watch");
    for key_name in ["new", "newer"] {
        set(&mut server.client(&key), "/vs", key_name, "");
    }
    for id in [saved, lost] {
        assert_eq!(resume(server.client(&key), "/vs/watch", id).lines(2), [RESET]);
    }
}

#[test]
fn a_watch_needs_the_right_to_read_and_ends_with_it() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("shop");
    let mut client = server.client(&key);
    let alias = client.post("/alias/grant", json!({"read": ["a/"]})).json()["alias"].as_str().unwrap().to_owned();
    for query in ["", "?prefix=a", "?prefix=b/", "?prefix=a&exact=true"] {
        assert_eq!(server.client(&alias).get(&format!("/vs/watch{query}")).status, 403, "{query}");
    }
    assert_eq!(Client::connect(server.public).get("/vs/watch").status, 401);

    let mut of_alias = server.client(&alias).watch("/vs/watch?prefix=a/");
    let [mut of_a, mut of_b] =
        ["a/", "b/"].map(|prefix| server.client(&key).watch(&format!("/vs/watch?prefix={prefix}")));
    assert_eq!(client.post("/alias/delete", json!({"alias": alias})).status, 200);
    set(&mut client, "/vs", "a/1", "");
    assert!(of_alias.next().is_none());

    let rights = json!({"key": key, "rights": {"write": ["a/"]}});
    assert_eq!(server.admin("POST", "/admin/rights/set", &rights.to_string()).status, 200);
    assert!(of_b.next().is_none());
    set(&mut client, "/vs", "a/2", "");
    assert_eq!(keys(&mut of_a, 2), ["a/1", "a/2"]);
    assert_eq!(server.admin("POST", "/admin/api/delete", &json!({"key": key}).to_string()).status, 200);
    assert!(of_a.next().is_none());
}

#[test]
fn a_wrong_parameter_is_named() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.create_key("shop"));
    for (query, headers, name) in [
        ("exact=1", "", "`exact`"),
        ("exact=true", "", "`prefix`"),
        ("prefix=a&prefix=b", "", "`prefix`"),
        ("prefx=a", "", "`prefix`"),
        ("key=a", "", "`key` is not known here: use only"),
        ("values=no", "", "`values`"),
        ("snapshot", "", "`snapshot`"),
        ("after=-1", "", "`after`"),
        ("after=1&snapshot=true", "", "`after`"),
        ("", "Last-Event-ID: x\r\n", "`Last-Event-ID`"),
        ("", "Last-Event-ID: 18446744073709551616\r\n", "`Last-Event-ID`"),
        ("", "Last-Event-ID: 1\r\nLast-Event-ID: 2\r\n", "`Last-Event-ID`"),
    ] {
        let refused = client.request_with("GET", &format!("/vs/watch?{query}"), headers, b"");
        assert!(refused.status == 400 && refused.text().contains(name), "{query}{headers}: {}", refused.text());
    }
    let head = client.request("HEAD", "/vs/watch", "");
    assert_eq!((head.status, head.header("allow")), (405, Some("GET")));
}
