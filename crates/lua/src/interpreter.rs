//! One Lua interpreter, with the globals that scripts see.
//!
//! `sandbox.lua` builds the globals. They are read-only, so no state passes from one script to the next. A library keeps its local
//! variables for as long as the interpreter keeps it.

use std::collections::BTreeMap;

use resp::reply::Version;

use crate::{
    Bounds, Commands, Digest, Error, Registered, Script, api, bits,
    boundary::{Function, Machine, Slot, Stack, Value},
    calls,
    convert::Replier,
    failure::{Failure, Result},
    json,
    limits::Limits,
    msgpack, random, strings, structs,
};

/// The positions of the functions that `runner.lua` returns.
const KEEP: usize = 1;
const RUN: usize = 2;
const FORGET: usize = 3;
const OPEN: usize = 4;

/// An interpreter keeps compiled scripts, or libraries, up to this size of their code. Each counts with an overhead.
const CODE_BYTES_MAX: usize = 320 * 1024;
const LIBRARY_CODE_BYTES_MAX: usize = 1_280 * 1024;
const SCRIPT_OVERHEAD_BYTES: usize = 1_024;
/// Each interpreter keeps a string of this size. It makes the live heap larger, and so collections rarer, and the
/// collector need not look into it.
const BALLAST_BYTES: usize = 64 * 1024;
/// How many stack frames are searched for the function that raised an error.
const LEVELS_MAX: u8 = 16;

pub(super) struct Interpreter {
    machine: Machine,
    /// The numbers under which `runner.lua` keeps the compiled scripts and libraries.
    compiled: BTreeMap<[u8; 20], usize>,
    code_bytes: usize,
    /// The live heap after the last library was loaded, or 0.
    pub(super) library_bytes: usize,
}

impl Interpreter {
    pub(super) fn new(bounds: Bounds) -> Result<Self> {
        let machine = Machine::new(Limits::new(bounds), push_host)?;
        Ok(Self { machine, compiled: BTreeMap::new(), code_bytes: 0, library_bytes: 0 })
    }

    pub(super) fn limits(&self) -> &Limits {
        self.machine.limits()
    }

    /// Drops the compiled scripts, and collects all garbage.
    pub(super) fn forget(&mut self) -> Result {
        (self.compiled, self.code_bytes, self.library_bytes) = Default::default();
        self.machine.stack(|stack| stack.push(stack.value(FORGET)).and_then(|()| stack.call(0)))
    }

    /// Compiles a script unless it is kept, and returns its number. A syntax error is a [`Failure::Library`].
    pub(super) fn compile(&mut self, digest: Digest, code: &[u8]) -> Result<usize> {
        match self.compiled.get(&digest.0) {
            Some(number) => Ok(*number),
            None => self.keep(digest, code, false).map(|(number, _)| number),
        }
    }

    /// Compiles a script, or loads a library. Returns its number, and the functions that it has registered.
    pub(super) fn keep(&mut self, digest: Digest, code: &[u8], is_library: bool) -> Result<(usize, Vec<Registered>)> {
        let (entry, bytes_max) = if is_library { (OPEN, LIBRARY_CODE_BYTES_MAX) } else { (KEEP, CODE_BYTES_MAX) };
        if self.code_bytes + code.len() > bytes_max {
            self.forget()?;
        }
        let number = self.compiled.get(&digest.0).copied().unwrap_or(self.compiled.len() + 1);
        let functions = self.machine.stack(|stack| {
            stack.limits.limit_heap(0);
            stack.shared.call_site.is_in_library.set(is_library);
            [stack.value(entry), number.into(), code.into(), stack.shared.call_site.chunk().into()]
                .into_iter()
                .try_for_each(|value| stack.push(value))?;
            stack.call(3)?;
            stack.limits.lift_heap_limit();
            stack.pop(|result| match result {
                Value::Text(problem) => Err(Failure::library(problem)),
                Value::Table(entries) => read_functions(stack, entries),
                _ => Ok(Vec::new()),
            })
        })?;
        self.compiled.insert(digest.0, number);
        self.code_bytes += SCRIPT_OVERHEAD_BYTES + code.len();
        self.library_bytes = if is_library { self.limits().heap_bytes() } else { 0 };
        Ok((number, functions))
    }

    /// Runs the script. Returns its reply, and whether that is an error.
    pub(super) fn run(&mut self, commands: &mut dyn Commands, script: &Script<'_>) -> Result<(Vec<u8>, bool)> {
        let number = match self.compiled.get(&script.digest.0) {
            Some(number) => *number,
            None => self.keep(script.digest, script.code, script.function.is_some())?.0,
        };
        self.machine.stack(|stack| {
            stack.shared.random.set(script.random_seed);
            stack.push(stack.value(RUN))?;
            stack.push(number)?;
            stack.limits.outside_lua(|| push_keys_and_args(stack, script))?;
            stack.push(script.function.map_or(Value::Nil, Value::from))?;
            let has_booleans = calls::with_commands(commands, || stack.call(4))? == Version::Resp3;
            // The heap may be full now, and encoding the reply only reads from it.
            stack.limits.lift_heap_limit();
            let (version, bytes_max) = (script.reply_version, script.reply_bytes_max);
            let mut replier =
                Replier { reply: Vec::with_capacity(64), is_error: false, bytes_max, stack, version, has_booleans };
            match stack.pop_number() {
                None => stack.limits.outside_lua(|| stack.pop(|result| replier.write(result, 0)))?,
                Some(line @ 0.0..) => {
                    stack.limits.check_refusal()?;
                    stack.pop(|error| replier.write_failure(error, script, line as usize))?;
                }
                Some(_) => return Err(stack.limits.halt(Error::TooLarge)),
            }
            Ok((replier.reply, replier.is_error))
        })
    }
}

/// Copies the list of a library's functions. Its size is limited, because all entries may share one long text.
fn read_functions(stack: &Stack<'_>, entries: Slot<'_>) -> Result<Vec<Registered>> {
    let (mut functions, mut bytes) = (Vec::new(), 0);
    stack.traverse(entries, |_, entry| {
        let Value::Table(entry) = entry else { return Ok(false) };
        let mut text = |field| {
            stack.get(entry, field, |value| {
                let Value::Text(text) = value else { return Ok(None) };
                bytes += size_of::<Registered>() + text.len();
                stack.limits.check_buffer(bytes).map(|()| Some(text.to_vec()))
            })
        };
        let (name, description) = (text("function_name")?.unwrap_or_default(), text("description")?);
        let flags = stack.get(entry, "flags", |bits| stack.as_number(bits))?.unwrap_or_default() as u8;
        functions.push(Registered { name, description, flags });
        Ok(true)
    })?;
    Ok(functions)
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
    // The process's own clock would show a script what other tenants do.
    const OS: &[(&str, Function)] = &[("clock", |args| args.push(args.limits.age().as_micros() as f64 / 1e6))];
    stack.push_library(FUNCTIONS, Value::Nil)?;
    for (name, functions) in [
        ("bit", bits::FUNCTIONS),
        ("calls", calls::FUNCTIONS),
        ("cmsgpack", msgpack::FUNCTIONS),
        ("math", random::FUNCTIONS),
        ("os", OS),
        ("redis", api::FUNCTIONS),
        ("string", strings::FUNCTIONS),
        ("struct", structs::FUNCTIONS),
    ] {
        stack.set_field(name, || stack.push_library(functions, Value::Nil))?;
    }
    stack.set_field("ballast", || stack.push(&[0; BALLAST_BYTES]))?;
    stack.set_field("null", || stack.push(Value::Null))?;
    let version = resp::REDIS_VERSION;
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
