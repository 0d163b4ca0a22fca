//! Scripts are atomic, and isolated from each other.

use std::{
    collections::HashSet,
    thread,
    time::{Duration, Instant},
};

use tempfile::tempdir;

use crate::{
    client::Redis,
    harness::{Server, time_bounds, wait_for},
};

const RELEASE: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) else return 0 end";

#[test]
fn a_counter_that_many_scripts_increment_counts_exactly() {
    const EACH: usize = 50;
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let increment =
        "redis.call('SET', KEYS[1], (redis.call('GET', KEYS[1]) or 0) + 1) return redis.call('GET', KEYS[1])";
    for database in ["0", "1"] {
        thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    let mut redis = Redis::login(&server, &key);
                    redis.ask(&["SELECT", database]);
                    for _ in 0..EACH {
                        let said = redis.ask(&["EVAL", increment, "1", "n"]);
                        assert!(said.parse::<usize>().is_ok(), "{said}");
                    }
                });
            }
        });
        let mut redis = Redis::login(&server, &key);
        redis.ask(&["SELECT", database]);
        assert_eq!(redis.ask(&["GET", "n"]), (8 * EACH).to_string());
    }
}

/// `differential/deadlines.py` of the crate `commands` puts every command at a deadline. Here that is left to the node's clock.
#[test]
fn a_counter_that_a_script_writes_twice_in_its_last_millisecond_keeps_its_expiry() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    let limiter = "redis.call('SET', KEYS[1], 0, 'PX', 2, 'NX') redis.call('INCR', KEYS[1]) redis.call('DECR', KEYS[1])
        return redis.call('PTTL', KEYS[1])";
    for database in ["0", "1"] {
        assert_eq!(redis.ask(&["SELECT", database]), "OK");
        for _ in 0..300 {
            assert_ne!(redis.eval(limiter, &["1", "calls"]), "-1");
        }
        wait_for("the counter to expire", || (redis.ask(&["EXISTS", "calls"]) == "0").then_some(()));
    }
}

#[test]
fn a_lock_is_held_by_one() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    thread::scope(|scope| {
        for worker in 0..4 {
            let (server, key) = (&server, &key);
            scope.spawn(move || {
                let mut redis = Redis::login(server, key);
                let token = format!("worker {worker}");
                for _ in 0..20 {
                    while redis.ask(&["SET", "lock", &token, "NX", "PX", "60000"]) != "OK" {}
                    // No other client may write between these two commands while the lock is held.
                    let count: u32 = redis.ask(&["GET", "n"]).parse().unwrap_or(0);
                    assert_eq!(redis.ask(&["SET", "n", &(count + 1).to_string()]), "OK");
                    assert_eq!(redis.ask(&["EVAL", RELEASE, "1", "lock", "somebody else"]), "0");
                    assert_eq!(redis.ask(&["EVAL", RELEASE, "1", "lock", &token]), "1");
                }
            });
        }
    });
    assert_eq!(Redis::login(&server, &key).ask(&["GET", "n"]), "80");
}

#[test]
fn nothing_of_a_script_is_there_in_the_next() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    for (script, expected) in [
        (
            "for _, library in ipairs({_G, string, table, math, redis, cjson, bit, coroutine, getmetatable('')}) do
                 if getmetatable(library) or select(2, pairs(library)) ~= library then return 'exposed' end
                 for _, change in ipairs({rawset, table.insert, function(t, k, v) t[k] = v end}) do
                     if pcall(change, library, 1, 'left') then return 'changed' end
                 end
             end",
            "nil",
        ),
        ("cjson.encode_number_precision(2) return cjson.encode(1.25e3)", "1.2e+03"),
        ("return cjson.encode(1.25e3)", "1250"),
        ("KEYS[1] = 'left' return KEYS[1]", "left"),
        ("return KEYS[1]", "nil"),
        ("return loadstring(\"return redis.call('SET', 'k', 'v')\")()", "OK"),
    ] {
        assert_eq!(redis.ask(&["EVAL", script, "0"]), expected, "{script}");
    }
}

