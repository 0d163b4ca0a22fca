//! Does what the arguments of `insid` ask for.

use std::{io::Write, process::ExitCode};

use clap::Parser;

use crate::{
    cli::{Cli, Command},
    commands::{self, Failure},
    config::Environment,
};

/// The program `insid`: does what its arguments ask for, and answers its exit code.
pub fn main() -> ExitCode {
    // On bad usage clap says what is wrong and ends the process with code 2.
    match run(Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            // Where standard error is gone, the exit code still tells.
            drop(writeln!(std::io::stderr(), "insid: {}", failure.line()));
            ExitCode::from(failure.exit_code())
        }
    }
}

fn run(command: Command) -> Result<(), Failure> {
    let environment = Environment::of_process()?;
    match command {
        Command::Dev(arguments) => commands::dev(&arguments, &environment),
        Command::Run(arguments) => commands::run(&arguments, &environment),
        Command::Init(arguments) => commands::init(&arguments),
        Command::Recover(arguments) => commands::recover(&arguments),
        Command::Restore(arguments) => commands::restore(&arguments),
        Command::Health(arguments) => commands::health(&arguments, &environment),
        Command::RootKey(arguments) => commands::root_key(&arguments, &environment),
        Command::CheckConfig(arguments) => commands::check_config(&arguments, &environment),
    }
}
