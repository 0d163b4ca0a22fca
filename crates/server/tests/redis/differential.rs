//! Generated commands on a real node, compared with a real Redis. The tests of the crate `commands` send many more.

use std::{path::Path, process::Command};

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::{
    applications::set_limits,
    harness::{Server, skip},
};

#[test]
fn commands_on_collections_and_bits_behave_as_in_redis() {
    if !has_version("redis-server", "v=7.0.") {
        return skip("redis-server 7.0 is not installed");
    }
    compare("commands.py", &json!({}), &[]);
}

#[test]
fn four_databases_behave_as_in_valkey() {
    compare_with_valkey("databases.py", &json!({"databases": 16, "cache_databases": [2]}));
}

#[test]
fn functions_behave_as_in_valkey() {
    compare_with_valkey("functions.py", &json!({"patience_ms": 30_000, "rate_per_second_data_limit": 1_000_000}));
}

#[test]
fn tools_get_replies_of_the_shapes_that_valkey_has() {
    compare_with_valkey("tools.py", &json!({"patience_ms": 30_000, "cluster": true}));
}

fn compare_with_valkey(program: &str, limits: &Value) {
    let valkey = std::env::var("INSIDB_VALKEY").unwrap_or("valkey-server".to_owned());
    if !has_version(&valkey, "v=9.") {
        return skip("valkey-server 9 is not installed, and INSIDB_VALKEY names none");
    }
    compare(program, limits, &["--valkey", &valkey]);
}

fn has_version(program: &str, wanted: &str) -> bool {
    Command::new(program).arg("--version").output().is_ok_and(|it| String::from_utf8_lossy(&it.stdout).contains(wanted))
}

fn compare(program: &str, limits: &Value, arguments: &[&str]) {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    assert_eq!(set_limits(&server, &key, limits).status, 200);
    let output = Command::new("python3")
        .arg("-B")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../commands/tests/differential").join(program))
        .args(["--address", &server.resp.unwrap().to_string(), "--password", &key])
        .args(arguments)
        .output()
        .expect("this test needs python3");
    print!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
