//! `insic lock`: runs a command that only one client of the cluster may run at a time.
//!
//! A process cannot act on its own SIGKILL, so there are two, and each ends the command if the other dies:
//!
//! 1. The process that the user has started runs this program again, as the *holder*, and passes signals on to it.
//! 2. The holder takes the lock, runs the command, and releases the lock when the command's whole [`Tree`] has exited.

use std::os::unix::process::{CommandExt, ExitStatusExt, parent_id};
use std::process::Command as Process;
use std::time::Duration;
use std::{env, io, mem};

use clap::Args;
use insidb_client::Lock;
use platform::process::{KILL, SUSPENDING, leave_group, reap, send, shares_session};
use text::duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use crate::child::{Tree, exit_code};
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;
use crate::signals::{Signals, exit_by};

/// The longest time between SIGTERM and SIGKILL. A short `--ttl` lowers it.
const GRACE_MAX: Duration = Duration::from_secs(5);
/// How often the holder checks that its parent lives, and that processes are left after the command.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The default of `--wait`.
const FOREVER: Duration = Duration::from_secs(u32::MAX as u64);
/// The holder's name among the processes. `killall -9 insic` must spare it.
const HOLDER_NAME: &str = "lock-holder";
const LOST_HINT: &str = "its key was changed, or the service did not answer for longer than --ttl";

#[derive(Args)]
pub(crate) struct Command {
    /// The lock's name: a key of the Value Store
    name: String,
    /// How long the lock stays taken if this machine fails
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration::parse)]
    ttl: Duration,
    /// How long to wait for the lock, such as 0s or 5m [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    wait: Option<Duration>,
    /// In the holder: the id of its parent.
    #[arg(long, hide = true)]
    parent: Option<u32>,
    /// The command and its arguments, after `--`
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Why the command's processes have all exited.
enum End {
    Exited(i32),
    LockLost,
    ParentDied,
}

pub(crate) async fn run(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let Command { name, ttl, wait, parent, command } = command;
    if ttl < Duration::from_secs(1) {
        return Err(Failure::usage("a lock's time to live must be at least 1 s", "raise --ttl"));
    }
    let unwatched = |error: io::Error| {
        Failure::new(format!("cannot watch over the command: {error}"), "check that /proc is mounted", Exit::Unknown)
    };
    let mut tree = Tree::adopt().map_err(unwatched)?;
    let Some(parent) = parent else { std::process::exit(run_holder(&mut tree).await.map_err(unwatched)?) };
    platform::rename_process(HOLDER_NAME);
    let values = session.settings.client(&mut session.stdin)?.values();
    let mut taken = values.lock(&name, ttl).await?;
    if taken.is_none() && wait != Some(Duration::ZERO) {
        session.out.terminal_remark("somebody else holds the lock: waiting")?;
        taken = tokio::select! {
            taken = values.wait_for_lock(&name, ttl, wait.unwrap_or(FOREVER)) => taken?,
            () = death_of(parent) => exit_by(KILL),
        };
    }
    let Some(lock) = taken else {
        session.out.remark("somebody else holds the lock; the command was not run")?;
        return Ok(Exit::Negative);
    };
    let ended = hold((&lock, GRACE_MAX.min(ttl / 12)), &command, (&mut tree, parent), &mut session.out).await;
    if ended.is_err() {
        tree.kill().await.map_err(unwatched)?;
    }
    // If the release fails, the lock expires after its time to live.
    let released = lock.release().await;
    match ended? {
        End::Exited(code) if released? => std::process::exit(code),
        End::Exited(code) => Err(Failure::new(
            format!("the lock was lost before the command exited with {code}"),
            LOST_HINT,
            Exit::Unknown,
        )),
        End::LockLost => Err(Failure::new("the lock was lost, and the command was ended", LOST_HINT, Exit::Unknown)),
        End::ParentDied => exit_by(KILL),
    }
}

/// Runs the holder, and returns its exit code.
async fn run_holder(tree: &mut Tree) -> io::Result<i32> {
    let mut arguments = Vec::from_iter(env::args_os().skip(1));
    let options_end = arguments.iter().position(|it| it == "--").expect("clap requires it before the command");
    arguments.insert(options_end, format!("--parent={}", std::process::id()).into());
    let mut holder = Process::new(env::current_exe()?);
    holder.arg0(HOLDER_NAME).args(arguments);
    let mut holder = tokio::process::Command::from(holder).spawn()?;
    let mut signals = Signals::catch()?;
    let status = loop {
        tokio::select! {
            status = holder.wait() => break status?,
            signal = signals.next() => drop(holder.id().map(|id| send(id, signal))),
        }
    };
    if status.signal().is_some() {
        // Nobody renews the lock any more.
        tree.kill().await?;
    }
    Ok(exit_code(status))
}

async fn death_of(parent: u32) {
    while parent_id() == parent {
        sleep(POLL_INTERVAL).await;
    }
}

/// Runs the command, and waits for its processes. If renewals fail, they get SIGKILL by `grace` before the lock expires.
async fn hold(
    (lock, grace): (&Lock, Duration),
    command: &[String],
    (tree, parent): (&mut Tree, u32),
    out: &mut Output,
) -> Result<End, Failure> {
    let [program, arguments @ ..] = command else { unreachable!("clap requires one") };
    let (mut terminate, mut exits) = (signal(SignalKind::terminate())?, signal(SignalKind::child())?);
    if parent_id() != parent {
        return Ok(End::ParentDied);
    }
    let id = Process::new(program).args(arguments).spawn().map(|child| child.id());
    let id = id.map_err(|error| Failure::usage(format!("cannot run {program}: {error}"), "check the command"))?;
    // A SIGKILL to the whole job must spare the holder, which then ends the processes that have groups of their own.
    leave_group()?;
    // These signals are caught only now, so that the command inherits those that are ignored, as under
    // `nohup`. The holder goes on renewing the lock of a suspended command.
    let mut interrupt = signal(SignalKind::interrupt())?;
    for kind in [SignalKind::hangup(), SignalKind::quit()].into_iter().chain(SUSPENDING) {
        drop(signal(kind)?);
    }
    let (mut code, mut is_interrupted, mut is_ending, mut has_told) = (None, false, false, false);
    let end = loop {
        while let Some((child, status)) = reap() {
            code = code.or((child == id).then(|| exit_code(status)));
        }
        if let Some(code) = code {
            // A shell's background processes ignore SIGINT.
            if mem::take(&mut is_interrupted) {
                is_ending = tree.signal(SignalKind::terminate())?;
            }
            // A daemon has left the session in order to outlive the command.
            if !tree.list()?.iter().any(|id| is_ending || shares_session(*id)) {
                return Ok(End::Exited(code));
            }
        }
        tokio::select! {
            _ = exits.recv() => {}
            () = sleep(POLL_INTERVAL), if code.is_some() => {
                if !mem::replace(&mut has_told, true) {
                    out.remark("the command has exited; holding the lock until the processes that it has started exit too")?;
                }
            }
            _ = interrupt.recv() => is_interrupted = true,
            _ = terminate.recv() => is_ending = tree.signal(SignalKind::terminate())?,
            () = death_of(parent) => break End::ParentDied,
            () = lock.ends_within(2 * grace) => break End::LockLost,
        }
    };
    tree.end(grace).await?;
    Ok(end)
}
