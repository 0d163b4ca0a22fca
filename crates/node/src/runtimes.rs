//! The Tokio runtimes of a node.

use anyhow::Context;
use tokio::{runtime::Handle, task::JoinSet};

/// The runtimes for a node's tasks. None of them serves clients, and each Raft group has its own so that neither delays
/// the other.
#[derive(Clone, Debug)]
pub struct Runtimes {
    /// The `values` group.
    pub values: Handle,
    /// The cache group.
    pub cache: Handle,
    /// All other tasks, including the peer listener.
    pub rest: Handle,
}

/// Runs `task` on another runtime, and aborts it if the caller stops waiting. Tasks that it spawns stay on that
/// runtime.
pub(crate) async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    task: impl Future<Output = anyhow::Result<T>> + Send + 'static,
) -> anyhow::Result<T> {
    let mut tasks = JoinSet::new();
    tasks.spawn_on(task, runtime);
    tasks.join_next().await.expect("one was spawned").context("it was cut off")?
}
