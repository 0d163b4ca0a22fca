//! A node's process: `insid run`, tied to this process by a pipe.
//!
//! The pipe is the node's standard input, and only this process holds the writing end. When the pipe is closed, or this
//! process is killed, the node shuts down. So no node outlives its supervisor and keeps its ports.

use std::{
    io::{BufRead, BufReader, ErrorKind, IsTerminal, Read, Write, stderr},
    os::unix::process::CommandExt,
    path::Path,
    process::{Child, ChildStdin, Command, ExitStatus, Stdio},
};

use anyhow::Context;
use consensus::env::Env;
use tokio::sync::oneshot;

use crate::config::{ENVIRONMENT_PREFIX, Environment};

/// Settings that the nodes do not inherit from the environment, because they differ between nodes or do not apply to a
/// development cluster.
const PER_NODE_SETTINGS: [&str; 20] = [
    "data_dir",
    "public_address",
    "private_address",
    "resp_address",
    "resp_advertise",
    "sentinel_address",
    "sentinel_advertise",
    "public_url",
    "peer_address",
    "peer_advertise",
    "join",
    "public_tls_certificate",
    "public_tls_key",
    "private_tls_certificate",
    "private_tls_key",
    "peer_tls_certificate",
    "peer_tls_key",
    "peer_tls_ca",
    "instance_secret_file",
    "log_format",
];

/// The child process of one node.
pub(super) struct Process {
    child: Child,
    stdin: Option<ChildStdin>,
    /// Completes when the node's whole log has been forwarded.
    log_ended: oneshot::Receiver<()>,
}

impl Process {
    /// Starts a node from a configuration file. Its log lines go to standard error, prefixed with `name`.
    pub(super) fn start(
        name: &str,
        config: &Path,
        (log_level, settings): (Option<&str>, &[(&str, String)]),
        environment: &Environment,
        env: &dyn Env,
    ) -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("cannot find this program's own file")?;
        let mut command = Command::new(program);
        command.args(["run", "--stop-with-stdin", "--config"]).arg(config);
        command.args(log_level.iter().flat_map(|level| ["--log-level", level]));
        for setting in PER_NODE_SETTINGS {
            command.env_remove(format!("{ENVIRONMENT_PREFIX}{}", setting.to_uppercase()));
        }
        command
            .envs(settings.iter().map(|(name, value)| (format!("{ENVIRONMENT_PREFIX}{}", name.to_uppercase()), value)));
        let log_format = format!("{ENVIRONMENT_PREFIX}LOG_FORMAT");
        let chosen = environment.get(&log_format).unwrap_or("auto");
        // The node's standard error is a pipe, so the node cannot detect a terminal itself.
        command.env(log_format, if chosen == "auto" && stderr().is_terminal() { "text" } else { chosen });
        // In its own process group the node does not receive Ctrl-C. The supervisor does, and stops the nodes one at a
        // time.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().with_context(|| format!("cannot start the process of {name}"))?;
        let (stdin, log) = (child.stdin.take(), child.stderr.take());
        let (ended, log_ended) = oneshot::channel();
        let prefix = format!("{name} | ");
        let forward = move || {
            if let Some(log) = log {
                forward(log, &prefix);
            }
            drop(ended);
        };
        drop(env.spawn("insid-node-log", Box::new(forward)).context("cannot start a thread for a node's log")?);
        Ok(Self { child, stdin, log_ended })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The exit status, or `None` while the process runs.
    pub(super) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Closes the node's standard input, which makes it shut down cleanly.
    pub(super) fn ask_to_stop(&mut self) {
        self.stdin = None;
    }

    /// Kills the process and waits for it.
    pub(super) fn kill(&mut self) {
        // These calls fail only if the process has already exited.
        drop(self.child.kill());
        drop(self.child.wait());
    }

    /// Waits until the whole log of the exited process has been forwarded.
    pub(super) async fn await_log_end(self) {
        // The thread signals by dropping the sender, so the result is always an error.
        let _ = self.log_ended.await;
    }
}

/// Prints a message of the supervisor between the nodes' log lines.
pub(super) fn say(line: &str) {
    // The cluster keeps running if standard error is closed.
    drop(stderr().write_all(format!("insid dev: {line}\n").as_bytes()));
}

/// Copies a node's log to standard error, and prefixes each line.
fn forward(log: impl Read, prefix: &str) {
    let mut log = BufReader::new(log);
    loop {
        let mut line = prefix.as_bytes().to_vec();
        match log.read_until(b'\n', &mut line) {
            Ok(0) | Err(_) => return,
            // Write each line in one call, so that the lines of two nodes do not mix.
            Ok(_) => match stderr().write_all(&line) {
                // Returning closes the node's pipe too, and the node then counts its dropped log events.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return,
                Ok(()) | Err(_) => {}
            },
        }
    }
}
