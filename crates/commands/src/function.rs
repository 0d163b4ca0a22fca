//! `FCALL` and `FUNCTION`.
//!
//! 1. `FUNCTION LOAD` runs a library once, to learn its functions. It stores them and its text in the tenant's
//!    [key of libraries](state::libraries), on condition that nobody has changed that meanwhile.
//! 2. `FCALL` names only the function. The node that executes it finds the library in its own replica, and runs it as a
//!    [script]. So a change is acknowledged only when every node with a lease has applied it.
//! 3. An interpreter keeps a library and its local variables. It serves only callers with the same rights.
//! 4. It keeps the library under the revision of that key. So each change begins all libraries anew, on every node.

use lua::{Digest, Registered};
use resp::reply::Sink;
use state::{
    api_keys::Caller,
    command::Write,
    libraries::{FLAGS, Function, Library},
    rights::Rights,
};

use crate::{
    arguments::{Args, integer, is, is_flush_mode, quoted},
    error::{Error, ErrorKind},
    glob,
    host::Host,
    libraries::Libraries,
    options::Options,
    script::{self, SCRIPT_BYTES_MAX},
    work::Work,
};

const PATTERN_BYTES_MAX: usize = 256;

/// `<FCALL | FCALL_RO> function numkeys [key ...] [argument ...]`
#[derive(Clone, Copy)]
pub struct Call<'a> {
    pub(crate) args: Args<'a>,
    pub(crate) is_readonly: bool,
}

