//! `COMMAND` and its subcommands, which describe the supported commands to clients and tools.

use resp::reply::Sink;

use super::{
    Spec,
    lookup::lookup,
    spec::Access,
    table::{COMMANDS, WITH_SUBCOMMANDS},
};
use crate::{
    arguments::{Args, is},
    error::Error,
    glob,
};

/// A question about the commands. Without names it concerns all of them.
pub enum Describe<'a> {
    Count,
    /// The names that match a pattern, of the commands that pass a test.
    List(&'a [u8], fn(&Spec) -> bool),
    Info(Args<'a>),
    /// `redis-cli` takes its hints from this. Each command's documentation is empty, so only names are shown.
    Docs(Args<'a>),
    /// The keys among the arguments of this command.
    Keys(Args<'a>),
    /// The subcommands of the parent command.
    Help,
}

/// `COMMAND LIST [FILTERBY <MODULE name | ACLCAT category | PATTERN pattern>]`
pub(super) fn list(args: Args<'_>) -> Result<Describe<'_>, Error> {
    const PATTERN_BYTES_MAX: usize = 256;
    let (kind, value) = match args[2..] {
        [] => return Ok(Describe::List(b"*", |_| true)),
        [option, kind, value] if is(option, "FILTERBY") => (kind, value),
        _ => return Err(Error::SYNTAX),
    };
    match &kind.to_ascii_uppercase()[..] {
        b"PATTERN" if value.len() > PATTERN_BYTES_MAX => Err(Error::too_large("the pattern is over 256 bytes")),
        b"PATTERN" => Ok(Describe::List(value, |_| true)),
        b"MODULE" => Ok(Describe::List(b"*", |_| false)),
        b"ACLCAT" if is(value, "READ") => {
            Ok(Describe::List(b"*", |it| it.is_readonly() && !it.flags.contains("noscript")))
        }
        b"ACLCAT" if is(value, "WRITE") => {
            Ok(Describe::List(b"*", |it| matches!(it.access, Access::Writes | Access::Takes)))
        }
        b"ACLCAT" => Err(Error::text("InsiDB has no ACLs, and only the categories read and write: filter by PATTERN")),
        _ => Err(Error::SYNTAX),
    }
}

impl Describe<'_> {
    /// `asked` is the row of the question itself.
    pub(super) fn run(&self, asked: &Spec, reply: &mut dyn Sink) -> Result<(), Error> {
        let named = |names: Args<'_>| -> Vec<Option<&Spec>> {
            let top_level = COMMANDS.iter().filter(|command| !command.name.contains('|'));
            if names.is_empty() { top_level.map(Some).collect() } else { names.iter().map(|it| lookup(it)).collect() }
        };
        match *self {
            Self::Count => reply.count(named(&[]).len()),
            Self::List(pattern, passes) => {
                let pattern = pattern.to_ascii_lowercase();
                let all = Vec::from_iter(
                    COMMANDS.iter().filter(|it| passes(it) && glob::matches(&pattern, it.name.as_bytes())),
                );
                reply.array(all.len());
                all.iter().for_each(|command| reply.bytes(command.name.as_bytes()));
            }
            Self::Info(names) => {
                let named = named(names);
                reply.array(named.len());
                for command in named {
                    match command {
                        Some(command) => describe(reply, command),
                        None => reply.null(),
                    }
                }
            }
            Self::Docs(names) => {
                let named = named(names).into_iter().flatten();
                reply.map(named.clone().count());
                for command in named {
                    reply.bytes(command.name.as_bytes());
                    reply.map(0);
                }
            }
            Self::Help => {
                let parent = asked.name.split('|').next().unwrap_or_default();
                let subcommands = subcommands(parent);
                reply.array(1 + subcommands.clone().count());
                reply.simple(&format!("{} has these subcommands:", parent.to_uppercase()));
                subcommands.for_each(|(subcommand, _)| reply.simple(&subcommand.to_uppercase()));
            }
            Self::Keys(args) => {
                let keys = keys_of(args)?;
                reply.array(keys.len());
                keys.iter().for_each(|key| reply.bytes(key));
            }
        }
        Ok(())
    }
}

fn keys_of(args: Args<'_>) -> Result<Vec<&[u8]>, Error> {
    let command = Spec::named(args).map_err(|_| Error::text("Invalid command specified"))?;
    if !command.names_keys() {
        return Err(Error::text("The command has no key arguments"));
    }
    Spec::find(args).map_err(|_| Error::text("Invalid number of arguments specified for command"))?;
    let keys: Vec<_> = command.keys(args).map(|(key, _)| key).collect();
    let is_valid = !keys.is_empty() || command.flags.contains("no_mandatory_keys");
    if is_valid { Ok(keys) } else { Err(Error::text("Invalid arguments specified for command")) }
}

/// Writes a command's `COMMAND INFO` entry: name, arity, flags, key positions and subcommands. The other fields are left empty.
fn describe(reply: &mut dyn Sink, command: &Spec) {
    // Cluster clients route a sharded channel as a key.
    let (first, last, step) = match command.name {
        "spublish" => (1, 1, 1),
        "ssubscribe" | "sunsubscribe" => (1, -1, 1),
        _ => command.keys.positions,
    };
    reply.array(10);
    reply.bytes(command.name.as_bytes());
    reply.integer(command.arity.into());
    let access = match command.access {
        Access::Nothing | Access::Node | Access::Publishes | Access::Indirect => "",
        Access::Reads => "readonly ",
        Access::Writes | Access::Takes => "write ",
    };
    let flags = [access, command.flags].concat();
    let flags = flags.split_whitespace();
    reply.set(flags.clone().count());
    flags.for_each(|flag| reply.simple(flag));
    for position in [first, last, step] {
        reply.integer(position.into());
    }
    reply.set(0); // ACL categories
    reply.array(0); // command tips
    reply.array(0); // key specifications
    let subcommands = Vec::from_iter(subcommands(command.name));
    reply.array(subcommands.len());
    subcommands.into_iter().for_each(|(_, subcommand)| describe(reply, subcommand));
}

/// The subcommands of a command, each with its own part of the name.
fn subcommands(parent: &str) -> impl Iterator<Item = (&'static str, &'static Spec)> + Clone {
    let all = if WITH_SUBCOMMANDS.contains(&parent) { COMMANDS } else { &[] };
    all.iter().filter_map(move |it| Some((it.name.strip_prefix(parent)?.strip_prefix('|')?, it)))
}
