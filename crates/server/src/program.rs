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
            let line = failure.line();
            let line = if crate::ineffective::is_in_image() { crate::checkup::with_variables(&line) } else { line };
            // If standard error is closed, the exit code still reports the failure.
            drop(writeln!(std::io::stderr(), "insid: {line}"));
            ExitCode::from(failure.exit_code())
        }
    }
}

fn parse() -> Result<Command, Failure> {
    const OF_REDIS: [&str; 6] =
        ["redis-server", "valkey-server", "--appendonly", "--maxmemory", "--requirepass", "--save"];
    const SHELLS: [&str; 3] = ["sh", "bash", "ash"];
    let words = Vec::from_iter(std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()));
    let first = words.first().and_then(|word| word.rsplit('/').next()).unwrap_or_default();
    // The rest of the line may hold a password, and is not repeated.
    let is_named =
        |word: &&str| first == *word || (SHELLS.contains(&first) && words.iter().any(|it| it.contains(*word)));
    if let Some(word) = OF_REDIS.into_iter().find(is_named) {
        return Err(Failure::Usage(format!(
            "`{word}` is for Redis: remove the container's command and health check, and set {}",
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
        Command::Restore(arguments) => match &arguments.data_dir {
            Some(dir) => commands::restore(dir, &arguments, &environment),
            None => commands::check_restore(arguments, environment),
        },
        Command::Rollout(arguments) => commands::rollout(&arguments),
        Command::Health(arguments) => commands::health(&arguments, &environment),
        Command::RootKey(arguments) => commands::root_key(&arguments, &environment),
        Command::CheckConfig(arguments) => commands::check_config(&arguments, &environment),
    }
}
