//! Tests what a watch may hold of a node, and that it lets go.

use serde_json::json;
use tempfile::tempdir;

use crate::{
    harness::{BASE, Client, Server, metric, wait_for},
    watch::set,
};

fn open_watches(server: &Server) -> usize {
    metric(server.private, "insidb_watches") as usize
}

#[test]
fn watches_count_against_their_own_limit_and_the_rate_but_take_no_slot() {
    let dir = tempdir().unwrap();
    let env = [("INSIDB_WATCHES_MAX", "3"), ("INSIDB_REQUESTS_IN_FLIGHT_MAX", "2")];
    let server = Server::start_with(dir.path(), &[], &env);
    let [key, other] = ["shop", "other"].map(|name| server.create_key(name));
    let mut watchers =
        Vec::from(["/vs/watch", "/vs/watch", "/cache/watch"].map(|path| server.client(&key).watch(path)));
    let refused = server.client(&key).problems().get("/vs/watch");
    assert_eq!((refused.status, &refused.json()["code"]), (429, &json!("too_many_watches")));
    assert!(refused.text().contains("watches_max"), "{}", refused.text());
    let _of_other = server.client(&other).watch("/vs/watch");
    assert_eq!((open_watches(&server), metric(server.private, "insidb_http_requests_in_flight") as usize), (4, 0));
    assert_eq!(set(&mut server.client(&key), "/vs", "k", "v"), watchers[0].next().unwrap().id());
    watchers.pop();
    wait_for("a free watch", || server.client(&key).try_watch("/vs/watch", "").ok());

    let limits = json!({"api_key": other, "limits": {"rate_per_second_data_limit": 0}});
    assert_eq!(server.admin("POST", "/admin/limits/set", &limits.to_string()).status, 200);
    assert_eq!(server.client(&other).problems().get("/vs/watch").json()["code"], "rate_limited");
}

/// The client still reads, so no failed write can tell the node that it has left. The request before the watch shows that
/// no response is lost when the connection takes over from hyper.
#[test]
fn a_watch_ends_when_its_client_closes() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = Client::connect(server.public);
    let get = |path| format!("GET {BASE}{path} HTTP/1.1\r\nHost: x\r\nAuthorization: {}\r\n\r\n", server.root_key);
    client.send((get("/ping") + &get("/vs/watch")).as_bytes()).unwrap();
    assert_eq!(["GET", "HEAD"].map(|method| client.read_answer(method).unwrap().status), [200; 2]);
    assert_eq!(open_watches(&server), 1);
    client.close_sending();
    wait_for("the watch to end", || (open_watches(&server) == 0).then_some(()));
}

#[test]
fn a_client_that_reads_nothing_is_disconnected() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_WRITE_TIMEOUT_MS", "300")]);
    let mut client = server.client(&server.root_key);
    let _stalled = server.client(&server.root_key).watch("/cache/watch");
    // JSON takes six bytes for each of these, so the events exceed the socket's buffers but fit the history.
    for _ in 0..12 {
        assert!(client.request_with("PUT", "/cache/raw?key=k", "", &vec![1; 1 << 20]).status < 300);
    }
    wait_for("the watch to end", || (open_watches(&server) == 0).then_some(()));
}

#[test]
fn unread_events_count_as_response_bytes_and_other_watchers_wait_for_them() {
    let dir = tempdir().unwrap();
    let env = [("INSIDB_ANSWER_BYTES_IN_FLIGHT_MAX", "8388608"), ("INSIDB_REQUEST_TIMEOUT_MS", "60000")];
    let server = Server::start_with(dir.path(), &[], &env);
    let mut client = server.client(&server.root_key);
    let stalled = server.client(&server.root_key).watch("/cache/watch?prefix=stalled");
    let mut healthy = server.client(&server.root_key).watch("/cache/watch?prefix=healthy");
    // As JSON this value takes 6 MiB, so the pool holds one.
    let value = vec![1; 1 << 20];
    for _ in 0..8 {
        assert!(client.request_with("PUT", "/cache/raw?key=stalled", "", &value).status < 300);
    }
    wait_for("the pool to fill", || (client.get("/cache?key=stalled").status == 503).then_some(()));
    assert_eq!(client.request_with("PUT", "/cache/raw?key=healthy", "", &value).status, 201);
    drop(stalled);
    assert!(healthy.next().unwrap().data()["value"].as_str().unwrap().as_bytes() == value);
}

#[test]
fn a_stopping_node_ends_its_streams_even_if_nobody_reads_them() {
    let dir = tempdir().unwrap();
    let env = [("INSIDB_SHUTDOWN_TIMEOUT_MS", "600000"), ("INSIDB_WRITE_TIMEOUT_MS", "600000")];
    let server = Server::start_with(dir.path(), &[], &env);
    let mut client = server.client(&server.root_key);
    let [mut reading, _stalled] = ["/vs/watch", "/cache/watch"].map(|path| server.client(&server.root_key).watch(path));
    for _ in 0..4 {
        assert!(client.request_with("PUT", "/cache/raw?key=k", "", &vec![1; 1 << 20]).status < 300);
    }
    drop(client);
    server.signal("TERM");
    assert!(reading.next().is_none());
    drop(reading);
    assert_eq!(server.wait(), Some(0));
}

#[test]
fn an_idle_watcher_takes_less_than_20_kib() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let resident_kib = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
        let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.strip_suffix("kB"));
        kib.unwrap().trim().parse::<usize>().unwrap()
    };
    let open = |number| {
        let mut watcher = server.client(&server.root_key).watch(&format!("/vs/watch?prefix={number}/"));
        assert_eq!(watcher.next_any().unwrap().name(), "alive");
        watcher
    };
    let _first: Vec<_> = (0..50).map(open).collect();
    let before_kib = resident_kib();
    let watchers: Vec<_> = (50..850).map(open).collect();
    let each_bytes = resident_kib().saturating_sub(before_kib) * 1024 / watchers.len();
    println!("{each_bytes} bytes for each watcher");
    assert!(each_bytes < 20 * 1024, "{each_bytes}");
}
