//! Where a node's tasks run.

use anyhow::Context;
use tokio::{runtime::Handle, task::JoinSet};

/// Where a node's tasks run. None of these runtimes serves clients, and neither group waits for the other.
#[derive(Clone, Debug)]
pub struct Runtimes {
    /// The `values` group.
    pub values: Handle,
    /// The cache group.
    pub cache: Handle,
    /// What the nodes have to do with each other besides.
    pub rest: Handle,
}

/// Runs `task` on another runtime, for as long as somebody waits for it. What it spawns stays there.
pub(crate) async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    task: impl Future<Output = anyhow::Result<T>> + Send + 'static,
) -> anyhow::Result<T> {
    let mut tasks = JoinSet::new();
    tasks.spawn_on(task, runtime);
    tasks.join_next().await.expect("one was spawned").context("it was cut off")?
}
