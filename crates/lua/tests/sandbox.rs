//! The guards on which the verdicts in SECURITY.md rest. The tests of the server's script limits have the others.

#![cfg(test)]

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use lua::{Bounds, CallError, Commands, Digest, Error, Interpreters, Script};
use resp::reply::{Sink, Version};

thread_local! {
    /// The time, and how far each reading advances it.
    static CLOCK: Cell<(Instant, Duration)> = Cell::new((Instant::now(), Duration::ZERO));
}

fn clock() -> Instant {
    let (now, step) = CLOCK.get();
    CLOCK.set((now + step, step));
    now
}

/// Any command starts the clock, which then reaches the deadline after 50 readings.
struct StartClock;

impl Commands for StartClock {
    fn call(&mut self, _: &[&[u8]], reply: &mut dyn Sink) -> Result<(), CallError> {
        CLOCK.set((clock(), Duration::from_micros(1)));
        reply.null();
        Ok(())
    }

    fn is_permitted(&self, _: &[&[u8]]) -> Option<bool> {
        None
    }

    fn extra_time(&self) -> Duration {
        Duration::ZERO
    }
}

fn run(code: &str) -> Result<String, Error> {
    run_in(2 << 20, code)
}

fn run_in(heap_bytes: usize, code: &str) -> Result<String, Error> {
    CLOCK.set((clock(), Duration::ZERO));
    let bounds = Bounds {
        began: clock(),
        deadline: clock() + Duration::from_micros(50),
        lua_time: Duration::from_secs(1),
        clock,
        heap_bytes,
    };
    let script = Script {
        digest: Digest::of(code.as_bytes()),
        code: code.as_bytes(),
        function: None,
        keys: &[],
        args: &[],
        random_seed: 0,
        reply_version: Version::Resp2,
        reply_bytes_max: 1_000,
    };
    Interpreters::new(0).run(0, bounds, &script, &mut StartClock).map(|(reply, _)| String::from_utf8(reply).unwrap())
}

/// Each use fails for another reason soon after it has counted the keys, so only the counting can run out of time.
#[test]
fn counting_the_keys_of_a_table_ends_at_the_deadline() {
    for usage in [
        "t[1] = type return cjson.encode(t)",
        "t[1], t[2], t[3], t[4], t[5] = long, long, long, long, long return cmsgpack.pack(t)",
        "t[1] = long return {map = t}",
        "return {long:sub(1, 985), {set = t}}",
    ] {
        for (keys, is_late) in [(10, false), (30_000, true)] {
            let fill = format!("local t, long = {{}}, ('x'):rep(450000) for i = 1, {keys} do t[i] = i end");
            let result = run(&format!("{fill} redis.call('PING') {usage}"));
            assert_eq!(matches!(result, Err(Error::TooLong)), is_late, "{keys} keys, {usage}: {result:?}");
        }
    }
}

/// Of two keys with the same hash, the order of insertion decides which one `next` finds first.
#[test]
fn long_strings_that_differ_in_one_byte_do_not_collide() {
    let code = "local function with(at, byte) return ('x'):rep(at) .. byte .. ('x'):rep(last - at) end \
        for at = 0, last do \
            local is_apart = false \
            for byte = 1, 32 do \
                local one, other = with(at, 'a'), with(at, string.char(byte * 7)) \
                is_apart = one ~= other and next({[one] = 1, [other] = 1}) == next({[other] = 1, [one] = 1}) \
                if is_apart then break end \
            end \
            if not is_apart then return at end \
        end \
        return -1";
    // The second size is hashed by words.
    for last in [319, 1_026] {
        assert_eq!(run(&format!("local last = {last} {code}")).unwrap(), ":-1\r\n", "{last}");
    }
}

#[test]
fn the_clock_of_a_script_begins_with_it() {
    assert_eq!(
        run("local names = {} for name in pairs(os) do names[#names + 1] = name end return names").unwrap(),
        "*1\r\n$5\r\nclock\r\n"
    );
    assert_eq!(
        run("local began = os.clock() return began >= 0 and began <= os.clock() and began < 3600").unwrap(),
        ":1\r\n"
    );
}

#[test]
fn scripts_have_no_files_environments_or_finalizers() {
    for name in ["debug", "dofile", "getfenv", "io", "loadfile", "newproxy", "package", "require", "setfenv"] {
        assert!(run(&format!("return {name}")).unwrap().contains("nonexistent global variable"), "{name}");
    }
}

#[test]
fn shared_tables_are_read_only() {
    for table in ["_G", "redis", "string", "getmetatable('')", "getmetatable('').__index"] {
        for change in ["t.x = 1", "rawset(t, 'x', 1)", "table.insert(t, 1)", "setmetatable(t, {})"] {
            let reply = run(&format!("local t = {table} {change}")).unwrap();
            assert!(
                reply.contains("readonly table") || reply.contains("protected metatable"),
                "{table}, {change}: {reply}"
            );
        }
    }
}

#[test]
fn errors_and_statuses_stay_on_one_line() {
    for usage in ["error(text)", "error({err = text})", "return redis.error_reply(text)", "return {ok = text}"] {
        let reply = run(&format!(r"local text = 'two\r\nlines' {usage}")).unwrap();
        assert!(reply.contains("two  lines") && reply.lines().count() == 1, "{usage}: {reply}");
    }
}

/// Some of the coroutines get more arguments than their large stacks have room for. Each allocation is refused in turn.
#[test]
fn a_coroutine_whose_stack_may_not_grow_stops_only_its_script() {
    let code = "local function deep(n, ...) if n > 0 then deep(n - 1, ...) else coroutine.yield() end end
        local threads = {}
        for n = 66, 140, 8 do
            threads[#threads + 1] = coroutine.create(deep)
            coroutine.resume(threads[#threads], n, unpack({}, 1, 500))
        end
        local function resume_all(...)
            for _, thread in ipairs(threads) do coroutine.resume(thread, ...) end
        end
        resume_all(unpack({}, 1, 7900))";
    let count = Cell::new(0);
    let refuse_at = |last: usize| {
        count.set(0);
        lua::with_allowance(&|_| count.replace(count.get() + 1) < last, || run_in(64 << 20, code))
    };
    assert!(refuse_at(usize::MAX).is_ok() && count.get() > 20);
    // The first allocations are those of the new interpreter.
    for last in 4..count.get() {
        let result = refuse_at(last);
        assert_eq!(matches!(result, Err(Error::LacksMemory)), count.get() > last, "{last}: {result:?}");
    }
}
