//! The limits on a script's time and memory, inside Lua and outside.

use std::{fs, thread};

use serde_json::json;
use tempfile::tempdir;

use crate::{
    applications::set_limits,
    client::Redis,
    harness::{Server, wait_for},
};

const TOO_LONG: &str = "-ERR the script took too long and was stopped; nothing was done";
/// The prefix of both the memory error and the timeout error, since a slow machine may time out first.
const STOPPED: &str = "-ERR the script took too ";

const LONG_NUMERALS: &str = "local function long_numerals()
    local numerals = {string.rep(string.rep('0', 2000), 2000)}
    for i = 2, 7000 do numerals[i] = numerals[1] end
    return numerals
end";

/// Scripts that would run for minutes or for ever. If one is not stopped, the client's read times out.
const ENDLESS: &[&str] = &[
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
    "local t = {} for i = 1, 100000 do t[i] = tostring(i) end while true do table.sort(t) end",
    "return string.rep('', 1e15)..string.find(string.rep('a', 100000), string.rep('a*', 50)..'b')",
    "while true do pcall(string.find, string.rep('a', 50000), '.-.-.-.-b') end",
    "return (string.gsub(string.rep('a', 50000), '(.-)(.-)(.-)%3%2b', ''))",
    "for _ in string.gmatch(string.rep('a', 50000), '.*.*.*b') do end",
    "while true do string.rep('x', 1000000) end",
    "while true do load(function() while true do end end) end",
    "while true do pcall(redis.call, 'GET', KEYS[1]) end",
    "while true do pcall(cjson.encode, {{{1, 2, 3}}}) end",
    // Loops in C.
    "while true do table.insert({}, 1798235409000, 1) table.insert({}, '-2147483648', 1) end",
    "local t = loadstring('return {1, 2, 3, 4' .. string.gsub(string.rep('x', 28), '()x', function(i)
         return ', [' .. 2 ^ (i + 2) .. '] = 1'
     end) .. ', [5] = 1}')() t[5] = 1 while true do table.remove(t, 1) table.insert(t, 1, 1) end",
    "while true do loadstring('local a return a' .. string.rep(' or a', 50000)) end",
    // Many conversions of a long string to a number.
    "math.max(unpack(long_numerals()))",
    "math.min(unpack(long_numerals()))",
    "string.char(unpack(long_numerals()))",
    "string.format(string.rep('%d', 7000), unpack(long_numerals()))",
    "bit.bor(unpack(long_numerals()))",
    // Single steps of a pattern that are long.
    "string.find(string.rep('a', 1e6), '[' .. string.rep('b', 1e6) .. 'a]*c')",
    "string.gsub(string.rep('a', 1e6), '(b?)', string.rep('%1', 1e6))",
    // Work in a command.
    "redis.call('SET', string.rep('a', 6e5), 1) redis.call('KEYS', '*' .. string.rep('a', 3e5) .. 'b')",
];

#[test]
fn a_script_that_does_not_end_is_stopped_wherever_it_hides() {
    // A node runs this many scripts at once, each of another tenant.
    const TENANTS: usize = 4;
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    thread::scope(|scope| {
        for scripts in ENDLESS.chunks(ENDLESS.len().div_ceil(TENANTS)) {
            let mut redis = Redis::login(&server, &server.create_key("tenant"));
            scope.spawn(move || {
                for script in scripts {
                    let writes_first = format!("redis.call('SET', KEYS[1], 'v') {LONG_NUMERALS} {script}");
                    assert_eq!(redis.ask(&["EVAL", &writes_first, "1", "k"]), TOO_LONG, "{script}");
                    assert_eq!(redis.ask(&["GET", "k"]), "nil", "{script}");
                }
            });
        }
    });
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    redis.ask(&["MULTI"]);
    redis.ask(&["SET", "k", "v"]);
    redis.ask(&["EVAL", "while true do end", "0"]);
    assert_eq!(redis.ask(&["EXEC"]), TOO_LONG);
    assert_eq!(redis.ask(&["GET", "k"]), "nil");
}

