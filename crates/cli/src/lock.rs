//! `insic lock`: runs a command that only one client of the cluster may run at a time.

use std::process::ExitStatus;
use std::time::Duration;

use clap::Args;
use insidb_client::Lock;
use text::duration;
use tokio::process::{Child, Command as Process};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::child::{end, exit_code};
use crate::failure::{Exit, Failure};
use crate::session::Session;

/// How long the command may take to exit after SIGTERM, when the lock is lost.
const END_WAIT_MAX: Duration = Duration::from_secs(5);
/// The default of `--wait`.
const FOREVER: Duration = Duration::from_secs(u32::MAX as u64);

#[derive(Args)]
pub(crate) struct Command {
    /// The lock's name: a key of the Value Store
    name: String,
    /// How long the lock stays taken if this process dies
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration::parse)]
    ttl: Duration,
    /// How long to wait for the lock, such as 0s or 5m [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    wait: Option<Duration>,
    /// The command and its arguments, after `--`
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

pub(crate) async fn run(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let Command { name, ttl, wait, command } = command;
    if ttl < Duration::from_secs(1) {
        return Err(Failure::usage("a lock's time to live must be at least 1 s", "raise --ttl"));
    }
    let values = session.settings.client(&mut session.stdin)?.values();
    let mut taken = values.lock(&name, ttl).await?;
    if taken.is_none() && wait != Some(Duration::ZERO) {
        session.out.terminal_remark("somebody else holds the lock: waiting")?;
        taken = values.wait_for_lock(&name, ttl, wait.unwrap_or(FOREVER)).await?;
    }
    let Some(lock) = taken else {
        session.out.remark("somebody else holds the lock; the command was not run")?;
        return Ok(Exit::Negative);
    };
    let [program, arguments @ ..] = &*command else { unreachable!("clap requires one") };
    let child = Process::new(program).args(arguments).kill_on_drop(true).spawn();
    let child = child.map_err(|error| Failure::usage(format!("cannot run {program}: {error}"), "check the command"));
    let ended = match child {
        Ok(child) => hold(&lock, child, END_WAIT_MAX.min(ttl / 12)).await,
        Err(failure) => Err(failure),
    };
    // If the release fails, the lock expires after its time to live.
    let released = lock.release().await;
    match ended? {
        Some(status) => {
            released?;
            std::process::exit(exit_code(status));
        }
        None => Err(Failure::new(
            "the lock was lost, and the command was ended",
            "its key was changed, or the service did not answer for longer than --ttl",
            Exit::Unknown,
        )),
    }
}

/// Waits for the command to exit. Returns `None` if the lock was lost first, or had only `margin` left.
async fn hold(lock: &Lock, mut child: Child, margin: Duration) -> Result<Option<ExitStatus>, Failure> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    loop {
        tokio::select! {
            status = child.wait() => return Ok(Some(status?)),
            // The terminal sends SIGINT to the command too.
            _ = interrupt.recv() => {}
            _ = terminate.recv() => end(&child),
            () = lock.ends_within(margin) => {
                end(&child);
                if timeout(END_WAIT_MAX, child.wait()).await.is_err() {
                    child.kill().await?;
                }
                return Ok(None);
            }
        }
    }
}