/// A subcommand of `FUNCTION`.
#[derive(Clone, Copy)]
pub enum Manage<'a> {
    /// `LOAD`, with the library's text, and whether it may replace one.
    Load(&'a [u8], bool),
    /// `DELETE`, with the library's name.
    Delete(&'a [u8]),
    /// `FLUSH`
    Flush,
    /// `LIST`, with the pattern of the names, and whether the texts are wanted.
    List(&'a [u8], bool),
    /// `STATS`
    Stats,
}

impl<'a> Call<'a> {
    /// Its keys, and its other arguments.
    pub(crate) fn split(self) -> Result<(Args<'a>, Args<'a>), Error> {
        let keys = integer(self.args[2]).map_err(|_| Error::text("Bad number of keys provided"))?;
        Ok(self.args[3..].split_at(script::key_count(keys, self.args)?))
    }
}

/// `FUNCTION LOAD [REPLACE] text`
pub(crate) fn load(args: Args<'_>) -> Result<Manage<'_>, Error> {
    let (options, text) = (&args[2..args.len() - 1], args[args.len() - 1]);
    match options.iter().find(|option| !is(option, "REPLACE")) {
        Some(option) => Err(Error::invalid(format!("Unknown option given: {}", quoted(option)))),
        None if text.len() > SCRIPT_BYTES_MAX => Err(Error::too_large("a library has at most 256 KiB: split it")),
        None => Ok(Manage::Load(text, !options.is_empty())),
    }
}

/// `FUNCTION FLUSH [ASYNC | SYNC]`
pub(crate) fn flush(args: Args<'_>) -> Result<Manage<'_>, Error> {
    match &args[2..] {
        mode if is_flush_mode(mode) => Ok(Manage::Flush),
        [_] => Err(Error::text("FUNCTION FLUSH only supports SYNC|ASYNC option")),
        _ => Err(Error::subcommand(args)),
    }
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`
pub(crate) fn list(args: Args<'_>) -> Result<Manage<'_>, Error> {
    let (mut pattern, mut has_texts, mut options) = (None, false, Options::new(&args[2..]));
    while options.advance() {
        match options.name() {
            b"WITHCODE" if !has_texts => has_texts = true,
            b"LIBRARYNAME" if pattern.is_none() => {
                pattern = Some(options.value().map_err(|_| Error::text("library name argument was not given"))?);
            }
            _ => return Err(Error::invalid(format!("Unknown argument {}", quoted(options.given)))),
        }
    }
    match pattern.unwrap_or(b"*") {
        pattern if pattern.len() > PATTERN_BYTES_MAX => Err(Error::too_large("the pattern is over 256 bytes")),
        pattern => Ok(Manage::List(pattern, has_texts)),
    }
}

impl Manage<'_> {
    /// Whether it may change the libraries.
    pub fn changes(self) -> bool {
        matches!(self, Self::Load(..) | Self::Delete(_) | Self::Flush)
    }

    /// Writes the reply, and returns the write that must be committed before it is sent. If the write's condition fails, the
    /// command must run again, as one that `has_lost` to another change. A load may take as long as a script.
    ///
    /// # Errors
    /// If the command is refused.
    pub fn run(
        self,
        (host, caller, work): (&dyn Host, &Caller, &Work<'_>),
        has_lost: bool,
        reply: &mut dyn Sink,
    ) -> Result<Option<Write>, Error> {
        if self.changes() && caller.rights != Rights::All {
            return Err(Error::new(
                ErrorKind::NotPermitted,
                "only an API key with full rights can change the functions",
            ));
        } else if matches!(self, Self::List(_, true)) && !caller.rights.may_read(b"") {
            return Err(Error::new(
                ErrorKind::NotPermitted,
                "only an API key that may read all keys can read the source of functions: leave out WITHCODE",
            ));
        }
        let present = host.libraries(caller.entity.scope)?;
        let others = |name: &[u8]| Vec::from_iter(present.all().filter(|it| it.name.as_bytes() != name));
        match self {
            Self::Load(text, replaces) => {
                let name = name_of(text)?;
                reply.bytes(name.as_bytes());
                match present.all().find(|library| library.name == name) {
                    Some(_) if !replaces => return Err(Error::invalid(format!("Library '{name}' already exists"))),
                    // The other change has begun the library anew. So many workers that start together need few commits.
                    Some(old) if old.text == text && has_lost => return Ok(None),
                    Some(old) if old.text == text => return present.replace_by(&Vec::from_iter(present.all())),
                    Some(_) | None => {}
                }
                let new = Library { functions: register(text, (host, caller, work))?, name, text: text.to_vec() };
                return present.replace_by(&[others(new.name.as_bytes()), vec![&new]].concat());
            }
            Self::Delete(name) if others(name).len() == present.all().len() => {
                return Err(Error::text("Library not found"));
            }
            Self::Delete(name) => return present.replace_by(&others(name)).inspect(|_| reply.ok()),
            Self::Flush => return present.replace_by(&[]).inspect(|_| reply.ok()),
            Self::List(pattern, has_texts) => {
                let pattern = pattern.to_ascii_lowercase();
                let is_listed = |it: &&Library| glob::matches(&pattern, it.name.to_ascii_lowercase().as_bytes());
                let listed = Vec::from_iter(present.all().inspect(|_| work.tick()).filter(is_listed));
                reply.array(listed.len());
                listed.into_iter().for_each(|library| describe(library, has_texts, reply));
            }
            Self::Stats => write_stats(&present, reply),
        }
        Ok(None)
    }
}

/// The number under which the interpreters keep a caller's libraries.
pub(crate) fn owner(Caller { entity, rights, .. }: &Caller) -> u128 {
    let mut bytes = entity.scope.0.as_bytes().to_vec();
    if *rights != Rights::All {
        bytes.extend(format!("{rights:?}").as_bytes());
    }
    u128::from_le_bytes(*Digest::of(&bytes).0.first_chunk().expect("a digest has 20 bytes"))
}

/// A library's text without its first line. The line break stays, so that errors name the right line.
pub(crate) fn code_of(text: &[u8]) -> &[u8] {
    &text[text.iter().position(|byte| *byte == b'\n').unwrap_or(text.len())..]
}

/// Parses a library's first line: `#!lua name=name`.
fn name_of(text: &[u8]) -> Result<String, Error> {
    let line = text[..text.len() - code_of(text).len()].strip_prefix(b"#!");
    let line = String::from_utf8_lossy(line.ok_or(Error::text("Missing library metadata"))?);
    if code_of(text).is_empty() || ['"', '\''].iter().any(|quote| line.matches(*quote).count() % 2 == 1) {
        return Err(Error::text("Invalid library metadata"));
    }
    let (engine, rest) = line.split_once(|it: char| it.is_ascii_whitespace()).unwrap_or((&line, ""));
    let mut name = None;
    for word in rest.split_ascii_whitespace() {
        match word.replace(['"', '\''], "").split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name")) {
            None => return Err(Error::invalid(format!("Invalid metadata value given: {}", quoted(word.as_bytes())))),
            Some(_) if name.is_some() => {
                return Err(Error::text("Invalid metadata value, name argument was given multiple times"));
            }
            Some((_, value)) => name = Some(value.to_owned()),
        }
    }
    let name = checked_name("Library", name.ok_or(Error::text("Library name was not given"))?.into_bytes())?;
    if engine.eq_ignore_ascii_case("lua") {
        Ok(name)
    } else {
        Err(Error::invalid(format!("Engine '{}' not found", quoted(engine.as_bytes()))))
    }
}

fn checked_name(what: &str, name: Vec<u8>) -> Result<String, Error> {
    const NAME_BYTES_MAX: usize = 1_024;
    if name.len() > NAME_BYTES_MAX {
        return Err(Error::of(ErrorKind::TooLarge, format!("{what} names may have at most {NAME_BYTES_MAX} bytes")));
    }
    let is_valid = !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    String::from_utf8(name).ok().filter(|_| is_valid).ok_or_else(|| {
        Error::invalid(format!(
            "{what} names can only contain letters, numbers, or underscores(_) and must be at least one character long"
        ))
    })
}

/// Runs a library, and returns its functions.
fn register(text: &[u8], (host, caller, work): (&dyn Host, &Caller, &Work<'_>)) -> Result<Vec<Function>, Error> {
    let bounds = script::bounds(work, host.value_bytes_max());
    let load = || host.caches().interpreters.load(owner(caller), bounds, Digest::of(text), code_of(text));
    let registered = work.in_script(load)?.map_err(|error| match error {
        lua::Error::Syntax(message) => Error::invalid(message),
        error => script::refusal(error),
    })?;
    if registered.is_empty() {
        return Err(Error::text("No functions registered"));
    }
    let check = |Registered { name, description, flags }| {
        checked_name("Function", name).map(|name| Function { name, description, flags })
    };
    registered.into_iter().map(check).collect()
}

fn describe(Library { name, text, functions }: &Library, has_text: bool, reply: &mut dyn Sink) {
    reply.map(3 + usize::from(has_text));
    ["library_name", name, "engine", "LUA", "functions"].iter().for_each(|word| reply.bytes(word.as_bytes()));
    reply.array(functions.len());
    for Function { name, description, flags } in functions {
        reply.map(3);
        ["name", name, "description"].iter().for_each(|word| reply.bytes(word.as_bytes()));
        reply.optional(description.as_deref());
        reply.bytes(b"flags");
        reply.set(flags.count_ones() as usize);
        (0..).zip(FLAGS).filter(|(bit, _)| flags >> bit & 1 == 1).for_each(|(_, flag)| reply.simple(flag));
    }
    if has_text {
        reply.bytes(b"library_code");
        reply.bytes(text);
    }
}

/// No function holds the server up, so none is reported as running.
fn write_stats(libraries: &Libraries, reply: &mut dyn Sink) {
    reply.map(2);
    reply.bytes(b"running_script");
    reply.null();
    reply.bytes(b"engines");
    reply.map(1);
    reply.bytes(b"LUA");
    reply.map(2);
    for (name, count) in [("libraries_count", libraries.all().len()), ("functions_count", libraries.function_count())] {
        reply.bytes(name.as_bytes());
        reply.count(count);
    }
}
