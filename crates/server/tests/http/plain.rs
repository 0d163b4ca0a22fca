//! Tests raw values over plain HTTP: binary data, entity tags, and conditional requests.

use crate::{
    data::check_both,
    harness::{Client, Server},
};

/// Invalid as UTF-8, and contains a NUL byte.
const PICTURE: &[u8] = b"\x89PNG\r\n\x1a\n\0\xff";

fn tag(client: &mut Client, path: &str) -> String {
    client.request("HEAD", path, "").header("etag").unwrap().to_owned()
}

#[test]
fn any_bytes_are_put_and_got_back() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.create_key("tenant"));
    for store in ["/vs", "/cache"] {
        let path = format!("{store}/raw?key=photo.png");
        assert_eq!(client.get(&path).status, 404);
        let put = client.request_with("PUT", &path, "", PICTURE);
        assert_eq!((put.status, put.header("etag"), put.text()), (201, Some("\"1\""), ""));
        assert_eq!(client.request_with("PUT", &format!("{path}&ttl_ms=60000"), "", PICTURE).status, 204);
        let got = client.get(&path);
        assert_eq!((got.status, &*got.body), (200, PICTURE));
        assert_eq!(got.header("content-type"), Some("application/octet-stream"));
        assert_eq!(got.header("x-content-type-options"), Some("nosniff"));
        assert_eq!(got.header("cache-control"), Some("no-store"));
        assert!(got.header("x-insidb-ttl-ms").is_some());
        let head = client.request("HEAD", &path, "");
        assert_eq!((head.status, head.header("content-length")), (200, Some("10")));
        // The text routes refuse a binary value, and point to the raw route.
        let got = client.get(&format!("{store}?key=photo.png"));
        assert_eq!((got.status, got.text().contains("/vs/raw")), (400, true));
        for _ in 0..2 {
            assert_eq!(client.request("DELETE", &path, "").status, 204);
        }
        assert_eq!(client.request_with("PUT", &path, "", b"").status, 201, "nothing at all is a value too");
        assert_eq!((client.get(&path).status, client.get(&path).text()), (200, ""));
        for (query, headers, expected) in [
            ("?key=k", "Content-Range: bytes 0-1/9\r\n", "without Content-Range"),
            ("?key=k&ttl=5", "", "did you mean `ttl_ms`?"),
            ("?key=k&ttl_ms=0", "", "must be 1 to"),
            ("?key=k&ttl_ms=-1", "", "must be a whole number, 1 or more"),
            ("?key=k&ttl_ms=5&keep_ttl=true", "", "not both"),
            ("", "", "`key` is missing"),
            ("?key=k", "If-Match: 17\r\n", "revisions in quotes"),
        ] {
            let refused = client.request_with("PUT", &format!("{store}/raw{query}"), headers, b"x");
            assert_eq!(refused.status, 400, "{query} {headers}");
            assert!(refused.text().contains(expected), "{query} {headers}: {}", refused.text());
        }
        let large = vec![0; (1 << 20) + 1];
        let refused = server.client(&server.create_key("other")).request_with("PUT", &path, "", &large);
        assert_eq!((refused.status, refused.text()), (400, "Value is too large"));
    }
}

/// Entity tags keep two editors of one key from overwriting each other, on the older routes too.
#[test]
fn entity_tags_hold_wherever_a_request_names_one_key() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.create_key("tenant"));
    for store in ["/vs", "/cache"] {
        let (raw, json) = (format!("{store}/raw?key=k"), format!("{store}?key=k"));
        let set = br#"{"key":"k","value":"by json"}"#;
        assert_eq!(client.request_with("PUT", &raw, "If-None-Match: *\r\n", b"1").status, 201);
        assert_eq!(client.request_with("PUT", &raw, "If-None-Match: *\r\n", b"2").status, 412);
        let seen = tag(&mut client, &raw);
        for path in [&raw, &json] {
            let unchanged = client.request_with("GET", path, &format!("If-None-Match: {seen}\r\n"), b"");
            assert_eq!((unchanged.status, unchanged.header("etag"), unchanged.text()), (304, Some(&*seen), ""));
            assert_eq!(client.request_with("GET", path, "If-None-Match: \"99\"\r\n", b"").status, 200);
            assert_eq!(client.request_with("GET", path, "If-Match: \"99\"\r\n", b"").status, 412);
        }
        let if_seen = format!("If-Match: {seen}\r\n");
        assert_eq!(client.request_with("POST", &json, &if_seen, set).status, 200);
        let (bare, key) = (store.to_owned(), br#"{"key":"k"}"#);
        for (method, path, body) in [
            ("PUT", &raw, &b"3"[..]),
            ("DELETE", &raw, b""),
            ("DELETE", &json, b""),
            ("POST", &json, set),
            ("POST", &bare, set),
            ("DELETE", &bare, key),
            ("POST", &format!("{store}/get"), key),
        ] {
            let refused = client.request_with(method, path, &if_seen, body);
            assert_eq!(refused.status, 412, "{method} {path}: {}", refused.text());
        }
        let both = br#"{"key":"k","value":"x","if_revision":1}"#;
        assert_eq!(client.request_with("POST", &json, &if_seen, both).status, 400);
        let now = tag(&mut client, &raw);
        assert_eq!(client.request_with("DELETE", &json, &format!("If-Match: {now}\r\n"), b"").status, 200);
        assert_eq!(client.request_with("PUT", &raw, "If-Match: *\r\n", b"4").status, 412, "it does not exist");
    }
}

#[test]
fn json_has_bytes_as_base64() {
    check_both(
        r#"
POST /STORE {"key":"a","value_base64":"iVBORw=="}
  200 r1
POST /STORE/cas {"key":"a","old_value_base64":"iVBORw","new_value":"text"}
  200 r2
GET /STORE?key=a
  200 r2 {"data":"text"}
POST /STORE/cas {"key":"a","old_value":"text","new_value_base64":"/w=="}
  200 r3
DELETE /STORE {"key":"a","if_value_base64":"/g=="}
  409 r3 The stored value differs, or the key is absent
POST /STORE/get {"keys":["a"]}
  200 {"entries":[{"key":"a","value_base64":"/w==","revision":3}]}
POST /STORE {"key":"a","value":"b","value_base64":"/w=="}
  400 Give `value` or `value_base64`, not both
POST /STORE {"key":"a","value_base64":"_w=="}
  400 Field `value_base64` must be base64
"#,
    );
}
