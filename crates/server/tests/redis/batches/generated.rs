//! Generated pipelines get the same replies as their commands sent one at a time, and the same as from a real Redis.
//!
//! `INSIDB_PIPELINE_SEED` selects other pipelines, and `INSIDB_PIPELINES` sets their number.

use std::{
    os::unix::net::UnixStream,
    process::{Child, Command, Stdio},
};

use insidb_testkit::Random;
use serde_json::json;
use tempfile::tempdir;

use super::{FOLLOWER, LEADER, Round, ask, start_led, tenant, undisturbed};
use crate::{
    applications::set_cluster_limits,
    client::Redis,
    harness::{setting, skip, wait_for},
};

/// Commands that may also stand in a transaction. `@` is replaced by a key, `%` by a number, and `&` by a database.
const COMMANDS: &[&str] = &[
    "SET @ %",
    "SET @ text",
    "SET @ % NX",
    "SET @ % XX GET",
    "SET @ % EX 10000",
    "SET @ % KEEPTTL",
    "SETNX @ %",
    "GETSET @ %",
    "MSET @ % @ %",
    "MSETNX @ % @ %",
    "INCR @",
    "DECRBY @ %",
    "INCRBYFLOAT float %.5",
    "APPEND @ %",
    "GET @",
    "MGET @ @ float",
    "EXISTS @ @",
    "DEL @",
    "DEL @ @ large",
    "GETDEL @",
    "GETEX @ PERSIST",
    "GETEX @ EX 10000",
    "EXPIRE @ 10000",
    "EXPIRE @ -1",
    "PERSIST @",
    "RENAME @ @",
    "COPY @ copy REPLACE",
    "SETRANGE large 40000% x",
    "MGET large large large",
    "DBSIZE",
    "PING",
    "ECHO %",
    "SET @ % EX never",
    "GET",
    "NOSUCH",
    r#"EVAL "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('MGET', KEYS[1], KEYS[2])" 2 @ @ %"#,
    r#"EVAL "redis.call('DEL', KEYS[1]) return redis.error_reply('ERR after a write')" 1 @"#,
    r#"EVAL "return redis.call('TTL', KEYS[1]) > 0" 1 @"#,
    r#"EVAL "return redis.call('GET', KEYS[1])" 1 @"#,
    // Its heap grows after its write, which must take effect once.
    r#"EVAL "return {redis.call('APPEND', KEYS[1], '%'), #string.rep('x', 3e6)}" 1 @"#,
    r#"EVAL "local keys = redis.call('KEYS', '*') table.sort(keys) redis.call('SET', KEYS[1], #keys) return keys" 1 @"#,
    EVALSHA,
];

const SCRIPT_LOAD: &str = r#"SCRIPT LOAD "return redis.pcall('INCR', KEYS[1])""#;
const EVALSHA: &str = "EVALSHA a89d6d897bdbddf3eb8ebdd32aefe405cbf980d6 1 @";

