//! Looks up a request's command in the command table.

use std::sync::LazyLock;

use rustc_hash::FxHashMap;

use super::{Args, Command, Handler, Special, table, transactions};
use crate::errors::Error;

impl Command {
    /// Looks up the command or subcommand that a request names.
    ///
    /// # Errors
    /// If the command is unknown, or the number of arguments is wrong.
    pub(crate) fn find(args: Args<'_>) -> Result<&'static Self, Error> {
        let unknown = || unknown(args);
        // The table names a subcommand `client|id`, but a client cannot call it by that name.
        let mut command = lookup(args[0]).filter(|_| !args[0].contains(&b'|')).ok_or_else(unknown)?;
        if let Some(subcommand) = args.get(1)
            && command.has_subcommands()
        {
            let name = [args[0], b"|", subcommand].concat();
            command = lookup(&name).ok_or_else(|| {
                let (subcommand, name) = (String::from_utf8_lossy(subcommand), command.name.to_uppercase());
                Error::invalid(format!("unknown subcommand '{subcommand}'. Try {name} HELP."))
            })?;
        }
        let (count, arity) = (args.len(), usize::from(command.arity.unsigned_abs()));
        let fits = if command.arity < 0 { count >= arity } else { count == arity };
        if fits {
            Ok(command)
        } else if matches!(command.handler, Handler::Connection(Special::Exec)) {
            // A malformed `EXEC` discards the transaction, and its error says so.
            Err(transactions::wrong_exec())
        } else {
            Err(Error::arity(command.name))
        }
    }

    /// Looks up a command that a script calls.
    ///
    /// # Errors
    /// As [`Command::find`], and if the command is not allowed in scripts.
    pub(crate) fn find_for_script(args: Args<'_>) -> Result<&'static Self, Error> {
        let refused = |text: &str| Error::invalid(text.to_owned());
        let name =
            args.first().ok_or_else(|| refused("Please specify at least one argument for this redis lib call"))?;
        let command = Self::find(args).map_err(|_| match lookup(name) {
            Some(_) => refused("Wrong number of args calling Redis command from script"),
            None => refused("Unknown Redis command called from script"),
        })?;
        if command.flags.contains("noscript") || matches!(command.handler, Handler::Census(_)) {
            Err(refused("This Redis command is not allowed from script"))
        } else {
            Ok(command)
        }
    }

    fn has_subcommands(&self) -> bool {
        table::WITH_SUBCOMMANDS.contains(&self.name)
    }
}

/// Looks up a command or subcommand by name, ignoring case.
pub(super) fn lookup(name: &[u8]) -> Option<&'static Command> {
    static BY_NAME: LazyLock<FxHashMap<&[u8], &Command>> =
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
fn unknown(args: Args<'_>) -> Error {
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
    let advice =
        if is_left_out(&name.to_ascii_lowercase()) { "(docs/redis.md lists what InsiDB leaves out)" } else { "" };
    Error::invalid(format!("unknown command '{name}', with args beginning with: {repeated}{advice}"))
}

/// Whether Redis has this command for streams, HyperLogLog, geo, functions, or the expiry of fields.
fn is_left_out(name: &str) -> bool {
    const NAMES: &str = "xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange \
        xsetid xtrim pfadd pfcount pfmerge geoadd geodist geohash geopos georadius georadius_ro georadiusbymember \
        georadiusbymember_ro geosearch geosearchstore function fcall fcall_ro hexpire hexpireat hexpiretime hpexpire \
        hpexpireat hpexpiretime httl hpttl hpersist hgetex hsetex";
    NAMES.split(' ').any(|known| known == name)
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
