//! Who may send commands, and how many.

use std::{net::TcpStream, sync::Arc};

use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject};
use serde_json::json;
use tempfile::tempdir;

use crate::{
    client::Redis,
    harness::{Server, self_signed, wait_for},
};

const NOAUTH: &str = "-NOAUTH Authentication required.";
const WRONGPASS: &str = "-WRONGPASS invalid username-password pair or user is disabled.";

#[test]
fn an_api_key_is_the_password_whatever_the_user() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let mut redis = Redis::connect(server.resp.unwrap());
    assert_eq!(redis.ask(&["GET", "k"]), NOAUTH);
    assert_eq!(redis.ask(&["AUTH", "insi_unknown"]), WRONGPASS);
    assert_eq!(redis.ask(&["AUTH", &"x".repeat(10_000)]), WRONGPASS);
    for user in ["default", "", "anybody"] {
        assert_eq!(redis.ask(&["AUTH", user, &key]), "OK");
        assert_eq!(redis.ask(&["RESET"]), "RESET");
        assert!(redis.ask(&["HELLO", "3", "AUTH", user, &key]).starts_with("[server redis "));
        assert_eq!(redis.ask(&["RESET"]), "RESET");
    }
}

#[test]
fn a_key_that_is_deleted_ends_at_once_and_the_connection_stays() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, uuid) = server.create_key_with_id("tenant");
    let mut redis = Redis::login(&server, &key);
    assert_eq!(redis.ask(&["SET", "k", "v"]), "OK");
    let answer = server.admin("POST", "/admin/api/delete", &json!({ "key_uuid": uuid }).to_string());
    assert_eq!(answer.status, 200, "{}", answer.text());
    for command in [&["GET", "k"][..], &["SET", "k", "v"], &["INCR", "n"], &["PING"]] {
        assert_eq!(redis.ask(command), NOAUTH, "{command:?}");
    }
    assert_eq!(redis.ask(&["AUTH", &key]), WRONGPASS);
    assert_eq!(redis.ask(&["AUTH", &server.create_key("other")]), "OK");
    assert_eq!(redis.ask(&["GET", "k"]), "nil");
}

#[test]
fn a_command_past_the_rate_waits_for_a_moment_and_is_refused() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, uuid) = server.create_key_with_id("tenant");
    let limits = json!({"key_uuid": uuid, "limits": {"rate_per_second_data_limit": 1}});
    assert_eq!(server.admin("POST", "/admin/limits/set", &limits.to_string()).status, 200);
    let mut redis = Redis::login(&server, &key);
    // The handshake takes no token.
    for _ in 0..10 {
        assert_eq!(redis.ask(&["PING"]), "PONG");
    }
    let refused = wait_for("a refusal", || Some(redis.ask(&["INCR", "n"])).filter(|said| said.starts_with('-')));
    assert_eq!(refused, "-ERR rate limit exceeded");
    // At ten requests per second, a token arrives while the server waits for one, so nothing is refused.
    let limits = json!({"key_uuid": uuid, "limits": {"rate_per_second_data_limit": 10}});
    assert_eq!(server.admin("POST", "/admin/limits/set", &limits.to_string()).status, 200);
    for n in 0..20 {
        let said = redis.ask(&["SET", "k", "v"]);
        assert_eq!(said, "OK", "{n}");
    }
}

#[test]
fn a_write_past_the_quota_is_refused_in_the_words_of_redis() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, uuid) = server.create_key_with_id("tenant");
    let limits = json!({"key_uuid": uuid, "limits": {"bytes_on_disk": 100, "bytes_in_memory": 100}});
    assert_eq!(server.admin("POST", "/admin/limits/set", &limits.to_string()).status, 200);
    let mut redis = Redis::login(&server, &key);
    for database in ["0", "1"] {
        redis.ask(&["SELECT", database]);
        assert_eq!(redis.ask(&["SET", "k", &"v".repeat(90)]), "OK");
        for command in
            [&["SET", "l", "0123456789"][..], &["APPEND", "k", "0123456789"], &["MSET", "l", "12345", "m", "12345"]]
        {
            let refused = redis.ask(command);
            assert!(refused.starts_with("-OOM quota exceeded: 91 of 100 bytes are used"), "{refused}");
        }
        assert_eq!(redis.ask(&["DBSIZE"]), "1");
        assert_eq!(redis.ask(&["DEL", "k"]), "1");
    }
}

#[test]
fn with_the_public_certificate_the_listener_speaks_tls() {
    let dir = tempdir().unwrap();
    let [certificate, key] = self_signed(dir.path());
    let environment = [
        ("INSIDB_PUBLIC_TLS_CERTIFICATE", certificate.to_str().unwrap()),
        ("INSIDB_PUBLIC_TLS_KEY", key.to_str().unwrap()),
    ];
    let server = Server::start_with(&dir.path().join("node"), &[], &environment);
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(&certificate).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connection = ClientConnection::new(Arc::new(config), ServerName::try_from("localhost").unwrap()).unwrap();
    let socket = TcpStream::connect(server.resp.unwrap()).unwrap();
    let mut redis = Redis::over(StreamOwned::new(connection, socket));
    assert_eq!(redis.ask(&["AUTH", &server.root_key]), "OK");
    assert_eq!(redis.ask(&["SET", "k", &"v".repeat(200_000)]), "OK");
    assert_eq!(redis.ask(&["STRLEN", "k"]), "200000");
}
