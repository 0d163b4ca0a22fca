//! Commands that wait for the rate limit, and those that need not wait.

use std::{net::Shutdown, time::Duration};

use serde_json::json;
use socket2::SockRef;

use crate::{
    applications::{set_limits, start},
    client::Redis,
    harness::wait_for,
};

fn reset(redis: Redis) {
    SockRef::from(&redis.stream).set_linger(Some(Duration::ZERO)).unwrap();
}

#[test]
fn only_a_lone_command_is_dropped_when_its_client_resets_the_connection() {
    let (_dir, server, key, mut redis) = start(&json!({"patience_ms": 30_000}));
    let set_rate =
        |rate: u64| assert_eq!(set_limits(&server, &key, &json!({"rate_per_second_data_limit": rate})).status, 200);
    let await_waiting = |count: usize| {
        wait_for("the waiting commands", || {
            let activity = server.admin("GET", "/admin/insight/activity", "").json();
            let connections = activity["connections"].as_array().unwrap().iter();
            (connections.filter(|it| it["command"] == "incr").count() == count).then_some(())
        })
    };
    let [mut lone, mut piped, mut orderly] = [(); 3].map(|()| Redis::login(&server, &key));
    set_rate(0);
    lone.send(b"INCR lone\r\n");
    piped.send(b"INCR piped\r\nINCR piped\r\n");
    orderly.send(b"INCR orderly\r\n");
    await_waiting(3);
    orderly.stream.shutdown(Shutdown::Write).unwrap();
    reset(piped);
    reset(lone);
    await_waiting(2);

    set_rate(1_000);
    assert_eq!(orderly.read().unwrap(), "1");
    await_waiting(0);
    assert_eq!(redis.ask(&["EXISTS", "lone"]), "0");
    assert_eq!(redis.ask(&["GET", "piped"]), "2");
}

#[test]
fn a_pipeline_above_the_rate_keeps_its_writes_after_its_client_has_closed() {
    let (_dir, server, key, mut redis) = start(&json!({"patience_ms": 30_000, "rate_per_second_data_limit": 50}));
    Redis::login(&server, &key).send(&b"INCR n\r\n".repeat(100));
    wait_for("all writes", || (redis.ask(&["GET", "n"]) == "100").then_some(()));
}

#[test]
fn commands_without_replies_keep_their_writes_above_the_rate_or_say_that_they_have_not() {
    let (_dir, server, key, mut redis) = start(&json!({"patience_ms": 30_000}));
    let set = |limits| assert_eq!(set_limits(&server, &key, &limits).status, 200);
    let mut muted = Redis::login(&server, &key);
    set(json!({"rate_per_second_data_limit": 0}));
    for command in ["client|reply", "incr"] {
        muted.send(if command == "incr" { &b"INCR n\r\n"[..] } else { b"CLIENT REPLY OFF\r\n" });
        wait_for(command, || {
            let activity = server.admin("GET", "/admin/insight/activity", "").json();
            activity["connections"].as_array()?.iter().any(|it| it["command"] == command).then_some(())
        });
    }
    reset(muted);
    set(json!({"rate_per_second_data_limit": 50}));
    wait_for("the lone write", || (redis.ask(&["GET", "n"]) == "1").then_some(()));
    let batch = [&b"CLIENT REPLY OFF\r\n"[..], &b"INCR n\r\n".repeat(100), b"CLIENT REPLY ON\r\n"].concat();
    set(json!({"patience_ms": 0}));
    redis.send(&batch);
    assert_eq!(redis.read().unwrap(), "OK");
    wait_for("a token for the read", || (redis.ask(&["GET", "n"]) == "101").then_some(()));

    set(json!({"rate_per_second_data_limit": 0}));
    redis.send(&batch);
    let reply = redis.read().unwrap();
    assert!(reply.contains("not all commands were executed") && reply.contains("rate limit"), "{reply}");
    assert_eq!(redis.ask(&["PING"]), "PONG");
}

#[test]
fn the_slow_log_and_the_statistics_name_the_rate_limit() {
    let (_dir, server, key, mut redis) = start(&json!({"patience_ms": 30_000, "rate_per_second_data_limit": 4}));
    wait_for("a slow command", || {
        redis.pipeline(&["GET k"; 4]);
        redis.ask(&["SLOWLOG", "GET"]).contains("waits: rate limit").then_some(())
    });
    let total = &server.client(&key).get("/stats").json()["total"];
    assert!(
        total["waits_us"]["rate_limit"].as_u64() > Some(0) && total["latency_p99_us"].as_u64() >= Some(10_000),
        "{total}"
    );
}

#[test]
fn a_single_node_keeps_a_patient_tenants_messages_out_of_the_durable_log() {
    let (_dir, server, _key, mut redis) = start(&json!({"patience_ms": 30_000}));
    let index = || {
        server.admin("GET", "/admin/cluster/status", "").json()["nodes"][0]["values"]["applied_index"].as_u64().unwrap()
    };
    let before = index();
    (0..200).for_each(|_| assert_eq!(redis.ask(&["PUBLISH", "channel", "message"]), "0"));
    assert!(index() - before < 100);
}
