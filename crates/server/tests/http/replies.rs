//! Tests that a Redis command over HTTP never loses its reply after it has written.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use tempfile::tempdir;

use crate::harness::Server;

const ONCE: &str = "Idempotency-Key: once\r\n";

#[test]
fn a_pop_returns_a_job_that_is_not_text() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.create_key("shop"));
    let job = json!({"base64": STANDARD.encode(b"\x80\x04\x8c\x09invoice-7.")});
    let (pop, popped) = (json!(["LPOP", "jobs", 2]), json!({"result": ["text", job]}));
    for (route, headers, body, expected) in [
        ("/redis/0", "", &pop, &popped),
        ("/redis/0", ONCE, &pop, &popped),
        ("/redis/0/pipeline", "", &json!([pop]), &json!([popped])),
        ("/redis/0/multi-exec", "", &json!([pop]), &json!([popped])),
    ] {
        assert_eq!(client.post("/redis/0", json!(["RPUSH", "jobs", "text", job])).json(), json!({"result": 2}));
        assert_eq!(&client.request_with("POST", route, headers, body.to_string().as_bytes()).json(), expected);
    }
}

#[test]
fn a_pop_returns_jobs_whose_json_exceeds_the_memory_for_replies() {
    let dir = tempdir().unwrap();
    let environment = [("INSIDB_MAX_VALUE_SIZE", "10000"), ("INSIDB_ANSWER_BYTES_IN_FLIGHT_MAX", "1000000")];
    let server = Server::start_with(dir.path(), &[], &environment);
    let mut client = server.client(&server.create_key("shop"));
    // JSON takes six bytes for each of these.
    let jobs = vec!["\u{1}".repeat(10_000); 30];
    for job in &jobs {
        assert_eq!(client.post("/redis/0", json!(["RPUSH", "jobs", job])).status, 200);
    }
    let popped = client.post("/redis/0", json!(["LPOP", "jobs", jobs.len()]));
    assert!(popped.json() == json!({"result": jobs}), "{popped:.200?}");
}

#[test]
fn no_write_of_a_pipeline_loses_its_reply_at_a_bound() {
    let dir = tempdir().unwrap();
    let environment = [("INSIDB_MAX_VALUE_SIZE", "10000"), ("INSIDB_ANSWER_BYTES_IN_FLIGHT_MAX", "1000000")];
    let small = Server::start_with(&dir.path().join("small"), &[], &environment);
    let large = Server::start(&dir.path().join("large"));
    for (server, value_bytes, cause) in [(small, 10_000, "answer_bytes_in_flight_max"), (large, 1 << 20, "64 MiB")] {
        let mut client = server.client(&server.create_key("shop"));
        assert_eq!(client.post("/vs", json!({"key": "long", "value": "x".repeat(value_bytes)})).status, 200);
        let rounds = (0..200).flat_map(|_| [json!(["GET", "long"]), json!(["INCR", "n"])]);
        let (body, mut answered) = (Value::from_iter(rounds).to_string(), 0);
        for headers in ["", ONCE] {
            let replies = client.request_with("POST", "/redis/0/pipeline", headers, body.as_bytes()).json();
            assert!(replies[398]["error"].as_str().unwrap().contains(cause), "{}", replies[398]);
            answered += replies.as_array().unwrap().iter().filter(|reply| reply["result"].is_u64()).count();
            assert_eq!(client.get("/vs?key=n").json()["data"], answered.to_string(), "each write has its reply");
        }
    }
}
