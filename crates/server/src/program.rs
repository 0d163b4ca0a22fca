//! The entry point of `insid`: parses the arguments and runs the command.

use std::{io::Write, process::ExitCode};

use clap::Parser;

use crate::{
    cli::{Cli, Command},
    commands::{self, Failure},
    config::Environment,
};

/// Runs `insid` with the process's arguments, and returns its exit code.
pub fn main() -> ExitCode {
    // On a usage error, clap prints a message and exits with code 2.
    match run(Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            // If standard error is closed, the exit code still reports the failure.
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
        Command::Init(arguments) => commands::init(&arguments, &environment),
        Command::Recover(arguments) => commands::recover(&arguments),
        Command::Restore(arguments) => commands::restore(&arguments, &environment),
        Command::Rollout(arguments) => commands::rollout(&arguments),
        Command::Health(arguments) => commands::health(&arguments, &environment),
        Command::RootKey(arguments) => commands::root_key(&arguments, &environment),
        Command::CheckConfig(arguments) => commands::check_config(&arguments, &environment),
    }
}
