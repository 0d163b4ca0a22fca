//! One Lua interpreter, with the globals that scripts see.
//!
//! `sandbox.lua` builds the globals. They are read-only, so no state passes from one script to the next.

use std::collections::BTreeMap;

use resp::reply::Version;

use crate::{
    Bounds, Commands, Digest, Error, Script, api, bits,
    boundary::{Function, Machine, Stack, Value},
    calls,
    convert::Replier,
    failure::{Failure, Result},
    json,
    limits::Limits,
    location::SCRIPT_CHUNK,
    msgpack, random, strings, structs,
};

/// The positions of the functions that `sandbox.lua` returns.
const KEEP: usize = 1;
const RUN: usize = 2;
const FORGET: usize = 3;

/// An interpreter keeps compiled scripts up to this size of their code. Each counts with an overhead.
const CODE_BYTES_MAX: usize = 320 * 1024;
const SCRIPT_OVERHEAD_BYTES: usize = 1_024;
/// Each interpreter keeps a string of this size. It makes the live heap larger, and so collections rarer, and the
/// collector need not look into it.
const BALLAST_BYTES: usize = 64 * 1024;
/// How many stack frames are searched for the function that raised an error.
const LEVELS_MAX: u8 = 16;

pub(super) struct Interpreter {
    machine: Machine,
    /// The numbers under which `sandbox.lua` keeps the compiled scripts.
    compiled: BTreeMap<[u8; 20], usize>,
    code_bytes: usize,
}

impl Interpreter {
    pub(super) fn new(bounds: Bounds) -> Result<Self> {
        Ok(Self { machine: Machine::new(Limits::new(bounds), push_host)?, compiled: BTreeMap::new(), code_bytes: 0 })
    }

    /// The version of Redis is part of its read-only globals, and changes with an upgrade.
    pub(super) fn suits(&self, bounds: Bounds) -> bool {
        self.limits().redis_version() == bounds.redis_version
    }

    pub(super) fn limits(&self) -> &Limits {
        self.machine.limits()
    }

    /// Drops the compiled scripts, and collects all garbage.
    pub(super) fn forget(&mut self) -> Result {
        (self.compiled, self.code_bytes) = Default::default();
        self.machine.stack(|stack| stack.push(stack.value(FORGET)).and_then(|()| stack.call(0)))
    }

    /// Compiles a script unless it is kept, and returns its number. A syntax error is a [`Failure::Library`].
    pub(super) fn compile(&mut self, digest: Digest, code: &[u8]) -> Result<usize> {
        if let Some(number) = self.compiled.get(&digest.0) {
            return Ok(*number);
        }
        if self.code_bytes + code.len() > CODE_BYTES_MAX {
            self.forget()?;
        }
        let number = self.compiled.len() + 1;
        self.machine.stack(|stack| {
            stack.limits.limit_heap(0);
            [stack.value(KEEP), number.into(), code.into(), SCRIPT_CHUNK.into()]
                .into_iter()
                .try_for_each(|value| stack.push(value))?;
            stack.call(3)?;
            stack.limits.lift_heap_limit();
            stack.pop(|problem| if let Value::Text(text) = problem { Err(Failure::library(text)) } else { Ok(()) })
        })?;
        self.compiled.insert(digest.0, number);
        self.code_bytes += SCRIPT_OVERHEAD_BYTES + code.len();
        Ok(number)
    }

    /// Runs the script. Returns its reply, and whether that is an error.
    pub(super) fn run(&mut self, commands: &mut dyn Commands, script: &Script<'_>) -> Result<(Vec<u8>, bool)> {
        let number = self.compile(script.digest, script.code)?;
        self.machine.stack(|stack| {
            stack.shared.random.set(script.random_seed);
            stack.push(stack.value(RUN))?;
            stack.push(number)?;
            stack.limits.outside_lua(|| push_keys_and_args(stack, script))?;
            let has_booleans = calls::with_commands(commands, || stack.call(3))? == Version::Resp3;
            // The heap may be full now, and encoding the reply only reads from it.
            stack.limits.lift_heap_limit();
            let (version, bytes_max) = (script.reply_version, script.reply_bytes_max);
            let mut replier =
                Replier { reply: Vec::with_capacity(64), is_error: false, bytes_max, stack, version, has_booleans };
            match stack.pop_number() {
                None => stack.limits.outside_lua(|| stack.pop(|result| replier.write(result, 0)))?,
                Some(line @ 0.0..) => {
                    stack.limits.check_refusal()?;
                    stack.pop(|error| replier.write_failure(error, script.digest, line as usize))?;
                }
                Some(_) => return Err(stack.limits.halt(Error::TooLarge)),
            }
            Ok((replier.reply, replier.is_error))
        })
    }
}

/// Pushes `KEYS` and `ARGV`. The request size limit already bounds them, so they do not count against the script's memory limit.
fn push_keys_and_args(stack: &Stack<'_>, script: &Script<'_>) -> Result {
    let bytes_before = stack.limits.heap_bytes();
    for texts in [script.keys, script.args] {
        stack.push_table(texts.len())?;
        for (at, text) in texts.iter().enumerate() {
            stack.limits.tick()?;
            stack.push(text)?;
            stack.set_element(at + 1);
        }
    }
    // Allow for twice their size, because the collector lets garbage grow in proportion to the live heap.
    stack.limits.limit_heap(2 * stack.limits.heap_bytes().saturating_sub(bytes_before));
    Ok(())
}

/// Pushes the table `host` of Rust functions and constants, which is the argument of `sandbox.lua`.
fn push_host(stack: &Stack<'_>) -> Result {
    const FUNCTIONS: &[(&str, Function)] = &[
        ("cjson", |args| args.push_library(json::FUNCTIONS, args.value(1))),
        ("handle_error", handle_error),
        ("relocate", relocate),
    ];
    stack.push_library(FUNCTIONS, Value::Nil)?;
    for (name, functions) in [
        ("bit", bits::FUNCTIONS),
        ("calls", calls::FUNCTIONS),
        ("cmsgpack", msgpack::FUNCTIONS),
        ("math", random::FUNCTIONS),
        ("redis", api::FUNCTIONS),
        ("string", strings::FUNCTIONS),
        ("struct", structs::FUNCTIONS),
    ] {
        stack.set_field(name, || stack.push_library(functions, Value::Nil))?;
    }
    stack.set_field("ballast", || stack.push(&[0; BALLAST_BYTES]))?;
    stack.set_field("null", || stack.push(Value::Null))?;
    let version = stack.limits.redis_version();
    stack.set_field("redis_version", || stack.push(version))?;
    stack.set_field("redis_version_number", || stack.push(f64::from(api::version_number(version))))
}

/// Returns a caught error with its [location](crate::location) corrected.
fn relocate(args: &Stack<'_>) -> Result {
    match args.value(1) {
        Value::Text(text) if let Some(text) = args.shared.call_site.relocate(text) => args.push(&text),
        error => args.push(error),
    }
}

/// Returns a table with the error at which the script fails, and its line. Lua calls this before it unwinds the stack.
fn handle_error(args: &Stack<'_>) -> Result {
    // Lua would call a handler again that fails. A stopped script needs no message.
    if args.limits.check_in_hook(0).is_err() {
        return Ok(());
    }
    let lines = (0..LEVELS_MAX)
        .map_while(|level| args.frame(level, |frame| frame.line.map(|line| frame.is_in_script().then_some(line))));
    let line = lines.flatten().next().flatten().unwrap_or(args.shared.call_site.line.get());
    args.push_wrapped("error", || relocate(args))?;
    args.set_field("line", || args.push(line))
}
