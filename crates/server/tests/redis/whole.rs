//! A bound that only InsiDB has undoes the whole script or transaction, and a request that can never fit is not told to try again.

use serde_json::json;
use tempfile::{TempDir, tempdir};

use crate::{
    client::Redis,
    harness::{Server, wait_for},
    rights::{REDIS_READS, REDIS_WRITES},
};

const VALUE_BYTES_MAX: usize = 65_536;
const TOO_LARGE: &str = "-ERR Value is too large: the limit is 65536 bytes (max_value_size); nothing was done. For larger \
    values: insic limits set NAME --max-value-size 16MiB, if `memory` is large enough";

fn start() -> (TempDir, Server, Redis) {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_MAX_VALUE_SIZE", &VALUE_BYTES_MAX.to_string())]);
    let mut redis = Redis::login(&server, &server.root_key);
    redis.ask(&["SELECT", "1"]);
    (dir, server, redis)
}

/// Runs a command after a write, in a script and in a transaction. Returns each reply, and whether the write has stayed.
fn after_a_write(redis: &mut Redis, command: &[&str]) -> [(String, bool); 2] {
    let script = "redis.call('SET', 'earlier', 1) return redis.call(unpack(ARGV))";
    let in_script = |redis: &mut Redis| redis.eval(script, &[&["0"], command].concat());
    let in_transaction = |redis: &mut Redis| {
        wait_for("a transaction", || {
            redis.pipeline(&["MULTI", "SET earlier 1"]);
            redis.ask(command);
            Some(redis.ask(&["EXEC"])).filter(|reply| !reply.contains("try again"))
        })
    };
    [&in_script as &dyn Fn(&mut Redis) -> String, &in_transaction]
        .map(|run| (run(redis), redis.pipeline(&["EXISTS earlier", "DEL earlier k"])[0] == "1"))
}

/// Redis takes a text of any length where it takes one of one byte.
#[test]
fn no_argument_of_any_command_leaves_half_a_script_or_transaction_by_its_length() {
    let ((_dir, _server, mut redis), long) = (start(), "x".repeat(VALUE_BYTES_MAX + 1));
    let mut refusals = 0;
    for command in REDIS_READS.split(", ").chain(REDIS_WRITES.split(", ")).map(|command| command.replace('@', "k")) {
        let words = Vec::from_iter(command.split(' '));
        for at in 1..words.len() {
            let mut run = |text| {
                redis.ask(&["FLUSHDB"]);
                after_a_write(&mut redis, &[&words[..at], &[text], &words[at + 1..]].concat())
            };
            if run("x")[0].0.starts_with('-') {
                continue;
            }
            for (reply, has_written) in run(&long).into_iter().chain(run("")) {
                let is_refused = reply.starts_with('-') || reply.starts_with("[OK -");
                assert!(!is_refused || !has_written, "argument {at} of {command}: {reply}");
                refusals += usize::from(is_refused);
            }
        }
    }
    assert!(refusals > 500, "{refusals}");
}

#[test]
fn other_bounds_undo_too_and_the_errors_of_redis_do_not() {
    let ((_dir, _server, mut redis), most) = (start(), "x".repeat(VALUE_BYTES_MAX));
    for command in [["SET", "text", &most], ["SADD", "set", &most]] {
        redis.ask(&command);
    }
    let name = "g".repeat(1_025);
    for (command, error, is_kept) in [
        (&["APPEND", "text", "x"][..], TOO_LARGE, false),
        (&["SETRANGE", "k", "65536", "x"], TOO_LARGE, false),
        (&["SETBIT", "k", "999999", "1"], TOO_LARGE, false),
        (&["SRANDMEMBER", "set", "-300"], "over 16 MiB", false),
        (&["XGROUP", "CREATE", "k", &name, "0", "MKSTREAM"], "1024 bytes", false),
        (&["PUBLISH", "__keyspace@0__:k", "set"], "reserved", false),
        (&["SELECT", "2"], "DB index is out of range", false),
        (&["SELECT", "16"], "DB index is out of range", true),
        (&["INCR", "text"], "not an integer", true),
        (&["LPUSH", "text", "x"], "WRONGTYPE", true),
    ] {
        if command[0] == "SELECT" {
            // In a transaction, the later commands are refused.
            redis.eval("redis.call('SET', 'earlier', 1) redis.call(unpack(ARGV))", &[&["0"], command].concat());
            assert_eq!(redis.ask(&["DEL", "earlier"]) == "1", is_kept, "{command:?}");
            continue;
        }
        for (reply, has_written) in after_a_write(&mut redis, command) {
            assert!(reply.contains(error) && has_written == is_kept, "{}: {reply}", command[0]);
        }
    }
}