/// Sequences of commands. `*` is replaced by up to three of [`COMMANDS`]. No transaction writes to both stores.
const SEQUENCES: &[&[&str]] = &[
    &["*"],
    &["*", "*"],
    &["*", "*", "*"],
    &["SELECT &"],
    &["SELECT &", "SET @ %", "SELECT &", "INCR @", SCRIPT_LOAD, EVALSHA],
    &["SCRIPT FLUSH"],
    &["MULTI", "*", "*", "EXEC"],
    &["MULTI", "*", "DISCARD"],
    &["MULTI", "*", "FLUSHDB", "*", "EXEC"],
    &["MULTI", "SELECT &", "*", "EXEC"],
    &["MULTI", "*", "CLIENT SETNAME name%", "*", "EXEC", "CLIENT GETNAME"],
    &["MULTI", SCRIPT_LOAD, EVALSHA, "*", "EXEC"],
    &["MULTI", "*", "INFO cluster", "EXEC"],
    &["WATCH @ @", "SET @ %", "MULTI", "*", "CLIENT SETNAME name%", "EXEC", "CLIENT GETNAME"],
    &["WATCH @ @", "SET @ %", "MULTI", "*", "EXEC"],
    &[r#"EVAL "redis.call('SELECT', &) return redis.pcall('INCR', KEYS[1])" 1 @"#],
    &[r#"EVAL "local value = redis.call('GET', KEYS[1]) redis.call('SELECT', &)
        return redis.call('SET', KEYS[2], value or 'none', 'GET')" 2 @ @"#],
];

/// Returns every key of the selected database, with its value and whether it expires.
const CONTENTS: &str = r#"EVAL "local keys = redis.call('KEYS', '*') table.sort(keys)
    for at, key in ipairs(keys) do keys[at] = {key, redis.call('GET', key), redis.call('TTL', key) > 0} end
    return keys" 0"#;

fn generate(random: &mut Random) -> Vec<String> {
    let mut templates = Vec::new();
    for _ in 0..30 {
        for template in *random.pick(SEQUENCES) {
            match *template {
                "*" => templates.extend((0..random.below(4)).map(|_| *random.pick(COMMANDS))),
                template => templates.push(template),
            }
        }
    }
    templates.extend(["SELECT 2", CONTENTS, "SELECT 1", CONTENTS, "SELECT 0", CONTENTS]);
    let mut fill = |character| match character {
        '@' => *random.pick(&['a', 'b', 'c']),
        '%' => *random.pick(&['1', '2', '3', '4']),
        '&' => *random.pick(&['0', '1', '2']),
        other => other,
    };
    templates.into_iter().map(|template| template.chars().map(&mut fill).collect()).collect()
}

struct KilledOnDrop(Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// The replies of a real Redis, or `None` if Redis 7.0 is not installed.
fn replies_of_redis(pipelines: &[Vec<String>]) -> Option<Vec<String>> {
    let version = Command::new("redis-server").arg("--version").output().ok()?;
    String::from_utf8_lossy(&version.stdout).find("v=7.0.")?;
    let dir = tempdir().unwrap();
    let socket = dir.path().join("redis.sock");
    let mut server = Command::new("redis-server");
    server.args(["--port", "0", "--save", "", "--unixsocket"]).arg(&socket).current_dir(dir.path());
    let _server = KilledOnDrop(server.stdout(Stdio::null()).spawn().unwrap());
    let mut redis = Redis::over(wait_for("redis-server", || UnixStream::connect(&socket).ok()));
    Some(pipelines.iter().flat_map(|pipeline| redis.pipeline(pipeline)).collect())
}

#[test]
fn generated_pipelines_are_answered_like_single_commands() {
    let mut random = Random::new(setting("INSIDB_PIPELINE_SEED", 1));
    let pipelines: Vec<_> = (0..setting("INSIDB_PIPELINES", 6)).map(|_| generate(&mut random)).collect();
    let (cluster, commands) = (start_led(), pipelines.concat());
    let replies = |node: usize, pipelines: Vec<&[String]>| {
        undisturbed(|| {
            let key = tenant(&cluster);
            wait_for("a third database", || {
                (set_cluster_limits(&cluster, &key, &json!({"databases": 3})).status == 200).then_some(())
            });
            let mut redis = cluster.redis(node, &key, 0);
            Ok(pipelines.iter().map(|pipeline| ask(&mut redis, pipeline)).collect::<Round<Vec<_>>>()?.concat())
        })
    };
    let expected = replies(LEADER, commands.chunks(1).collect());
    let compare = |source: &str, replies: Vec<String>| {
        for (at, (reply, expected)) in replies.iter().zip(&expected).enumerate() {
            let recent = &commands[at.saturating_sub(10)..=at];
            assert!(reply == expected, "{source}: {reply:.300} instead of {expected:.300}, after {recent:#?}");
        }
    };
    for (source, node) in [("the leader", LEADER), ("a follower", FOLLOWER)] {
        compare(source, replies(node, pipelines.iter().map(Vec::as_slice).collect()));
    }
    match replies_of_redis(&pipelines) {
        Some(replies) => compare("Redis", replies),
        None => skip("redis-server 7.0 is not installed"),
    }
}
