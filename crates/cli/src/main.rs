//! `insic`, the command line of InsiDB.
//!
//! 1. `args` parses the command line. A mistake ends the program with exit code 2 and a hint from `mistakes`.
//! 2. `settings` finds URL and key: flags, then the environment, then the profile that `insic login` saved.
//! 3. One file per command group calls the SDK, and prints through `output`: for people, or as JSON. `bench` alone opens
//!    connections of its own.
//! 4. `failure` turns what went wrong into a sentence, a hint and an exit code.

mod activity;
mod alias;
mod apply;
mod args;
mod backup;
mod bench;
mod child;
mod cluster;
mod completions;
mod confirm;
mod container;
mod doctor;
mod entries;
mod expiry;
mod input;
mod keys;
mod limit_text;
mod limits;
mod lock;
mod login;
mod mistakes;
mod operators;
mod ping;
mod profile;
mod redis;
mod reload;
mod rights;
mod session;
mod settings;
mod size;
mod store;
mod top;
mod watch;
mod writes;

use std::process::ExitCode;

use clap::CommandFactory;
use terminal::{escape, failure, output, progress, signals, socket};

use crate::args::{Args, Command};
use crate::failure::{Exit, Failure, Listener};
use crate::input::Stdin;
use crate::output::Output;
use crate::session::Session;
use crate::settings::Settings;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let ended = match Args::take() {
        Ok(args) => {
            let (json, listener) = (args.global.json, args.command.listener());
            run(args).await.map_err(|failure| (failure, json, listener))
        }
        Err(failure) => Err((failure, args::asks_for_json(), Listener::Public)),
    };
    let exit = ended.unwrap_or_else(|(failure, json, listener)| {
        args::mark_failed_export();
        failure.report(json, listener)
    });
    exit.into()
}

/// Runs the command.
async fn run(args: Args) -> Result<Exit, Failure> {
    let out = Output::new(args.global.json);
    let settings = Settings::new(args.global, args.command.listener());
    let mut session = Session { settings, stdin: Stdin::default(), out };
    let ended = dispatch(args.command, &mut session).await;
    // Flush after a failure too, so that the output precedes the error message.
    let flushed = session.out.flush();
    let exit = ended?;
    flushed?;
    Ok(exit)
}

async fn dispatch(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let has_database = match &command {
        Command::Values(_) | Command::Redis(_) => true,
        Command::Backup(command) => command.is_extract(),
        Command::Keys(keys::Command::Restore(command)) => command.is_of_missing(),
        _ => false,
    };
    if session.settings.database.is_some() && !has_database {
        let hint = "it is for get, set, export and the other data commands, `redis`, `backup extract`, and `keys restore --only-missing`";
        return Err(Failure::usage("this command takes no --database", hint));
    }
    match command {
        Command::Values(command) => store::run_values(command, session).await,
        Command::Cache(command) => store::run_cache(command, session).await,
        Command::Keys(command) => keys::run(command, session).await,
        Command::Apply(command) => apply::run(command, session).await,
        Command::Limits(command) => limits::run(command, session).await,
        Command::Top(command) => top::run(command, session).await,
        Command::Activity(command) => activity::run(command, session).await,
        Command::Redis(command) => redis::run(command, session).await,
        Command::Alias(command) => alias::run(command, session).await,
        Command::Cluster(command) => cluster::run(command, session).await,
        Command::Backup(command) => backup::run(command, session).await,
        Command::Operators(command) => operators::run(command, session).await,
        Command::Doctor(command) => doctor::run(command, session).await,
        Command::Reload => reload::run(session).await,
        Command::Bench(command) => bench::run(*command, session).await,
        Command::Lock(command) => lock::run(command, session).await,
        Command::Ping => ping::run(session).await,
        Command::Login(command) => login::run(command, session).await,
        Command::Completions(command) => completions::run(command, Args::command(), session),
    }
}
