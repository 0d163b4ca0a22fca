//! Tests of idempotency keys, write options, binary values and batches.

use std::time::Duration;

use crate::scripted::{Reply, Server, nowhere};
use insidb_client::{Batch, Client, Error, WriteOptions};

fn client(server: &Server) -> Client {
    Client::builder().url(server.url()).key("insi_test").build().unwrap()
}

fn ok() -> Reply {
    Reply::json(200, "{}")
}

fn name(server: &Server, request: usize) -> Option<String> {
    server.requests()[request].header("idempotency-key").map(str::to_owned)
}

#[tokio::test]
async fn a_write_without_an_answer_is_sent_again_under_its_name() {
    let server = Server::start([
        Reply::HangUp,
        Reply::problem(503, "outcome_unknown"),
        Reply::json(200, r#"{"data":"1"}"#),
        ok(),
    ]);
    let values = client(&server).values();
    assert_eq!(values.bump("n", 1).await.unwrap().value, 1);
    values.set("k", "v").await.unwrap();
    let names: Vec<_> = (0..4).map(|request| name(&server, request).unwrap()).collect();
    assert!(names[0] == names[1] && names[1] == names[2] && names[2] != names[3], "{names:?}");
    assert!(names.iter().all(|name| (1..=64).contains(&name.len())));
}

/// The first try may still be on its way when the second is refused.
#[tokio::test]
async fn a_refusal_after_a_lost_answer_leaves_the_outcome_unknown() {
    let server = Server::start([Reply::HangUp, Reply::problem(409, "key_exists")]);
    let error = client(&server).values().setnx("k", "v").await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
}

fn pushed() -> Reply {
    Reply::json(200, r#"[{"result":1}]"#)
}

const PUSH: [[&str; 3]; 1] = [["RPUSH", "jobs", "a"]];

#[tokio::test]
async fn commands_are_retried_with_one_idempotency_key() {
    let server = Server::start([Reply::HangUp, Reply::problem(503, "no_leader"), pushed(), pushed()]);
    let values = client(&server).values();
    assert_eq!(values.pipeline(PUSH).await.unwrap(), [insidb_client::Reply::Integer(1)]);
    values.transaction(PUSH).await.unwrap();
    let names: Vec<_> = (0..4).map(|request| name(&server, request).unwrap()).collect();
    assert!(names[0] == names[1] && names[1] == names[2] && names[2] != names[3], "{names:?}");
}

#[tokio::test]
async fn a_refusal_of_commands_is_final() {
    let server = Server::start([Reply::problem(400, "command_failed"), pushed()]);
    let error = client(&server).values().transaction(PUSH).await.unwrap_err();
    assert_eq!((error.code(), server.requests().len()), (Some(insidb_client::Code::CommandFailed), 1));
}

#[tokio::test]
async fn an_admin_call_with_an_idempotency_key_goes_to_the_next_node() {
    let server = Server::start([Reply::json(200, r#"{"key_name":"a","key":"insi_a","key_uuid":"1"}"#)]);
    let client = Client::builder().admin_url(nowhere()).admin_url(server.url()).key("insi_test").build().unwrap();
    client.admin().idempotency_key("first").create_key("a", None).await.unwrap();
    assert_eq!(name(&server, 0).as_deref(), Some("first"));
}

#[tokio::test]
async fn options_and_bytes_travel_as_fields() {
    let held = || Reply::problem(409, "value_differs").with("x-insidb-revision", 9);
    let server = Server::start([ok(), ok(), held(), Reply::problem(404, "key_not_found")]);
    let values = client(&server).values();
    let hour = WriteOptions::new().ttl(Duration::from_secs(3600));
    assert!(values.set_with("k", &b"\xff"[..], hour.clone().if_revision(0)).await.unwrap().value);
    assert!(values.cas_with("k", "a", "b", WriteOptions::new().keep_ttl()).await.unwrap().value);
    let refused = values.delete_with("k", WriteOptions::new().if_value("mine")).await.unwrap();
    assert_eq!((refused.value, refused.revision), (false, Some(9)));
    assert!(!values.touch("k", None, WriteOptions::new()).await.unwrap().value);
    let asked: Vec<_> = server.requests().into_iter().map(|request| (request.line(), request.body)).collect();
    let expected = [
        ("POST /db/api/v1/vs", r#"{"key":"k","value_base64":"/w==","ttl_ms":3600000,"if_revision":0}"#),
        ("POST /db/api/v1/vs/cas", r#"{"key":"k","old_value":"a","new_value":"b","keep_ttl":true}"#),
        ("DELETE /db/api/v1/vs", r#"{"key":"k","if_value":"mine"}"#),
        ("POST /db/api/v1/vs/touch", r#"{"key":"k","ttl_ms":null}"#),
    ];
    assert_eq!(asked, expected.map(|(line, body)| (line.to_owned(), body.to_owned())));
}

#[tokio::test]
async fn no_option_is_dropped_or_sent_where_it_has_no_effect() {
    let server = Server::start([Reply::json(200, r#"{"deleted":0,"done":true,"up_to_revision":1}"#)]);
    let values = client(&server).values();
    let hour = || WriteOptions::new().ttl(Duration::from_secs(3600));
    let alone = values.touch("k", None, hour()).await.unwrap_err();
    assert!(alone.to_string().contains("argument `ttl`"), "{alone}");
    assert_eq!(values.batch(&Batch::new().touch("k", None, hour())).await.unwrap_err(), alone);
    assert_eq!(values.stale().clear("k").await.unwrap(), 0);
    assert_eq!(Vec::from_iter(server.requests().iter().map(|it| it.line())), ["POST /db/api/v1/vs/clear"]);
}

#[tokio::test]
async fn a_batch_says_which_condition_does_not_hold() {
    let done = r#"{"revision":7,"results":[{"revision":6},{"data":"5","revision":7},{}]}"#;
    let unmet = Reply::problem(409, "revision_differs").with("x-insidb-failed-write", 2);
    let server = Server::start([Reply::json(200, done), unmet]);
    let values = client(&server).values();
    let batch = Batch::new()
        .set("a", "1", WriteOptions::new())
        .bump("n", 5, WriteOptions::new())
        .check("c", WriteOptions::new().if_revision(3));
    let outcomes = values.batch(&batch).await.unwrap().value.unwrap();
    let outcomes: Vec<_> = outcomes.iter().map(|outcome| (outcome.revision, outcome.sum)).collect();
    assert_eq!(outcomes, [(Some(6), None), (Some(7), Some(5)), (None, None)]);
    assert_eq!(values.batch(&batch).await.unwrap().value.unwrap_err().write, 2);
}

#[tokio::test]
async fn entries_have_text_or_bytes() {
    let found = r#"{"entries":[{"key":"a","value":"1","revision":3,"ttl_ms":50},null,{"key":"b","value_base64":"/w==","revision":4}]}"#;
    let server = Server::start([Reply::json(200, found)]);
    let entries = client(&server).cache().get_many(&["a", "x", "b"]).await.unwrap().value;
    let [Some(text), None, Some(bytes)] = &*entries else { panic!("{entries:?}") };
    assert_eq!((text.text(), text.ttl, text.revision), (Some("1"), Some(Duration::from_millis(50)), 3));
    assert_eq!((bytes.text(), &*bytes.value, bytes.ttl), (None, &b"\xff"[..], None));
    assert_eq!(server.requests()[0].body, r#"{"keys":["a","x","b"]}"#);
}
