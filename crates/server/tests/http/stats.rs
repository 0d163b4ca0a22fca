//! Tests the statistics of tenants, and the problems that the cluster's status reports.

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::harness::{Client, Server, cluster::Cluster, events, redis::Redis, wait_for};

fn set_limits(server: &Server, uuid: &str, limits: Value) {
    let set = server.admin("POST", "/admin/limits/set", &json!({"key_uuid": uuid, "limits": limits}).to_string());
    assert_eq!(set.status, 200, "{}", set.text());
}

#[test]
fn refusals_over_both_protocols_are_counted_and_logged_once() {
    let dir = tempdir().unwrap();
    let log = dir.path().join("log");
    let server = Server::start_with_log(&dir.path().join("data"), &log, &[("INSIDB_METRICS_TENANTS_MAX", "1")]);
    let name = "shop \"a\"\\\n";
    let ((key, uuid), quiet) = (server.create_key_with_id(name), server.create_key("quiet"));
    server.client(&quiet).get("/vs?key=k");
    set_limits(&server, &uuid, json!({"bytes_on_disk": 10}));
    let (mut http, mut redis) = (server.client(&key), Redis::login(&server, &key));
    let alias = http.post("/alias/grant", json!({"read": ["k"]})).json()["alias"].as_str().unwrap().to_owned();

    http.post("/vs", json!({"key": "k", "value": "v"}));
    http.post("/vs/setnx", json!({"key": "k", "value": "a failed condition is no refusal"}));
    http.post("/vs", json!({"key": "k", "value": "more than the quota"}));
    http.post("/vs/get", json!({"keys": ["k", "none"]}));
    http.get("/vs?key=none");
    server.client(&alias).get("/vs?key=other");
    redis.pipeline(&["GET k", "GET none", "APPEND k more-than-the-quota", "INCR k"]);
    redis.ask(&["SET", "k", &"v".repeat((1 << 20) + 1)]);
    set_limits(&server, &uuid, json!({"rate_per_second_data_limit": 0}));
    for _ in 0..35 {
        assert_eq!(http.get("/vs?key=k").status, 429);
    }
    assert!(redis.pipeline(&["GET k"; 35]).iter().all(|reply| reply.contains("rate limit")));

    // Six requests over HTTP, AUTH, five commands, and those over the rate.
    let own = wait_for("all requests", || Some(http.get("/stats").json()).filter(|own| own["total"]["requests"] == 82));
    let total = &own["total"];
    let refusals = json!({"quota_exceeded": 2, "forbidden": 1, "invalid": 1, "too_large": 1, "rate_limited": 70});
    assert_eq!((&total["refusals"], &total["hits"], &total["misses"]), (&refusals, &json!(2), &json!(3)));
    assert!(total["bytes_in"].as_u64() > Some(1 << 20) && total["latency_p99_us"].as_u64() >= Some(64), "{total}");
    let minutes = own["minutes"].as_array().unwrap();
    assert_eq!((minutes.len(), minutes.iter().map(|it| it["requests"].as_u64().unwrap()).sum::<u64>()), (60, 82));

    let all = server.admin("GET", "/admin/insight/stats", "").json();
    let (first, mut total) = (&all["tenants"][0], total.clone());
    // Asking for the statistics takes time too.
    for time in ["processor_us", "waiting_us"] {
        assert!(first["total"][time].as_u64().unwrap() >= total[time].as_u64().unwrap());
        total[time] = first["total"][time].clone();
    }
    assert_eq!(
        *first,
        json!({"key_name": name, "key_uuid": uuid, "total": total,
            "memory_bytes": 0, "connections": 2, "relayed_connections": 0})
    );
    assert_eq!(all["tenants"][1]["key_name"], "quiet");
    for query in ["minutes=0", "minutes=61", "limit=0", "key_uuid=quiet"] {
        assert_eq!(server.admin("GET", &format!("/admin/insight/stats?{query}"), "").status, 400, "{query}");
    }

    let labels = format!(r#"key_uuid="{uuid}",key_name="shop \"a\"\\\n""#);
    let operator = server.admin("POST", "/admin/operators/create", r#"{"name":"prometheus","role":"observer"}"#).json();
    let page = |key: &str| Client::connect(server.private).key(key).get("/metrics");
    for named in [page(operator["key"].as_str().unwrap()), page(&server.root_key)] {
        let line = format!("insidb_tenant_refusals_total{{{labels},reason=\"rate_limited\"}} 70\n");
        assert!(named.text().contains(&line) && !named.text().contains("quiet"), "{}", named.text());
    }
    for unnamed in [Client::connect(server.private).get("/metrics"), page(&key), page("insi_unknown")] {
        let text = unnamed.text();
        assert!(text.contains("insidb_ready") && !text.contains("shop") && !text.contains(&uuid), "{text}");
    }

    let logged = wait_for("the log", || {
        let mut logged = events(&log, "a tenant's request was refused");
        logged.retain(|event| event.to_string().contains("rate_limited") && event.to_string().contains(&uuid));
        Some(logged.len()).filter(|lines| *lines > 0)
    });
    assert!(logged <= minutes.iter().filter(|it| it["requests"] != 0).count() + 1, "{logged}");
}

#[test]
fn an_expired_api_key_is_a_refusal() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, uuid) = server.create_key_with_id("old");
    let expiry = json!({"key_uuid": uuid, "expires_at": "2020-01-01T00:00:00Z"});
    assert_eq!(server.admin("POST", "/admin/api/expiry", &expiry.to_string()).status, 200);
    assert_eq!(server.client(&key).get("/vs?key=k").status, 401);
    let stats = server.admin("GET", &format!("/admin/insight/stats?minutes=2&key_uuid={uuid}"), "").json();
    assert_eq!(stats["tenants"][0]["total"]["refusals"], json!({"key_expired": 1}));
}

#[test]
fn nodes_are_summed_evictions_count_once_and_a_lost_node_needs_attention() {
    let mut cluster = Cluster::start(3);
    let (key, uuid) = cluster.create_key(0, "tenant");
    let limits = json!({"key_uuid": uuid, "limits": {"bytes_in_memory": 4, "cache_when_full": "evict"}});
    assert_eq!(cluster.admin(0, "POST", "/admin/limits/set", &limits.to_string()).status, 200);
    let stats = |cluster: &Cluster, node| cluster.client(node, &key).get("/stats").json();
    assert_eq!(stats(&cluster, 0)["nodes_answered"], 3);
    for node in 0..3 {
        cluster.set_until_done(node, &key, "/cache", &format!("k{node}"), "vv");
        assert_eq!(cluster.client(node, &key).get("/vs?key=none").status, 404);
    }
    wait_for("the sum", || {
        let total = stats(&cluster, 1)["total"].take();
        (total["misses"] == 3 && total["evictions"] == 2).then_some(())
    });
    assert_eq!(cluster.status(0)["health"].as_array().unwrap().len(), 3);

    let leader = cluster.leader();
    let lost = cluster.others(leader)[0];
    let id = cluster.id(lost);
    cluster.kill(lost);
    let partial = stats(&cluster, leader);
    assert_eq!([&partial["nodes"], &partial["nodes_answered"], &partial["total"]["misses"]], [3, 2, 2]);
    let attention = cluster.status(leader)["attention"].take();
    let problem = attention.as_array().unwrap().iter().find(|problem| problem["node"] == id).unwrap();
    assert!(
        problem["level"] == "error" && problem["message"].as_str().unwrap().contains("does not answer"),
        "{problem}"
    );
}
