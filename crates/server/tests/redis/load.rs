//! `insic bench` as a Redis client.

use std::{path::Path, process::Command};

use serde_json::Value;
use tempfile::tempdir;

use crate::{client::Redis, harness::Server};

#[test]
fn the_load_generator_speaks_the_protocol() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let insic = Path::new(env!("CARGO_BIN_EXE_insid")).with_file_name("insic");
    assert!(insic.exists(), "build it first with `cargo build --bins`, or test the whole workspace");
    let resp = server.resp.unwrap().to_string();
    let bench = |arguments: &str| {
        let output = Command::new(&insic)
            .args(["--json", "--url", &format!("http://{}", server.public), "bench", "--protocol", "redis"])
            .args(["--resp", &resp, "--connections", "3", "--keys", "11"])
            .args(arguments.split_whitespace())
            .env("INSIDB_API_KEY", &key)
            .output()
            .unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        assert!(output.status.success(), "{report}");
        report["requests"].clone()
    };
    let requests = bench("--store cache --op bump --requests 20 --pipeline 4");
    assert_eq!((&requests["served"], &requests["unanswered"]), (&20.into(), &0.into()));
    let mut redis = Redis::login(&server, &key);
    redis.ask(&["SELECT", "1"]);
    let counted = redis.ask(&[
        "EVAL",
        "local sum = 0
        for _, key in ipairs(redis.call('KEYS', 'bench:*')) do sum = sum + redis.call('GET', key) end
        return sum",
        "0",
    ]);
    assert_eq!(counted, "20");
}
