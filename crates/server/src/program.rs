//! The entry point of `insid`: parses the arguments and runs the command.

use std::{io::Write, process::ExitCode};

use clap::Parser;

use crate::{
    cli::{Cli, Command},
    commands::{self, Failure},
    config::Environment,
    password,
};

/// Runs `insid` with the process's arguments, and returns its exit code.
pub fn main() -> ExitCode {
    match parse().and_then(run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            // If standard error is closed, the exit code still reports the failure.
            drop(writeln!(std::io::stderr(), "insid: {}", failure.line()));
            ExitCode::from(failure.exit_code())
        }
    }
}

fn parse() -> Result<Command, Failure> {
    const OF_REDIS: [&str; 6] =
        ["redis-server", "valkey-server", "--appendonly", "--maxmemory", "--requirepass", "--save"];
    if let Some(word) = std::env::args_os().nth(1).filter(|word| OF_REDIS.iter().any(|it| word == it)) {
        return Err(Failure::Usage(format!(
            "`{}` is for Redis: remove the container's command and health check, and set {}",
            word.display(),
            password::VARIABLE
        )));
    }
    // On a usage error, clap prints a message and exits with code 2.
    Ok(Cli::parse().command)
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
