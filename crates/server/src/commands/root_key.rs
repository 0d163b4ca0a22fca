//! `insid root-key`: prints the root key, which is derived from the instance secret.

use std::{io::Write, os::unix::process::CommandExt, process::Command};

use anyhow::Context;

use crate::{
    cli::RootKeyArgs,
    commands::{
        Failure,
        run::{effective, instance_secret},
    },
    config::Environment,
};

/// Prints the root key, and nothing else, on standard output, or hands it to a command.
pub(crate) fn root_key(arguments: &RootKeyArgs, environment: &Environment) -> Result<(), Failure> {
    let config = effective(&arguments.config, environment, &[])?;
    let key = instance_secret(&config, &arguments.config, environment)?.root_key();
    if let [program, words @ ..] = &arguments.command[..] {
        let error = Command::new(program).args(words).env("INSIDB_API_KEY", key).exec();
        return Err(Failure::Usage(format!("cannot run {}: {error}", program.display())));
    }
    std::io::stdout().write_all(format!("{key}\n").as_bytes()).context("cannot write to standard output")?;
    Ok(())
}
