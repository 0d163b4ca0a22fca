//! Runs generated scripts across the boundary to Lua. The fuzzer's target `script` calls this, and CI runs the test under valgrind.

use std::{
    cell::Cell,
    slice,
    time::{Duration, Instant},
};

use resp::{
    answer::Parser,
    reply::{Sink, Version},
};

use crate::{Bounds, CallError, Commands, Digest, Interpreters, Script};

/// In a form, `@` stands for an expression and `$` for a function.
const FORMS: &[&str] = &[
    "$(@)",
    "$(@, @)",
    "$(@, @, @)",
    "$(@, @, @, @)",
    "redis.call(@, @)",
    "redis.pcall(@, @, @)",
    "pcall($, @)",
    "pcall($, @, @)",
    "{@, @}",
    "{[tostring(@)] = @}",
    "{map = {@}, set = @}",
    "{err = @}",
    "{verbatim_string = {format = 'a', string = @}}",
    "coroutine.wrap(function() return @ end)()",
    "xpcall(function() return @ end, $)",
    "collected(@)",
    "nested(@, 40)",
    "nested(@, 990)",
    "$(many(@, 7990))",
    "$(many(@, 30))",
    "filled($, @)",
    "cjson.decode(cjson.encode(@))",
    "cmsgpack.unpack(cmsgpack.pack(@, @))",
    "setmetatable({}, {__index = $})[@]",
    "table.sort({@, @}, $)",
];
const ATOMS: &[&str] = &[
    "nil",
    "true",
    "3",
    "-1.5",
    "0/0",
    "2^63",
    "''",
    "'>bc0s'",
    "'(.-)(%d*)()'",
    "ARGV[1]",
    "KEYS",
    "cjson.null",
    "$",
    "'error'",
    "'stop'",
    "'map'",
    "('x'):rep(9000)",
    "'[1,{\"a\":\"\\\\n\"}]'",
    "'\\129\\192\\1'",
];
const FUNCTIONS: &[&str] = &[
    "redis.call",
    "redis.pcall",
    "redis.setresp",
    "redis.acl_check_cmd",
    "redis.sha1hex",
    "redis.error_reply",
    "redis.status_reply",
    "cjson.encode",
    "cjson.decode",
    "cjson.new().encode_max_depth",
    "cjson.encode_sparse_array",
    "cmsgpack.pack",
    "cmsgpack.unpack",
    "cmsgpack.unpack_limit",
    "struct.pack",
    "struct.unpack",
    "bit.bor",
    "string.find",
    "string.match",
    "string.gsub",
    "math.random",
    "error",
    "loadstring",
    "coroutine.yield",
    "unpack",
];
const PRELUDE: &str = "
    local function collected(...) collectgarbage() return ... end
    local function nested(value, depth) for i = 1, depth do value = i % 2 == 0 and {value} or {a = value} end return value end
    local function many(value, count) local all = {} for i = 1, count do all[i] = value end return unpack(all, 1, count) end
    local function filled(call, ...)
        local all, text = {}, ('x'):rep(20000)
        while true do all[#all + 1] = {pcall(call, #all .. text, ...)} all[#all + 1] = #all .. text end
    end
    return ";

thread_local! {
static NOW: Cell<Instant> = Cell::new(Instant::now());
}

/// Each reading takes a microsecond, so that a run repeats itself.
fn clock() -> Instant {
    NOW.replace(NOW.get() + Duration::from_micros(1))
}

/// Replies with a command's own arguments.
struct Echo;

impl Commands for Echo {
    fn call(&mut self, args: &[&[u8]], reply: &mut dyn Sink) -> Result<(), CallError> {
        match args[0] {
            b"error" => return Err(CallError::Reply("ERR as asked".into())),
            b"stop" => return Err(CallError::Abort),
            b"panic" if cfg!(test) => panic!("as asked"),
            b"map" => {
                reply.map(2);
                reply.double(0.5);
                reply.verbatim("text");
                reply.simple("OK");
                reply.set(args.len());
            }
            _ => reply.array(args.len()),
        }
        args.iter().for_each(|arg| reply.bytes(arg));
        Ok(())
    }

    fn is_permitted(&self, args: &[&[u8]]) -> Option<bool> {
        args.get(1).map(|key| key.is_empty())
    }

    fn extra_time(&self) -> Duration {
        Duration::ZERO
    }
}

fn expand(form: &str, choices: &mut slice::Iter<'_, u8>, depth: u8, code: &mut String) {
    for letter in form.chars() {
        let mut choose = |among: &[&'static str]| among[usize::from(*choices.next().unwrap_or(&0)) % among.len()];
        match letter {
            '$' => code.push_str(choose(FUNCTIONS)),
            '@' if depth == 0 => expand(choose(ATOMS), choices, 0, code),
            '@' => expand(choose(&[ATOMS, FORMS].concat()), choices, depth - 1, code),
            _ => code.push(letter),
        }
    }
}

/// Returns whether the script has a reply that is no error.
fn run(interpreters: &Interpreters, code: &[u8], arg: &[u8]) -> bool {
    let lua_time = Duration::from_millis(5);
    let bounds = Bounds { began: clock(), deadline: clock() + lua_time, lua_time, clock, heap_bytes: 2 << 20 };
    let script = Script {
        digest: Digest::of(code),
        code,
        function: None,
        keys: &[b"key"],
        args: &[arg],
        random_seed: 0,
        reply_version: Version::Resp2,
        reply_bytes_max: 1 << 20,
    };
    let Ok((reply, is_error)) = interpreters.run(0, bounds, &script, &mut Echo) else { return false };
    let mut rest = &reply[..];
    // The parser has a bound of its own on the depth.
    assert!(
        Parser::default().next(&mut rest).ok().is_none_or(|answer| answer.is_some() && rest.is_empty()),
        "a script has one reply"
    );
    !is_error
}

/// Runs the script that the input chooses. Returns whether it has succeeded.
///
/// # Panics
/// If its reply is malformed, or it has spoilt its interpreter.
pub fn script(input: &[u8]) -> bool {
    let (interpreters, mut code, mut choices) = (Interpreters::new(0), PRELUDE.to_owned(), input.iter());
    expand(FORMS[usize::from(*choices.next().unwrap_or(&0)) % FORMS.len()], &mut choices, 3, &mut code);
    let has_succeeded = run(&interpreters, code.as_bytes(), choices.as_slice());
    assert!(run(&interpreters, b"return assert(redis.call(cjson.encode({{1}}))[1] == '[[1]]')", b""), "{code}");
    has_succeeded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_scripts_leave_their_interpreter_sound() {
        let succeeded = (0..600_u32).filter(|seed| script(&Digest::of(&seed.to_le_bytes()).0)).count();
        assert!((100..500).contains(&succeeded), "{succeeded}");
    }

    #[test]
    #[should_panic = "as asked"]
    fn a_script_cannot_catch_a_panic() {
        run(
            &Interpreters::new(0),
            b"pcall(coroutine.wrap(function() redis.pcall('panic') end)) while true do end",
            b"",
        );
    }
}
