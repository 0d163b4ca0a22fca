//! Looks up a request's command in the command table.

use std::sync::LazyLock;

use rustc_hash::FxHashMap;

use super::{Spec, spec::Access, table};
use crate::{
    arguments::Args,
    error::{Error, ErrorKind},
};

/// Unknown commands, and commands with unknown subcommands, that clients send when they connect. They expect an error from
/// some servers, and go on.
const PROBES: [&str; 3] = ["client", "cluster", "sentinel"];

const ADVICE: &str = "(docs/redis.md lists what InsiDB leaves out)";

impl Spec {
    /// Looks up the command or subcommand that a request names.
    ///
    /// # Errors
    /// If it is unknown.
    #[inline]
    pub fn named(args: Args<'_>) -> Result<&'static Self, Error> {
        let (name, unknown) = (*args.first().ok_or(Error::text("a command must have a name"))?, || unknown(args));
        // The table names a subcommand `client|id`, but a client cannot call it by that name.
        let mut command = lookup(name).filter(|_| !name.contains(&b'|')).ok_or_else(unknown)?;
        if let Some(subcommand) = args.get(1)
            && command.has_subcommands()
        {
            let name = [name, b"|", subcommand].concat();
            command = lookup(&name).ok_or_else(|| {
                let (subcommand, name) = (String::from_utf8_lossy(subcommand), command.name.to_uppercase());
                not_found(command.name, format!("unknown subcommand '{subcommand}'. Try {name} HELP."))
            })?;
        }
        Ok(command)
    }

    /// As [`Spec::named`], and checks the number of arguments.
    pub(super) fn find(args: Args<'_>) -> Result<&'static Self, Error> {
        let command = Self::named(args)?;
        let (count, arity) = (args.len(), usize::from(command.arity.unsigned_abs()));
        let fits = if command.arity < 0 { count >= arity } else { count == arity };
        if fits {
            Ok(command)
        } else if command.name == "exec" {
            // A malformed `EXEC` discards the transaction, and its error says so.
            let text = "Transaction discarded because of: wrong number of arguments for 'exec' command";
            Err(Error::new(ErrorKind::Discarded, text))
        } else {
            Err(Error::arity(command.name))
        }
    }

    /// Looks up a command that a script calls.
    ///
    /// # Errors
    /// As [`Spec::find`], and if the command is not allowed in scripts.
    pub(super) fn find_for_script(args: Args<'_>) -> Result<&'static Self, Error> {
        let name = args.first().ok_or(Error::text("Please specify at least one argument for this redis lib call"))?;
        let command = Self::find(args).map_err(|error| match lookup(name) {
            Some(_) if Self::named(args).is_err() => Error { kind: ErrorKind::Unsupported, ..error },
            Some(_) => Error::text("Wrong number of args calling Redis command from script"),
            None if is_left_out(name) => Error::of(
                ErrorKind::Unsupported,
                format!("Unknown Redis command called from script: '{}' {ADVICE}", String::from_utf8_lossy(name)),
            ),
            None => Error::text("Unknown Redis command called from script"),
        })?;
        let kind = match command.access {
            _ if command.flags.contains("noscript") => ErrorKind::Invalid,
            // The script may run on another node.
            Access::Node => ErrorKind::Unsupported,
            _ => return Ok(command),
        };
        Err(Error::new(kind, "This Redis command is not allowed from script"))
    }

    fn has_subcommands(&self) -> bool {
        table::WITH_SUBCOMMANDS.contains(&self.name)
    }
}

/// Looks up a command or subcommand by name, ignoring case.
pub(super) fn lookup(name: &[u8]) -> Option<&'static Spec> {
    static BY_NAME: LazyLock<FxHashMap<&[u8], &Spec>> =
        LazyLock::new(|| table::COMMANDS.iter().map(|command| (command.name.as_bytes(), command)).collect());
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let mut lower = [0; NAME_BYTES_MAX];
    let lower = &mut lower[..name.len()];
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    BY_NAME.get(&*lower).copied()
}

/// An upper bound on the length of a command's name.
const NAME_BYTES_MAX: usize = 32;

/// How many bytes of an unknown command's name, and of its arguments, the error quotes.
const REPEATED_BYTES_MAX: usize = 128;

/// The error for an unknown command. It uses Redis's wording, by which clients detect unsupported commands.
pub(super) fn unknown(args: Args<'_>) -> Error {
    let cut =
        |bytes: &[u8], bytes_max: usize| String::from_utf8_lossy(&bytes[..bytes.len().min(bytes_max)]).into_owned();
    let mut repeated = String::new();
    for arg in &args[1..] {
        if repeated.len() >= REPEATED_BYTES_MAX {
            break;
        }
        repeated += &format!("'{}' ", cut(arg, REPEATED_BYTES_MAX - repeated.len()));
    }
    let name = cut(args[0], REPEATED_BYTES_MAX);
    let lower = name.to_ascii_lowercase();
    let advice = match () {
        () if lower == "sentinel" => "(this is the Redis port; Sentinel's is in the setting sentinel_address)",
        () if lower == "flushall" => {
            "(it needs an API key with chosen databases: insic limits set NAME --databases 16)"
        }
        () if lower == "cluster" || lower == "asking" => "(cluster clients need: insic limits set NAME --cluster true)",
        () if is_left_out(args[0]) => ADVICE,
        () => "",
    };
    not_found(&lower, format!("unknown command '{name}', with args beginning with: {repeated}{advice}"))
}

fn not_found(name: &str, text: String) -> Error {
    Error { kind: if PROBES.contains(&name) { ErrorKind::Probe } else { ErrorKind::Invalid }, text: text.into() }
}

/// Whether Redis has this command, which applications may use and InsiDB lacks.
fn is_left_out(name: &[u8]) -> bool {
    const NAMES: &str = "module dump restore migrate swapdb";
    NAMES.split(' ').any(|known| known.as_bytes().eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found_by_its_name() {
        for command in table::COMMANDS {
            assert!(command.name.len() <= NAME_BYTES_MAX);
            assert_eq!(command.name, command.name.to_lowercase());
            assert_eq!(lookup(command.name.to_uppercase().as_bytes()).map(|found| found.name), Some(command.name));
        }
    }
}
