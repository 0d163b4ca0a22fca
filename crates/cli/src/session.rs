//! The state that all command groups share, and the dispatch to them.

use crate::args::{Args, Command};
use crate::failure::{Exit, Failure};
use crate::input::Stdin;
use crate::output::Output;
use crate::settings::Settings;
use crate::{
    alias, backup, bench, cluster, completions, keys, limits, lock, login, operators, ping, reload, store, top,
};

/// The settings, input and output of a command.
pub(crate) struct Session {
    pub(crate) settings: Settings,
    pub(crate) stdin: Stdin,
    pub(crate) out: Output,
}

/// Runs the command.
pub(crate) async fn run(args: Args) -> Result<Exit, Failure> {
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
    match command {
        Command::Values(command) => store::run_values(command, session).await,
        Command::Cache(command) => store::run_cache(command, session).await,
        Command::Keys(command) => keys::run(command, session).await,
        Command::Limits(command) => limits::run(command, session).await,
        Command::Top(command) => top::run(command, session).await,
        Command::Alias(command) => alias::run(command, session).await,
        Command::Cluster(command) => cluster::run(command, session).await,
        Command::Backup(command) => backup::run(command, session).await,
        Command::Operators(command) => operators::run(command, session).await,
        Command::Reload => reload::run(session).await,
        Command::Bench(command) => bench::run(*command, session).await,
        Command::Lock(command) => lock::run(command, session).await,
        Command::Ping(command) => ping::run(command, session).await,
        Command::Login(command) => login::run(command, session).await,
        Command::Completions(command) => completions::run(command, session),
    }
}
