//! Flushes, clears and invalid API keys leave a line with the client's address in the log.

use serde_json::{Value, json};

use crate::{
    batches::{elect, start},
    client::Redis,
    harness::{events, wait_for},
};

#[test]
fn the_clients_node_logs_each_way_to_flush_and_a_bounded_number_of_invalid_keys() {
    let cluster = start();
    elect(&cluster, 0);
    // The log is written in order, so a line that is awaited follows those of earlier requests.
    let logged = |message: &str, field: &str, value: &str| -> Value {
        wait_for(message, || events(&cluster.log(1), message).into_iter().find(|event| event[field] == value))
    };
    for (name, commands, store) in [
        ("alone", &["FLUSHDB"][..], "vs"),
        ("transaction", &["MULTI", "SELECT 1", "FLUSHDB", "EXEC"], "cache"),
        ("script", &["EVAL redis.call('FLUSHDB') 0"], "vs"),
    ] {
        let mut redis = cluster.redis(1, &cluster.create_key(0, name).0, 0);
        wait_for(name, || (!redis.pipeline(commands).pop()?.starts_with('-')).then_some(()));
        let event = logged("flush", "who", name);
        assert_eq!([&event["from"], &event["store"], &event["target"]], ["127.0.0.1", store, "audit"]);
    }

    assert!(Redis::connect(cluster.nodes[1].resp).pipeline(&["AUTH wrong"])[0].starts_with("-WRONGPASS"));
    (0..50).for_each(|_| assert_eq!(cluster.client(1, "wrong").get("/vs?key=k").status, 401));
    let mut http = cluster.client(1, &cluster.create_key(0, "clearing").0);
    wait_for("a clear", || {
        http.post("/vs", json!({"key": "Hushed", "value": "1"}));
        (http.post("/vs/clear", json!({"prefix": "Hushed"})).status == 200).then_some(())
    });
    assert_eq!(logged("clear", "who", "clearing")["from"], "127.0.0.1");
    for protocol in ["redis", "http"] {
        assert_eq!(logged("invalid API key", "protocol", protocol)["from"], "127.0.0.1");
    }
    assert!(events(&cluster.log(1), "invalid API key").len() <= 9);
    assert!(!cluster.log_text(1).contains("Hushed"));
}
