//! Many keys in one request: batches, and gets of several keys.

use serde_json::json;

use crate::{data::check_both, harness::Server};

const BOTH_STORES: &str = r#"
POST /STORE/batch {"writes":[{"op":"set","key":"a","value":"1"},{"op":"setnx","key":"b","value":"2"},{"op":"check","key":"a","if_value":"1"}]}
  200 r2 {"revision":2,"results":[{"revision":1},{"revision":2},{}]}
POST /STORE/get {"keys":["b","none","a"]}
  200 {"entries":[{"key":"b","value":"2","revision":2},null,{"key":"a","value":"1","revision":1}]}
POST /STORE/batch {"writes":[{"op":"delete","key":"a"},{"op":"cas","key":"b","old_value":"3","new_value":"4"}]}
  409 r2 The stored value differs, or the key is absent
POST /STORE/batch {"writes":[{"op":"delete","key":"a","if_revision":1},{"op":"cas","key":"b","old_value":"2","new_value":"3"}]}
  200 r4 {"revision":4,"results":[{"revision":3},{"revision":4}]}
POST /STORE/get {"keys":["a","b"]}
  200 {"entries":[null,{"key":"b","value":"3","revision":4}]}
POST /STORE/batch {"writes":[]}
  400 Field `writes` must hold 1 to 1000 writes
POST /STORE/batch {"writes":[{"op":"set","key":"a"}]}
  400 Field `value` is missing
POST /STORE/batch {"writes":[{"op":"set","key":"a","value":"1","ttl":5}]}
  400 Field `writes[0].ttl` is not known here: did you mean `ttl_ms`?
POST /STORE/batch {"writes":[{"op":"delete","key":"a","value":"1"}]}
  400 This operation takes no `value`
POST /STORE/batch {"writes":[{"op":"check","key":"a"}]}
  400 A check takes `if_revision` or `if_value`
POST /STORE/get {"key":"a","keys":["b"]}
  400 Give `key` or `keys`, not both
POST /STORE/get {"keys":[]}
  400 Field `keys` must hold 1 to 1000 keys
POST /STORE/get {"keys":["a",""]}
  400 Key is empty
POST /STORE/batch {"writes":[{"op":"set","key":"p1","value":"1"},{"op":"set","key":"p2","value_base64":"/w=="},{"op":"set","key":"p3","value":"3"}]}
  200 r7 {"revision":7,"results":[{"revision":5},{"revision":6},{"revision":7}]}
GET /STORE/iterate?prefix=p&entries=true&limit=2
  200 {"entries":[{"key":"p1","value":"1","revision":5},{"key":"p2","value_base64":"/w==","revision":6}],"next":"p2"}
GET /STORE/iterate?prefix=p&entries=true&after=p2
  200 {"entries":[{"key":"p3","value":"3","revision":7}]}
POST /STORE/iterate {"prefix":"none","entries":true}
  200 {"entries":[]}
GET /STORE/iterate?prefix=p&entries=yes
  400 Parameter `entries` must be true or false
POST /STORE/clear {"prefix":"p","up_to_revision":6}
  200 r9 {"deleted":2,"done":true,"up_to_revision":6}
POST /STORE/clear {"prefix":"p"}
  200 r10 {"deleted":1,"done":true,"up_to_revision":9}
POST /STORE/clear {"prefix":"p"}
  200 {"deleted":0,"done":true,"up_to_revision":10}
POST /STORE/clear {"prefix":""}
  400 Field `prefix` must not be empty
POST /STORE/clear {"prefix":"b","up_to":3}
  400 Field `up_to` is not known here: did you mean `up_to_revision`?
"#;

#[test]
fn both_stores_answer_alike() {
    check_both(BOTH_STORES);
}

