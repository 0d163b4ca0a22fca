//! `insid root-key`: prints the root key, which is derived from the instance secret.

use std::io::Write;

use anyhow::Context;

use crate::{
    cli::RootKeyArgs,
    commands::{
        Failure,
        run::{effective, instance_secret},
    },
    config::Environment,
};

/// Prints the root key, and nothing else, on standard output.
pub(crate) fn root_key(arguments: &RootKeyArgs, environment: &Environment) -> Result<(), Failure> {
    let config = effective(&arguments.config, environment, &[])?;
    let key = instance_secret(&config, &arguments.config, environment)?.root_key();
    std::io::stdout().write_all(format!("{key}\n").as_bytes()).context("cannot write to standard output")?;
    Ok(())
}
