//! The commands that `insic lock` and `insic watch` run, with all processes that they start.
//!
//! A command stays in the process group of `insic`, so the terminal and its signals reach it as they reach any other. Its descendants
//! are found by their parents. That includes those in process groups of their own, which `timeout` and shells make.

use std::{collections::BTreeSet, io, os::unix::process::ExitStatusExt, process::ExitStatus, time::Duration};

use platform::process::{KILL, send};
use tokio::signal::unix::SignalKind;
use tokio::time::{sleep, timeout};

/// How often processes are listed while they end.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A command and its descendants.
pub(crate) struct Tree {
    /// The processes of the last listing. They stay members when their parents exit.
    members: BTreeSet<u32>,
    /// If all later children of this process are members: the earlier ones, which it has from a shell's `exec`.
    earlier_children: Option<BTreeSet<u32>>,
}

impl Tree {
    /// A running command. It lacks the processes whose parents have already exited.
    pub(crate) fn of(command: Option<u32>) -> Self {
        Self { members: command.into_iter().collect(), earlier_children: None }
    }

    /// All processes that this one starts from now on, even if their parents exit.
    pub(crate) fn adopt() -> io::Result<Self> {
        platform::adopt_orphans()?;
        let children = platform::processes()?.into_iter().filter(|(_, parent)| *parent == std::process::id());
        Ok(Self { members: BTreeSet::new(), earlier_children: Some(children.map(|(id, _)| id).collect()) })
    }

    /// The processes that run now.
    pub(crate) fn list(&mut self) -> io::Result<&BTreeSet<u32>> {
        // A listing misses a process that starts while its parent exits. The next one has it.
        self.update()?;
        self.update()?;
        Ok(&self.members)
    }

    fn update(&mut self) -> io::Result<()> {
        let (all, own_id) = (platform::processes()?, std::process::id());
        let is_root = |(id, parent): &&(u32, u32)| {
            let is_later = |earlier: &BTreeSet<u32>| *parent == own_id && !earlier.contains(id);
            self.members.contains(id) || self.earlier_children.as_ref().is_some_and(is_later)
        };
        let mut found = Vec::from_iter(all.iter().filter(is_root).map(|(id, _)| *id));
        self.members.clear();
        while let Some(member) = found.pop() {
            if self.members.insert(member) {
                found.extend(all.iter().filter(|(_, parent)| *parent == member).map(|(id, _)| id));
            }
        }
        Ok(())
    }

    /// Sends a signal to all processes. Returns whether there were any.
    pub(crate) fn signal(&mut self, signal: SignalKind) -> io::Result<bool> {
        // A process may have exited meanwhile, or belong to another user. It is waited for all the same.
        self.list()?.iter().for_each(|id| drop(send(*id, signal)));
        Ok(!self.members.is_empty())
    }

    /// Waits until all processes have exited.
    pub(crate) async fn wait(&mut self) -> io::Result<()> {
        while !self.list()?.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Sends SIGTERM, and SIGKILL after `grace`. Returns when all processes have exited.
    pub(crate) async fn end(&mut self, grace: Duration) -> io::Result<()> {
        self.signal(SignalKind::terminate())?;
        timeout(grace, self.wait()).await.unwrap_or(Ok(()))?;
        self.kill().await
    }

    /// Sends SIGKILL until all processes have exited.
    pub(crate) async fn kill(&mut self) -> io::Result<()> {
        while self.signal(KILL)? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// The exit code as a shell reports it: 128 plus the signal's number for a killed process.
pub(crate) fn exit_code(status: ExitStatus) -> i32 {
    status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(1)
}
