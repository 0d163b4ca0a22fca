//! The recorded and the live replies of a real Redis: see `transcripts/README.md` and the programs in `differential`.
//!
//! The programs send their requests through a pipe. The first argument of each request names its connection.

use std::{
    collections::HashMap,
    io::{Read, Write},
    path::Path,
    process::{Command, Stdio},
};

use commands::testing::Node;
use insidb_harness::{setting, skip};
use resp::request::{Bounds, Next, Parser};

use crate::client::Client;

/// The transcripts that need no real connection. The server's tests run all of them.
const TRANSCRIPTS: [&str; 7] =
    ["counters.txt", "expiry.txt", "keys.txt", "libraries.txt", "many.txt", "scripts.txt", "strings.txt"];

#[test]
fn replies_are_those_of_redis() {
    serve("transcripts/check.py", &TRANSCRIPTS, true);
}

#[test]
fn writes_that_read_nothing_reply_the_same_in_a_transaction() {
    serve("transcripts/check.py", &["counters.txt", "many.txt", "strings.txt"], false);
}

#[test]
fn commands_on_collections_and_bits_behave_as_in_redis() {
    compare("commands.py", setting("INSIDB_COMMAND_CALLS", 200), setting("INSIDB_COMMAND_SEED", 1));
}

#[test]
fn commands_on_streams_ranks_and_several_keys_behave_as_in_valkey() {
    compare_with_valkey("commands.py", setting("INSIDB_COMMAND_CALLS", 200));
}

#[test]
fn every_command_finds_a_key_and_a_field_alive_at_its_deadline_and_gone_after_it() {
    compare_with_valkey("deadlines.py", setting("INSIDB_COMMAND_CALLS", 200).div_ceil(100));
}

#[test]
fn every_command_counts_hits_and_misses_as_in_valkey() {
    compare_with_valkey("lookups.py", setting("INSIDB_COMMAND_CALLS", 200).div_ceil(10));
}

#[test]
fn every_lua_function_behaves_as_in_redis() {
    compare("lua.py", setting("INSIDB_LUA_CALLS", 40), setting("INSIDB_LUA_SEED", 1));
}

fn has_version(program: &str, wanted: &str) -> bool {
    Command::new(program).arg("--version").output().is_ok_and(|it| String::from_utf8_lossy(&it.stdout).contains(wanted))
}

fn compare(program: &str, calls: u64, seed: u64) {
    if !has_version("redis-server", "v=7.0.") {
        return skip("redis-server 7.0 is not installed");
    }
    serve(&format!("differential/{program}"), &["--calls", &calls.to_string(), "--seed", &seed.to_string()], true);
}

fn compare_with_valkey(program: &str, calls: u64) {
    #[expect(clippy::disallowed_methods, reason = "it names a program for the test")]
    let valkey = std::env::var("INSIDB_VALKEY").unwrap_or("valkey-server".to_owned());
    if !has_version(&valkey, "v=9.") {
        return skip("valkey-server 9 is not installed, and INSIDB_VALKEY names none");
    }
    let [calls, seed] = [calls, setting("INSIDB_COMMAND_SEED", 1)].map(|it| it.to_string());
    serve(&format!("differential/{program}"), &["--valkey", &valkey, "--calls", &calls, "--seed", &seed], true);
}

/// Answers the requests of a program, which must end with success.
fn serve(program: &str, arguments: &[&str], writes_blind: bool) {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(program);
    let mut python = Command::new("python3");
    python.current_dir(program.parent().unwrap()).arg("-B").arg(&program).args(["--address", "-"]).args(arguments);
    let Ok(mut child) = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn() else {
        return skip("python3 is not installed");
    };
    let (mut requests, mut replies) = (child.stdout.take().unwrap(), child.stdin.take().unwrap());
    let (node, mut clients) = (Node::new(1), HashMap::new());
    let (mut parser, mut input, mut chunk) = (Parser::default(), Vec::new(), vec![0; 64 * 1024]);
    while let count @ 1.. = requests.read(&mut chunk).unwrap() {
        input.extend_from_slice(&chunk[..count]);
        let mut rest = &input[..];
        while let Next::Request(request) =
            parser.next(&mut rest, &Bounds { authenticated: true, ..Bounds::REDIS }).unwrap()
        {
            let args: Vec<&[u8]> = request.iter().collect();
            let client = clients.entry(args[0].to_vec()).or_insert_with(|| Client::new(&node, writes_blind));
            replies.write_all(&client.send(&args[1..])).unwrap();
        }
        input.drain(..input.len() - rest.len());
    }
    assert!(child.wait().unwrap().success(), "{} has printed what differs", program.display());
    assert!(!clients.is_empty(), "it has sent nothing");
}
