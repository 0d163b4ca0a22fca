//! The replies of a real Redis, through a real connection: see `crates/commands/tests/transcripts/README.md`.

use std::{path::Path, process::Command};

use tempfile::tempdir;

use crate::harness::Server;

/// All transcripts except the one that lists InsiDB's differences from Redis.
const TRANSCRIPTS: [&str; 14] = [
    "connection.txt",
    "counters.txt",
    "databases.txt",
    "expiry.txt",
    "keys.txt",
    "libraries.txt",
    "many.txt",
    "newer.txt",
    "notifications.txt",
    "pubsub.txt",
    "scripts.txt",
    "strings.txt",
    "transactions.txt",
    "wrong.txt",
];

#[test]
fn replies_are_those_of_redis() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../commands/tests/transcripts");
    if Command::new("python3").arg("--version").output().is_err() {
        return crate::harness::skip("python3 is not installed");
    }
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut check = Command::new("python3");
    check.current_dir(&directory).arg("check.py").args(["--password", &server.create_key("tenant")]);
    let output = check.args(["--address", &server.resp.unwrap().to_string()]).args(TRANSCRIPTS).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    assert!(!said.contains("is left out"), "{said}");
}
