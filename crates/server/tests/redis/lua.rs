//! Every function of Lua that a script can reach, compared with a real Redis: see `lua/compare.py`.

use std::{path::Path, process::Command};

use tempfile::tempdir;

use crate::harness::{Server, setting};

#[test]
fn every_function_behaves_as_in_redis() {
    let version = Command::new("redis-server").arg("--version").output();
    if !version.is_ok_and(|version| String::from_utf8_lossy(&version.stdout).contains("v=7.0.")) {
        return crate::harness::skip("redis-server 7.0 is not installed");
    }
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let output = Command::new("python3")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/redis/lua/compare.py"))
        .args(["--address", &server.resp.unwrap().to_string(), "--password", &server.create_key("tenant")])
        .args(["--calls", &setting("INSIDB_LUA_CALLS", 40).to_string()])
        .args(["--seed", &setting("INSIDB_LUA_SEED", 1).to_string()])
        .output()
        .expect("this test needs python3");
    print!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
