//! `insic`, the command line of InsiDB.
//!
//! 1. `args` parses the command line. A mistake ends the program with exit code 2 and a hint from `mistakes`.
//! 2. `settings` finds URL and key: flags, then the environment, then the profile that `insic login` saved.
//! 3. One file per command group calls the SDK, and prints through `output`: for people, or as JSON. `bench` alone opens
//!    connections of its own.
//! 4. `failure` turns what went wrong into a sentence, a hint and an exit code.

mod alias;
mod args;
mod backup;
mod bench;
mod child;
mod cluster;
mod completions;
mod confirm;
mod entries;
mod escape;
mod export;
mod failure;
mod import;
mod input;
mod keys;
mod limits;
mod lock;
mod login;
mod members;
mod mistakes;
mod operators;
mod output;
mod ping;
mod profile;
mod progress;
mod records;
mod reload;
mod retries;
mod rights;
mod session;
mod settings;
mod size;
mod socket;
mod store;
mod top;
mod watch;
mod writes;

use std::process::ExitCode;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let exit = match args::Args::take() {
        Ok(args) => {
            let (json, listener) = (args.global.json, args.command.listener());
            session::run(args).await.unwrap_or_else(|failure| failure.report(json, listener))
        }
        Err(failure) => failure.report(args::asks_for_json(), args::Listener::Public),
    };
    exit.into()
}