#[test]
fn a_script_keeps_its_writes_only_if_it_has_handled_the_refusal() {
    let ((_dir, _server, mut redis), long) = (start(), "x".repeat(VALUE_BYTES_MAX + 1));
    for (script, reply, is_kept) in [
        ("redis.pcall('SET', 'k', ARGV[1]) return 1", "1", true),
        ("pcall(redis.call, 'SET', 'k', ARGV[1]) return 1", "1", true),
        ("return redis.pcall('SET', 'k', ARGV[1])", "-ERR Value is too large", true),
        ("redis.pcall('SET', 'k', ARGV[1]) redis.call('HLEN', 'earlier')", "-WRONGTYPE", true),
        ("error(redis.pcall('SET', 'k', ARGV[1]))", TOO_LARGE, false),
        ("redis.pcall('SET', 'k', ARGV[1]) redis.call('SET', 'k', ARGV[1])", TOO_LARGE, false),
        ("coroutine.wrap(function() redis.call('SET', 'k', ARGV[1]) end)()", TOO_LARGE, false),
        ("redis.call('DUMP', 'k')", "-ERR Unknown Redis command", false),
        ("redis.call('CLIENT', 'PAUSE', 1)", "-ERR unknown subcommand", false),
        ("redis.call('PUBSUB', 'NUMPAT')", "-ERR This Redis command is not allowed", false),
        ("redis.call('MULTI')", "-ERR This Redis command is not allowed", true),
        ("cjson.decode(string.rep('[', 1500))", "-ERR user_script:1: Found too many", true),
        ("cjson.decode_max_depth(2000) cjson.decode(string.rep('[', 1500))", "-ERR excessive nesting", false),
        ("cmsgpack.unpack(string.rep('a', 6000))", "-ERR too many return values", false),
        ("pcall(cmsgpack.unpack, string.rep('a', 6000)) return 1", "1", true),
    ] {
        let replied = redis.eval(&format!("redis.call('SET', 'earlier', 1) {script}"), &["0", &long]);
        assert!(replied.starts_with(reply), "{script}: {replied}");
        assert_eq!(redis.ask(&["DEL", "earlier"]) == "1", is_kept, "{script}");
    }
}

#[test]
fn such_a_refusal_is_listed_and_undoes_a_transaction_over_http() {
    let ((_dir, server, mut redis), long) = (start(), "x".repeat(VALUE_BYTES_MAX + 1));
    let mut http = server.client(&server.root_key).problems();
    // The first script's own error must not be given the reason of the second.
    redis.pipeline(&["EVAL error('own') 0".to_owned(), format!("EVAL redis.call('SET','k',ARGV[1]) 0 {long}")]);
    redis.pipeline(&["MULTI".to_owned(), format!("SET k {long}"), "EXEC".to_owned()]);
    let refusals = http.get("/activity").json()["refusals"].take();
    for command in ["eval", "exec"] {
        let refusal = refusals.as_array().unwrap().iter().find(|it| it["command"] == command).unwrap();
        assert_eq!((&refusal["reason"], &refusal["message"]), (&json!("too_large"), &json!(TOO_LARGE[1..])));
    }
    let body = json!([["SET", "earlier", 1], ["SET", "k", long]]).to_string();
    for headers in ["", "Idempotency-Key: 0123456789abcdef\r\n"] {
        let refused = http.request_with("POST", "/redis/1/multi-exec", headers, body.as_bytes());
        assert_eq!((refused.status, &refused.json()["error"]), (400, &json!(TOO_LARGE[1..])));
        assert_eq!(redis.ask(&["EXISTS", "earlier"]), "0");
    }
}

#[test]
fn a_request_that_can_never_fit_is_not_told_to_try_again() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_WORK_BYTES_IN_FLIGHT_MAX", "268435456")]);
    let key = server.create_key("tenant");
    for count in [200_000, 1_000_000, 1_100_000] {
        for (path, start) in [("/redis/0", r#"["RPUSH","k""#), ("/redis/0", r#"["EVAL","return 1",0"#)] {
            let body = format!("{start}{}]", ",0".repeat(count));
            let answer = server.client(&key).problems().request("POST", path, &body);
            let lacks_memory = answer.text().contains("work_bytes_in_flight_max");
            assert!(!lacks_memory || answer.text().contains("ask for less"), "{start} with {count}: {}", answer.text());
            assert!(count < 1_100_000 || answer.json()["code"] == "request_too_large", "{}", answer.text());
        }
    }
    let limits = json!({"api_key": key, "limits": {"rate_per_second_data_limit": 2}});
    assert_eq!(server.admin("POST", "/admin/limits/set", &limits.to_string()).status, 200);
    let refused = server.client(&key).problems().post("/redis/0/multi-exec", json!(vec![["INCR", "n"]; 1_000]));
    assert!(refused.status == 400 && refused.text().contains("rate limit is 2 a second"), "{}", refused.text());
}
