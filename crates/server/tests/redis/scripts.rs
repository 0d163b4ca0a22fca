//! Scripts: that they are atomic, and that nothing keeps one alive.

use std::{
    thread,
    time::{Duration, Instant},
};

use tempfile::tempdir;

use crate::{
    client::Redis,
    harness::{Server, wait_for},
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
                    // Two commands, between which nobody else may write.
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
fn a_script_that_does_not_end_is_stopped_wherever_it_hides() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    for script in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "while true do pcall(pcall, pcall, error) end",
        "while true do xpcall(function() while true do end end, function() while true do end end) end",
        "local function spin() while true do pcall(spin) end end spin()",
        "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
        "while true do pcall(coroutine.wrap(function() while true do end end)) end",
        "local function nest() while true do coroutine.resume(coroutine.create(nest)) end end nest()",
        "local t = setmetatable({}, {__index = function(t, k) return t[k + 1] end}) while true do pcall(function() return t[1] end) end",
        "local t = setmetatable({}, {__lt = function() while true do end end, __tostring = function() while true do end end}) tostring(t)",
        "while true do pcall(table.sort, {3, 2, 1}, function() while true do end end) end",
        "local t = {} for i = 1, 300000 do t[i] = tostring(i) end while true do table.sort(t) end",
        "return string.rep('', 1e15)..string.find(string.rep('a', 100000), string.rep('a*', 50)..'b')",
        "while true do pcall(string.find, string.rep('a', 50000), '.-.-.-.-b') end",
        "return (string.gsub(string.rep('a', 50000), '(.-)(.-)(.-)%3%2b', ''))",
        "for _ in string.gmatch(string.rep('a', 50000), '.*.*.*b') do end",
        "while true do string.rep('x', 1000000) end",
        "while true do pcall(string.rep, 'x', 1e9) end",
        "while true do load(function() while true do end end) end",
        "while true do pcall(redis.call, 'GET', KEYS[1]) end",
        "while true do pcall(cjson.encode, {{{1, 2, 3}}}) end",
    ] {
        let writes_first = format!("redis.call('SET', KEYS[1], 'v') {script}");
        let asked_at = Instant::now();
        let said = redis.ask(&["EVAL", &writes_first, "1", "k"]);
        let took = asked_at.elapsed();
        assert_eq!(said, "-ERR the script took too long and was stopped; nothing was done", "{script}");
        assert!(took < Duration::from_secs(5), "{script} took {took:?}");
        assert_eq!(redis.ask(&["GET", "k"]), "nil", "{script}");
    }
    redis.ask(&["MULTI"]);
    redis.ask(&["SET", "k", "v"]);
    redis.ask(&["EVAL", "while true do end", "0"]);
    let said = redis.ask(&["EXEC"]);
    assert_eq!(said, "-ERR the script took too long and was stopped; nothing was done");
    assert_eq!(redis.ask(&["GET", "k"]), "nil");
}

#[test]
fn memory_and_replies_are_bounded() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    for (script, expected) in [
        (
            "local t = {} while true do t[#t + 1] = string.rep('x', 100000) .. #t end",
            // Much memory, or long, on a slow machine.
            "-ERR the script took too ",
        ),
        ("return load(function() return 'while true do end ' end)", "-ERR the script took too "),
        ("local s = 'x' while true do s = s .. s end", "-ERR the script took too much memory"),
        (
            "local s = string.rep('x', 1000000) local t = {} for i = 1, 1000 do t[i] = s end return t",
            "-ERR the script's reply",
        ),
        ("local t = {1} for i = 1, 100 do t = {t, t} end return t", "-ERR the script"),
        ("local t = {} t[1] = t return t", "["),
        ("local function f() return 1 + f() end return f()", "-ERR user_script:1: stack overflow"),
        ("return string.rep('(', 300) .. loadstring(string.rep('(', 300))", "-ERR user_script:1: "),
        ("return {unpack({}, 1, 1e8)}", "-ERR user_script:1: too many results to unpack"),
        ("return loadstring('\\27Lua')", "nil"),
    ] {
        let said = redis.ask(&["EVAL", script, "0"]);
        assert!(said.starts_with(expected), "{script}: {said}");
    }
    assert_eq!(redis.ask(&["EVAL", "return 1", "0"]), "1");
}

#[test]
fn nothing_of_a_script_is_there_in_the_next() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    for (script, expected) in [
        ("rawset(_G, 'left', 1) return left", "1"),
        ("return rawget(_G, 'left')", "nil"),
        ("for _, library in ipairs({string, table, math, redis, cjson, bit}) do rawset(library, 'left', 1) end", "nil"),
        (
            "for _, library in ipairs({string, table, math, redis, cjson, bit}) do
                 if library.left or getmetatable(library) then return 'it is there' end
             end",
            "nil",
        ),
        ("return getmetatable('') or 'hidden'", "hidden"),
        ("math.randomseed(7) return tostring(math.random())", "0.26644419658298"),
        ("return tostring(math.random())", "0.17082803611217"),
        ("KEYS[1] = 'left' return KEYS[1]", "left"),
        ("return KEYS[1]", "nil"),
        ("return loadstring(\"return redis.call('SET', 'k', 'v')\")()", "OK"),
    ] {
        assert_eq!(redis.ask(&["EVAL", script, "0"]), expected, "{script}");
    }
}

#[test]
fn other_connections_are_served_while_scripts_run() {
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
            assert!(asked_at.elapsed() < Duration::from_secs(1));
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