#[test]
fn stock_moves_between_keys_and_never_into_debt() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("shop");
    server.client(&key).post("/vs", json!({"key": "stock/here", "value": "500"}));
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let mut client = server.client(&key);
                for _ in 0..25 {
                    loop {
                        let seen = client.post("/vs/get", json!({"keys": ["stock/here", "stock/there"]})).json();
                        let here: i64 = seen["entries"][0]["value"].as_str().unwrap().parse().unwrap();
                        let there: i64 = seen["entries"][1]["value"].as_str().unwrap_or("0").parse().unwrap();
                        assert_eq!(here + there, 500, "two keys of one moment");
                        let writes = json!([
                            {"op": "bump", "key": "stock/here", "value": "-1", "if_revision": seen["entries"][0]["revision"]},
                            {"op": "bump", "key": "stock/there", "value": "1"},
                        ]);
                        let answer = client.post("/vs/batch", json!({ "writes": writes }));
                        if answer.status == 200 {
                            break;
                        }
                        assert_eq!((answer.status, answer.header("x-insidb-failed-write")), (409, Some("0")));
                    }
                }
            });
        }
    });
    let seen = server.client(&key).post("/vs/get", json!({"keys": ["stock/here", "stock/there"]})).json();
    assert_eq!((&seen["entries"][0]["value"], &seen["entries"][1]["value"]), (&json!("300"), &json!("200")));
}

#[test]
fn a_batch_past_its_bounds_is_refused_before_it_is_read_whole() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let value = "v".repeat(1 << 20);
    let write = |n: usize| json!({"op": "set", "key": n.to_string(), "value": value});
    let mut client = server.client(&key);
    let four = json!({"writes": (0..4).map(write).collect::<Vec<_>>()});
    let answer = client.post("/vs/batch", four);
    assert_eq!((answer.status, answer.text()), (400, "Value is too large"));
    let head = format!(
        "POST /db/api/v1/vs/batch HTTP/1.1\r\nHost: a\r\nAuthorization: {key}\r\nContent-Length: {}\r\n\r\n{{",
        30 << 20
    );
    client.send(head.as_bytes()).unwrap();
    let answer = client.read_answer("POST").unwrap();
    assert_eq!((answer.status, answer.header("connection")), (400, Some("close")));
    let mut client = server.client(&key);
    let many: Vec<_> = (0..1_001).map(|n| json!({"op": "delete", "key": n.to_string()})).collect();
    assert_eq!(client.post("/vs/batch", json!({ "writes": many })).status, 400);
    for n in 0..17 {
        assert_eq!(client.post("/vs", json!({"key": n.to_string(), "value": value})).status, 200);
    }
    let keys: Vec<String> = (0..17).map(|n| n.to_string()).collect();
    let answer = client.post("/vs/get", json!({ "keys": keys }));
    assert_eq!((answer.status, answer.text()), (400, "The values are over 16 MiB together: ask for fewer keys"));
}

#[test]
fn clear_takes_as_many_steps_as_it_needs_and_spares_what_is_written_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.create_key("tenant"));
    for store in ["/vs", "/cache"] {
        for batch in 0..3 {
            let set = |n: usize| json!({"op": "set", "key": format!("p{batch}/{n:04}"), "value": ""});
            let writes: Vec<_> = (0..900).map(set).collect();
            assert_eq!(client.post(&format!("{store}/batch"), json!({ "writes": writes })).status, 200);
        }
        let first = client.post(&format!("{store}/clear"), json!({"prefix": "p"})).json();
        assert_eq!((&first["deleted"], &first["done"]), (&json!(1_000), &json!(false)));
        client.post(store, json!({"key": "p2/0899", "value": "new"}));
        let mut deleted = 1_000;
        loop {
            let body = json!({"prefix": "p", "up_to_revision": first["up_to_revision"]});
            let step = client.post(&format!("{store}/clear"), body).json();
            deleted += step["deleted"].as_u64().unwrap();
            if step["done"] == true {
                break;
            }
        }
        assert_eq!(deleted, 2_699);
        assert_eq!(client.get(&format!("{store}/iterate?prefix=p")).text(), r#"["p2/0899"]"#);
    }
}