#[test]
fn compilation_is_stopped_too() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    // Lua's compiler takes quadratic time for this: over a billion steps.
    let script = format!("local a return a{}", " or a".repeat(52_000));
    assert_eq!(redis.ask(&["SCRIPT", "LOAD", &script]), TOO_LONG);
    assert_eq!(redis.ask(&["EVAL", &script, "0"]), TOO_LONG);
    let long_first_line = format!("#!lua{}\nreturn 1", " ".repeat(300_000));
    assert_eq!(redis.ask(&["SCRIPT", "LOAD", &long_first_line]), "-ERR a script has at most 256 KiB");
}

#[test]
fn the_heap_and_the_stack_are_bounded() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    // On a slow machine, filling the heap in one call outlasts a command's usual time.
    let key = server.create_key("tenant");
    assert_eq!(set_limits(&server, &key, &json!({"patience_ms": 3_000})).status, 200);
    let mut redis = Redis::login(&server, &key);
    for script in [
        "local t = {} while true do t[#t + 1] = string.rep('x', 100000) .. #t end",
        "while true do pcall(string.rep, 'x', 1e9) end",
        "local s = 'x' while true do s = s .. s end",
        "return load(function() return 'while true do end ' end)",
    ] {
        let said = redis.ask(&["EVAL", script, "0"]);
        assert!(said.starts_with(STOPPED), "{script}: {said}");
    }
    for (script, expected) in [
        ("local t = {} t[1] = t return t", "["),
        ("local function f() return 1 + f() end return f()", "-ERR user_script:1: stack overflow"),
        ("return string.rep('(', 300) .. loadstring(string.rep('(', 300))", "-ERR user_script:1: "),
        ("return {unpack({}, 1, 1e8)}", "-ERR user_script:1: too many results to unpack"),
        ("return {unpack({}, -2 ^ 31, 2 ^ 31 - 1)}", "-ERR user_script:1: too many results to unpack"),
        ("return select(2, loadstring('\\27Lua', '=code'))", "code:1: unexpected symbol near 'char(27)'"),
        ("return string.find(string.rep('a', 300), string.rep('a?', 300))", "-ERR pattern too complex"),
        (
            "cjson.encode_max_depth(1e9) local t = {} t.t = t return cjson.encode(t)",
            "-ERR excessive nesting: the limit of cjson is 1000 levels",
        ),
        (
            // The deepest JSON on top of the deepest C stack.
            "local function nest(depth)
                 if depth > 0 then return select(2, pcall(nest, depth - 1)) end
                 local json = string.rep('{\"a\":', 1000) .. 1 .. string.rep('}', 1000)
                 return cjson.encode(cjson.decode(json)) == json
             end
             return nest(190)",
            "1",
        ),
    ] {
        let said = redis.eval(script, &["0"]);
        assert!(said.starts_with(expected), "{script}: {said}");
    }
}

/// Lua exits the process if it cannot grow the stack of a suspended coroutine.
#[test]
fn a_script_that_goes_on_with_a_full_heap_does_not_end_the_node() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    let script = "local kept, thread = {}, coroutine.create(function() end)
         local function keep(text) kept[#kept + 1] = #kept .. text end
         local function fill(...)
             select('#', ...)
             for i = 1, #ARGV do while pcall(keep, ARGV[i]) do end end
             return coroutine.resume(thread, ...)
         end
         return fill(unpack({}, 1, 7000))";
    let said = redis.ask(&["EVAL", script, "0", &"x".repeat(500_000), &"x".repeat(50_000)]);
    assert!(said.starts_with(STOPPED), "{said}");
    assert_eq!(redis.eval("return 1", &["0"]), "1");
}

fn peak_memory_mib(server: &Server) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1024
}

