//! Generated commands on a real node, compared with a real Redis. The tests of the crate `commands` send many more.

use std::{path::Path, process::Command};

use tempfile::tempdir;

use crate::harness::Server;

#[test]
fn commands_on_collections_and_bits_behave_as_in_redis() {
    let version = Command::new("redis-server").arg("--version").output();
    if !version.is_ok_and(|version| String::from_utf8_lossy(&version.stdout).contains("v=7.0.")) {
        return crate::harness::skip("redis-server 7.0 is not installed");
    }
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let output = Command::new("python3")
        .arg("-B")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../commands/tests/differential/commands.py"))
        .args(["--address", &server.resp.unwrap().to_string(), "--password", &server.create_key("tenant")])
        .output()
        .expect("this test needs python3");
    print!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
