//! The command line. Each command group defines its own arguments beside its code.

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::settings::Global;
use crate::{
    activity, alias, apply, backup, bench, cluster, completions, keys, limits, lock, login, mistakes, operators, redis,
    store, top,
};
use crate::{
    doctor,
    failure::{Failure, Listener},
    output::Output,
};

const NOTES: &str = "\
Put `--` before a key, value or name that begins with a dash: insic set -- k --json

A command that exceeds a rate limit waits and tries again, for up to 30 s.

Exit codes:
  0  success
  1  no such key, a condition does not hold, or you did not confirm
  2  invalid arguments or settings
  3  refused: API key, permission, quota or rate limit
  4  the service is unavailable, or the outcome of a write is unknown";

/// The command-line client of InsiDB. Data commands use the durable Value Store, or the Cache after `cache`
#[derive(Parser)]
#[command(name = "insic", version = state::VERSION, after_help = NOTES, disable_help_subcommand = true)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Args {
    /// Parses the command line, and refuses data that looks like an option. `--help`, `--version` and the errors that
    /// clap prints itself end the program here.
    pub(crate) fn take() -> Result<Self, Failure> {
        let root = Self::command();
        let matches = root.clone().try_get_matches().map_err(|error| explain(&root, &error))?;
        let args = Self::from_arg_matches(&matches).map_err(|error| explain(&root, &error))?;
        match mistakes::unknown_option(&root, &matches, &words().collect::<Vec<_>>()) {
            Some(advice) => Err(Failure::usage("an argument looks like an option; nothing was done", advice)),
            None => Ok(args),
        }
    }
}

/// Turns clap's error into a failure, if it needs a hint, JSON, or an API key hidden. Otherwise clap prints it and exits.
fn explain(root: &clap::Command, error: &clap::Error) -> Failure {
    let hint = mistakes::hint(root, error, &words().collect::<Vec<_>>());
    let secrets: Vec<String> = words().map(argument).filter(|word| keys::is_secret(word)).collect();
    let has_secret = !secrets.is_empty() || words().any(|word| text::secrets::redact(&word) != word);
    if !error.use_stderr() || (hint.is_none() && !has_secret && !asks_for_json()) {
        if error.use_stderr() {
            mark_failed_export();
        }
        error.exit();
    }
    // clap quotes the word that it refuses, which may be an API key.
    let text = secrets.iter().fold(error.to_string(), |text, secret| text.replace(secret, "…"));
    let paragraph: Vec<_> = text.lines().map(str::trim).take_while(|line| !line.is_empty()).collect();
    let hint = hint.unwrap_or_else(|| "try `insic --help`".to_owned());
    Failure::usage(paragraph.join(" ").trim_start_matches("error: "), hint)
}

/// After a failure: marks standard output, if it is the input of an import. This works even if the command line is invalid.
pub(crate) fn mark_failed_export() {
    let Ok(root) = Args::command().ignore_errors(true).try_get_matches() else { return };
    let command = std::iter::successors(root.subcommand(), |(_, matches)| matches.subcommand()).last();
    if command.is_some_and(|(name, matches)| name == "extract" || (name == "export" && !matches.contains_id("to"))) {
        // If this fails too, nobody reads the output.
        drop(transfer::print_failure(&mut Output::new(false)));
    }
}

/// Whether the command line has `--json`. This works even if it cannot be parsed.
pub(crate) fn asks_for_json() -> bool {
    words().any(|word| word == "--json")
}

fn words() -> impl Iterator<Item = String> {
    std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned())
}

/// A word, or the text after the `=` of `--option=argument`.
fn argument(word: String) -> String {
    match word.split_once('=') {
        Some((option, argument)) if option.starts_with("--") => argument.to_owned(),
        Some(_) | None => word,
    }
}

#[derive(Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Values(store::ValueCommand),

    /// Run a data command on the in-memory Cache
    #[command(subcommand)]
    Cache(store::Command),

    /// Manage API keys; needs the root key or an operator's key, and --admin-url
    #[command(subcommand)]
    Keys(keys::Command),

    /// Make the tenants, their limits, rights and aliases match a file; needs the root key or an admin's key, and --admin-url
    ///
    /// It prints its plan, and then performs it. A second run changes nothing, or finishes a run that broke off.
    Apply(apply::Command),

    /// Show usage, and set quotas and rate limits
    #[command(subcommand)]
    Limits(limits::Command),

    /// Show the busiest tenants, with their refusals and latency; needs the root key or an operator's key, and
    /// --admin-url
    ///
    /// On a terminal, the table is refreshed every 2 s until Ctrl-C.
    Top(top::Command),

    /// Find out why a tenant is slow: its slow log, commands, busiest keys, refusals and connections
    ///
    /// Without a subcommand, it shows the slowest requests and the top of the other lists. It shows the API key in use, unless an operator passes --tenant or
    /// --all. Operators see no keys and no arguments.
    Activity(activity::Command),

    /// Run a Redis command over HTTP, and print its reply
    ///
    /// Commands that need a connection, such as MULTI, SUBSCRIBE and BLPOP, are refused. The exit code is 3 after an error reply, and 4
    /// if the outcome is unknown.
    Redis(redis::Command),

    /// Manage aliases: additional API keys for the same data
    #[command(subcommand)]
    Alias(alias::Command),

    /// Show, add and remove nodes; needs the root key or an operator's key, and --admin-url
    #[command(subcommand)]
    Cluster(cluster::Command),

    Backup(backup::Command),

    /// Manage operators: named keys for administering the cluster; needs --admin-url
    #[command(subcommand)]
    Operators(operators::Command),

    /// Check whether the cluster is fit for production. The exit code is 1 if a finding is serious
    Doctor(doctor::Command),

    /// Reload the settings and certificates of one node: the first in --admin-url that answers
    Reload,

    /// Run a command while holding a cluster-wide lock
    ///
    /// The lock is renewed while the command runs, and released when it and the processes that it has started have
    /// exited. If the lock is lost or insic is killed, they all get SIGTERM, and SIGKILL after a twelfth of --ttl, at most 5 s.
    ///
    /// The exit code is the command's own, 1 if the lock was not free in time, or 4 if the lock was lost.
    Lock(lock::Command),

    /// Check the connection and the API key
    Ping,

    Bench(Box<bench::Command>),

    /// Save the URLs and the API key as a profile, for later commands
    Login(login::Command),

    /// Print a shell's completion script
    Completions(completions::Command),
}

impl Command {
    /// The listener that the command calls, so that a hint can name the right option.
    pub(crate) fn listener(&self) -> Listener {
        match self {
            Self::Activity(command) if command.is_operator() => Listener::Private,
            Self::Values(_)
            | Self::Activity(_)
            | Self::Redis(_)
            | Self::Cache(_)
            | Self::Limits(limits::Command::Show { key: None })
            | Self::Top(top::Command { own: true, .. })
            | Self::Alias(_)
            | Self::Lock(_)
            | Self::Ping
            | Self::Bench(_)
            | Self::Login(_)
            | Self::Completions(_) => Listener::Public,
            Self::Keys(_)
            | Self::Apply(_)
            | Self::Limits(_)
            | Self::Top(_)
            | Self::Cluster(_)
            | Self::Backup(_)
            | Self::Operators(_)
            | Self::Doctor(_)
            | Self::Reload => Listener::Private,
        }
    }
}