#[test]
fn random_numbers_differ_between_runs_unless_a_script_sets_the_seed() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    let mut seen = HashSet::new();
    for _ in 0..10 {
        assert_eq!(redis.eval("math.randomseed(7) return tostring(math.random())", &["0"]), "0.26644419658298");
        assert!(seen.insert(redis.eval("return math.random() .. ' ' .. math.random()", &["0"])));
    }
}

#[test]
fn a_script_can_ask_what_its_api_key_may_do() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let granted = server.client(&server.create_key("owner")).post("/alias/grant", serde_json::json!({"read": [""]}));
    let mut redis = Redis::login(&server, granted.json()["alias"].as_str().unwrap());
    let script = "return {redis.acl_check_cmd('GET', 'k'), redis.acl_check_cmd('SET', 'k', 'v')}";
    assert_eq!(redis.eval(script, &["0"]), "[1 nil]");
}

#[test]
fn while_scripts_run_other_connections_are_served_in_time() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (busy, other) = (server.create_key("busy"), server.create_key("other"));
    thread::scope(|scope| {
        for n in 0..8 {
            let (server, busy) = (&server, &busy);
            scope.spawn(move || {
                let mut redis = Redis::login(server, busy);
                for _ in 0..3 {
                    let said = redis.ask(&["EVAL", "while true do end", "1", &n.to_string()]);
                    assert!(said.starts_with("-ERR "), "{said}");
                }
            });
        }
        let mut redis = Redis::login(&server, &other);
        for _ in 0..100 {
            let asked_at = Instant::now();
            assert_eq!(redis.ask(&["GET", "k"]), "nil");
            time_bounds::check("a GET", asked_at.elapsed(), Duration::from_secs(1));
        }
    });
}

#[test]
fn no_tenant_learns_of_the_scripts_of_others() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    let mut other = Redis::login(&server, &server.create_key("other"));
    let hash = redis.ask(&["SCRIPT", "LOAD", "return 1"]);
    assert_eq!(other.ask(&["SCRIPT", "EXISTS", &hash]), "[0]");
    assert_eq!(other.ask(&["EVALSHA", &hash, "0"]), "-NOSCRIPT No matching script. Please use EVAL.");
    assert_eq!(other.ask(&["SCRIPT", "FLUSH"]), "OK");
    assert_eq!(redis.ask(&["EVALSHA", &hash, "0"]), "1");
}

/// Each client lists the keys and adds one of its own. If two saw the same keys, one has missed the other's.
#[test]
fn what_is_listed_or_counted_is_a_condition_of_the_writes() {
    const SCAN: &str = "local at, n = '0', 0 repeat local page = redis.call('SCAN', at, 'MATCH', 'seat:*') \
                        at, n = page[1], n + #page[2] until at == '0'";
    const CLIENTS: usize = 4;
    const EACH: usize = 15;
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let counts =
        [Some("local n = #redis.call('KEYS', 'seat:*')"), Some("local n = redis.call('DBSIZE')"), Some(SCAN), None];
    for (database, count) in ["0", "1"].into_iter().flat_map(|database| counts.map(|count| (database, count))) {
        let key = server.create_key("tenant");
        let add = |redis: &mut Redis, seat: &str| {
            let said = match count {
                Some(count) => {
                    redis.ask(&["EVAL", &format!("{count} redis.call('SET', KEYS[1], 1) return n"), "1", seat])
                }
                None => {
                    let [.., said] =
                        [&["MULTI"][..], &["DBSIZE"], &["SET", seat, "1"], &["EXEC"]].map(|it| redis.ask(it));
                    said.replace('[', "").replace(" OK]", "")
                }
            };
            (!said.contains("nothing was done")).then(|| said.parse::<usize>().expect(&said))
        };
        let client = |client: usize| {
            let mut redis = Redis::login(&server, &key);
            redis.ask(&["SELECT", database]);
            (0..EACH).map(|n| wait_for("a turn", || add(&mut redis, &format!("seat:{client}:{n}")))).collect::<Vec<_>>()
        };
        let mut seen: Vec<_> = thread::scope(|scope| {
            let clients: Vec<_> = (0..CLIENTS).map(|number| scope.spawn(move || client(number))).collect();
            clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
        });
        seen.sort_unstable();
        assert_eq!(seen, (0..CLIENTS * EACH).collect::<Vec<_>>(), "{count:?} in {database}");
    }
}
