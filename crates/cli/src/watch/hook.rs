//! Runs the command of `insic watch` for one change. No shell sees the key or the value.

use std::ffi::OsStr;
use std::fmt::Display;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use insidb_client::Change;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command as Process};
use tokio::signal::unix::SignalKind;

use crate::child::{self, Tree};
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::signals::{Signals, exit_by};

/// The longest key that is passed on. Linux allows 128 KiB in one variable.
const KEY_BYTES_MAX: usize = 100_000;

/// The command and its arguments.
pub(super) struct Hook<'a> {
    program: &'a str,
    arguments: &'a [String],
}

impl<'a> Hook<'a> {
    /// Fails if the program does not exist, because the first change may be hours away.
    pub(super) fn new(program: &'a str, arguments: &'a [String]) -> Result<Self, Failure> {
        let exists = match std::env::var_os("PATH") {
            _ if program.contains('/') => Path::new(program).is_file(),
            Some(path) => std::env::split_paths(&path).any(|directory| directory.join(program).is_file()),
            // The system has a default search path.
            None => true,
        };
        if !exists {
            let hint = "check the command. It runs without a shell, so pass a script as: -- sh -c 'SCRIPT'";
            return Err(Failure::usage(format!("cannot run {program}: there is no such program"), hint));
        }
        Ok(Self { program, arguments })
    }

    /// Runs the command to its end. `resume` is the option with which a new watch begins at this change.
    pub(super) async fn run(
        &self,
        (event, change): (&str, &Change),
        resume: &str,
        signals: &mut Signals,
        out: &mut Output,
    ) -> Result<(), Failure> {
        let (program, revision) = (self.program, change.revision);
        if change.key.contains(&0) || change.key.len() > KEY_BYTES_MAX {
            let why = format!("its key has a NUL byte or more than {KEY_BYTES_MAX} bytes");
            return Ok(out.warn(&format!("the command was not run for revision {revision}: {why}"))?);
        }
        let failed = |cause: &dyn Display, exit| {
            Failure::new(
                format!("{cause}, at revision {revision}"),
                format!("mend the command, and go on with {resume}"),
                exit,
            )
        };
        let broken = |error: io::Error| failed(&format_args!("cannot run {program}: {error}"), Exit::Usage);
        let child = self.spawn(event, change).map_err(broken)?;
        let status = finish(child, change.value.as_deref().unwrap_or_default(), signals).await.map_err(broken)?;
        if !status.success() {
            let code = child::exit_code(status);
            return Err(failed(&format_args!("{program} failed with exit code {code}"), Exit::Negative));
        }
        Ok(())
    }

    fn spawn(&self, event: &str, change: &Change) -> io::Result<Child> {
        Process::new(self.program)
            .args(self.arguments)
            .env("INSIDB_WATCH_EVENT", event)
            .env("INSIDB_WATCH_KEY", OsStr::from_bytes(&change.key))
            .env("INSIDB_WATCH_REVISION", change.revision.to_string())
            .env("INSIDB_WATCH_TTL_MS", change.ttl.map(|ttl| ttl.as_millis().to_string()).unwrap_or_default())
            .env("INSIDB_WATCH_REASON", change.reason.as_deref().unwrap_or_default())
            .stdin(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
    }
}

/// Feeds `value` to the command, and waits for its exit. After a signal, `insic` exits when the command's processes have.
async fn finish(mut child: Child, value: &[u8], signals: &mut Signals) -> io::Result<ExitStatus> {
    let mut stdin = child.stdin.take().expect("it is piped");
    let mut feed = std::pin::pin!(async move {
        // A command need not read its input.
        let _ = stdin.write_all(value).await;
        drop(stdin);
        std::future::pending::<()>().await;
    });
    let (mut received, mut tree) = (None, Tree::of(child.id()));
    loop {
        tokio::select! {
            biased;
            signal = signals.next() => {
                received = Some(signal);
                // The terminal sends SIGINT to the command too.
                if signal == SignalKind::terminate() {
                    tree.signal(signal)?;
                }
            }
            status = child.wait() => {
                let Some(signal) = received else { return status };
                if signal == SignalKind::terminate() {
                    tree.wait().await?;
                }
                exit_by(signal)
            }
            () = &mut feed => {}
        }
    }
}
