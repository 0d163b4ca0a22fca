//! `COMMAND` and its subcommands, which describe the supported commands to clients and tools.

use resp::reply::Writer;

use super::{Access, Args, Call, Command, lookup::lookup, table::COMMANDS};
use crate::views::Abort;

/// The top-level commands, without subcommands.
fn commands() -> impl Iterator<Item = &'static Command> + Clone {
    COMMANDS.iter().filter(|command| !command.name.contains('|'))
}

pub(super) fn all(call: &mut Call<'_>, _: Args<'_>) -> Result<(), Abort> {
    let mut reply = call.reply();
    reply.array(commands().count());
    commands().for_each(|command| describe(&mut reply, command));
    Ok(())
}

pub(super) fn count(call: &mut Call<'_>, _: Args<'_>) -> Result<(), Abort> {
    call.integer(commands().count())
}

pub(super) fn list(call: &mut Call<'_>, _: Args<'_>) -> Result<(), Abort> {
    let mut reply = call.reply();
    reply.array(commands().count());
    commands().for_each(|command| reply.bytes(command.name.as_bytes()));
    Ok(())
}

pub(super) fn info(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let [_, _, names @ ..] = args else { return Ok(()) };
    if names.is_empty() {
        return all(call, args);
    }
    let mut reply = call.reply();
    reply.array(names.len());
    for name in names {
        match lookup(name) {
            Some(command) => describe(&mut reply, command),
            None => reply.null(),
        }
    }
    Ok(())
}

/// The `HELP` subcommand: lists the subcommands of its parent command.
pub(super) fn help(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let name = String::from_utf8_lossy(args[0]).to_lowercase();
    let subcommands = COMMANDS.iter().filter_map(|command| command.name.strip_prefix(&name)?.strip_prefix('|'));
    let mut reply = call.reply();
    reply.array(1 + subcommands.clone().count());
    reply.simple(format_args!("{} has these subcommands:", name.to_uppercase()));
    subcommands.for_each(|subcommand| reply.simple(subcommand.to_uppercase()));
    Ok(())
}

/// `COMMAND DOCS`, from which `redis-cli` takes its hints. Each command's documentation is empty, so only names are
/// shown.
pub(super) fn docs(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let named: Vec<&Command> = match args {
        [_, _] => commands().collect(),
        _ => args[2..].iter().filter_map(|name| lookup(name)).collect(),
    };
    let mut reply = call.reply();
    reply.map(named.len());
    for command in named {
        reply.bytes(command.name.as_bytes());
        reply.map(0);
    }
    Ok(())
}

/// Writes a command's `COMMAND INFO` entry: name, arity, flags and key positions. The four later fields are left empty.
fn describe(reply: &mut Writer<'_>, command: &Command) {
    let (first, last, step) = command.keys;
    reply.array(10);
    reply.bytes(command.name.as_bytes());
    reply.integer(command.arity.into());
    let access = match command.access {
        Access::Nothing => "",
        Access::Reads => "readonly ",
        Access::Writes => "write ",
    };
    let flags = [access, command.flags].concat();
    let flags = flags.split_whitespace();
    reply.set(flags.clone().count());
    flags.for_each(|flag| reply.simple(flag));
    for place in [first, last, step] {
        reply.integer(place.into());
    }
    reply.set(0); // ACL categories
    reply.array(0); // command tips
    reply.array(0); // key specifications
    reply.array(0); // subcommands
}