/// Each script makes Rust copy one value of 1 MB hundreds of times, unless it is stopped.
#[test]
fn memory_outside_the_heap_is_bounded() {
    const TOO_MUCH: &str = "-ERR too many keys or bytes";
    const REPLY_TOO_LARGE: &str = "-ERR the script's reply would be over 16 MiB";
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    let (value, before) = ("x".repeat(1_000_000), peak_memory_mib(&server));
    for (script, expected) in [
        ("return redis.call('MSET', unpack(many))", STOPPED),
        ("return redis.acl_check_cmd('MSET', unpack(many))", STOPPED),
        ("return string.gsub(ARGV[1], '.+', string.rep('%0', 900))", STOPPED),
        ("return cjson.encode(many)", STOPPED),
        ("cjson.encode_sparse_array(false, 0) return cjson.encode({[2e9] = 1})", STOPPED),
        ("return many", REPLY_TOO_LARGE),
        ("for i = 1, 900 do many[i] = {ok = ARGV[1]} end return many", REPLY_TOO_LARGE),
        ("for i = 1, 100 do many = {many, many} end return many", REPLY_TOO_LARGE),
        ("for i = 1, 900 do redis.call('SET', i, ARGV[1]) end", TOO_MUCH),
        ("for i = 1, 900 do redis.call('SETRANGE', i, 1e6, 'x') end", TOO_MUCH),
        ("for i = 1, 900 do redis.call('EXISTS', i .. ARGV[1]) end", TOO_MUCH),
    ] {
        let script = format!("local many = {{}} for i = 1, 900 do many[i] = ARGV[1] end {script}");
        let said = redis.ask(&["EVAL", &script, "0", &value]);
        assert!(said.starts_with(expected) || said == TOO_LONG, "{script}: {said}");
        // The allocator keeps some freed memory for each thread.
        assert!(peak_memory_mib(&server) - before < 256, "{script}");
    }
    redis.ask(&["MULTI"]);
    for key in 0..900 {
        redis.ask(&["SETRANGE", &key.to_string(), "1000000", "x"]);
    }
    assert!(redis.ask(&["EXEC"]).starts_with(TOO_MUCH));
    assert!(peak_memory_mib(&server) - before < 256);
    assert_eq!(redis.ask(&["DBSIZE"]), "0");
}

#[test]
fn values_that_are_read_or_overwritten_do_not_count_against_a_transaction() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    redis.ask(&["SELECT", "1"]);
    for key in 0..40 {
        assert_eq!(redis.ask(&["SETRANGE", &key.to_string(), "999999", "x"]), "1000000");
    }
    let said = wait_for("a transaction that meets its deadline", || {
        redis.ask(&["MULTI"]);
        for key in (0..40).map(|key| key.to_string()) {
            redis.ask(&["EXPIRE", &key, "1000"]);
            redis.ask(&["GETRANGE", &key, "-1", "-1"]);
            redis.ask(&["COPY", &key, "copy", "REPLACE"]);
        }
        Some(redis.ask(&["EXEC"])).filter(|said| !said.starts_with('-') || said.contains("too many"))
    });
    assert_eq!(said, format!("[{}]", ["1 x 1"; 40].join(" ")));
}

#[test]
fn a_script_takes_and_returns_many_values() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    let keys: Vec<String> = (0..100_000).map(|n| n.to_string()).collect();
    let args = |count: &'static str| -> Vec<&str> {
        [count].into_iter().chain(keys.iter().take(count.parse().unwrap()).map(String::as_str)).collect()
    };
    assert_eq!(redis.eval("return KEYS", &args("100000")), format!("[{}]", keys.join(" ")));
    // As many arguments as Lua can unpack.
    for (script, expected) in [
        ("return redis.call('DEL', unpack(KEYS))", "0"),
        ("return #redis.pcall('MGET', unpack(KEYS))", "7999"),
        ("return redis.acl_check_cmd('DEL', unpack(KEYS))", "1"),
        ("return bit.bor(unpack(KEYS))", "8191"),
        ("return select('#', pcall(unpack, KEYS))", "8000"),
        ("return string.find(unpack(KEYS))", "nil"),
    ] {
        assert_eq!(redis.eval(script, &args("7999")), expected, "{script}");
    }
}
