//! Checks that each URL parameter is honoured or refused.

use serde_json::json;
use tempfile::tempdir;

use crate::{
    data::check_both,
    harness::{Client, Server},
    keys::{PRIVATE, PUBLIC},
};

#[test]
fn conditions_in_the_url_are_honoured() {
    check_both(
        r#"
POST /STORE?if_revision=0 {"key":"lock","value":"mine"}
  200 r1
DELETE /STORE?key=lock&if_value=other
  409 r1 The stored value differs, or the key is absent
DELETE /STORE?if%5Frevision=9 {"key":"lock"}
  409 r1 The key was last written at another revision
POST /STORE?if_value_base64=b3RoZXI {"key":"lock","value":"yours"}
  409 r1 The stored value differs, or the key is absent
POST /STORE/touch?if_value=other&ttl_ms=1 {"key":"lock"}
  409 r1 The stored value differs, or the key is absent
POST /STORE/cas?old_value=other {"key":"lock","old_value":"mine","new_value":"yours"}
  400 `old_value` differs between the query and the body
POST /STORE/touch?ttl_ms=5 {"key":"lock","ttl_ms":null}
  400 `ttl_ms` differs between the query and the body
DELETE /STORE?key=lock&if_value=mine {"if_revision":1}
  400 Give `if_revision` or `if_value`, not both
DELETE /STORE?key=lock&if_value=mine&if_value=other
  400 Parameter `if_value` is given twice
DELETE /STORE?key=lock&if_revision=
  400 Parameter `if_revision` must be a whole number, 0 or more
DELETE /STORE?key=lock&ifValue=other
  400 Parameter `ifValue` is not known here: did you mean `if_value`?
POST /STORE/clear?up_to_revision=0 {"prefix":"lock"}
  200 {"deleted":0,"done":true,"up_to_revision":0}
DELETE /STORE?key=lock&if_value=mine {"if_value":"mine"}
  200 r2
"#,
    );
}

#[test]
fn a_time_to_live_in_the_url_is_honoured() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.root_key);
    for (path, body) in [
        ("/vs?ttl_ms=600000", json!({"key": "a", "value": "1"})),
        ("/vs?keep_ttl=true", json!({"key": "a", "value": "2"})),
        ("/vs/cas?ttl_ms=600000", json!({"key": "a", "old_value": "2", "new_value": "3"})),
        ("/setnx?ttl_ms=600000", json!({"key": "b", "value": "1"})),
        ("/vs/bump?ttl_ms=600000", json!({"key": "c", "value": "1"})),
    ] {
        let read = format!("/vs?key={}", body["key"].as_str().unwrap());
        assert_eq!(client.post(path, body).status, 200, "{path}");
        assert!(client.get(&read).header("x-insidb-ttl-ms").is_some(), "{path}");
    }
}

/// A route that reads a parameter refuses a malformed value, and a route that does not read it refuses the parameter.
#[test]
fn every_route_reads_or_refuses_each_condition_and_expiry() {
    const OTHERS: &[(&str, &str, &str)] = &[
        ("POST", "/vs/touch", r#"{"key":"k","ttl_ms":600000}"#),
        ("POST", "/vs/batch", r#"{"writes":[{"op":"delete","key":"k"}]}"#),
        ("POST", "/vs/clear", r#"{"prefix":"k"}"#),
    ];
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    for (address, routes) in [(server.public, PUBLIC), (server.public, OTHERS), (server.private, PRIVATE)] {
        for (method, path, body) in routes {
            let ask = |parameters: &str| {
                let url = format!("{path}{}{parameters}", if path.contains('?') { '&' } else { '?' });
                Client::connect(address).key(&server.root_key).request(method, &url, body)
            };
            let names = "if_revision if_value if_value_base64 old_value ttl_ms keep_ttl expires_at";
            for name in names.split(' ') {
                let answer = ask(&format!("{name}=x&{name}=y"));
                let is_named = *method == "HEAD" || answer.text().contains(&format!("`{name}`"));
                assert!(answer.status == 400 && is_named, "{method} {path} {name}: {answer:?}");
            }
        }
    }
}

#[test]
fn only_a_read_allows_foreign_parameters() {
    check_both(
        r#"
POST /STORE?_=17 {"key":"a","value":"1"}
  400 Parameter `_` is not known here: use only `key`, `key_base64`, `ttl_ms`, `keep_ttl`, `if_revision`, `if_value`, `if_value_base64`
POST /STORE/batch?a%0D%0Ab {"writes":[{"op":"delete","key":"a"}]}
  400 A parameter is not known here: remove it
GET /STORE?k%65y=a&_=17
  404 Key not found
GET /STORE?key=a&db=3
  400 Parameter `db` is not known here: use only `key_base64`, `key`, `consistency`
GET /STORE/iterate?prefx=a
  400 Parameter `prefx` is not known here: did you mean `prefix`?
"#,
    );
}
