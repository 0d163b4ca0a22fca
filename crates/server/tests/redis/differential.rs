//! Generated scripts and commands, compared with a real Redis: see the programs in `differential`.

use std::{path::Path, process::Command};

use tempfile::tempdir;

use crate::harness::{Server, setting};

#[test]
fn every_lua_function_behaves_as_in_redis() {
    compare("lua.py", setting("INSIDB_LUA_CALLS", 40), setting("INSIDB_LUA_SEED", 1));
}

#[test]
fn commands_on_collections_and_bits_behave_as_in_redis() {
    compare("commands.py", setting("INSIDB_COMMAND_CALLS", 40), setting("INSIDB_COMMAND_SEED", 1));
}

fn compare(program: &str, calls: u64, seed: u64) {
    let version = Command::new("redis-server").arg("--version").output();
    if !version.is_ok_and(|version| String::from_utf8_lossy(&version.stdout).contains("v=7.0.")) {
        return crate::harness::skip("redis-server 7.0 is not installed");
    }
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let output = Command::new("python3")
        .arg("-B")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/redis/differential").join(program))
        .args(["--address", &server.resp.unwrap().to_string(), "--password", &server.create_key("tenant")])
        .args(["--calls", &calls.to_string(), "--seed", &seed.to_string()])
        .output()
        .expect("this test needs python3");
    print!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
