//! The two groups of a node: one on disk, one in memory.
//!
//! openraft is generic and large. The functions below that return a [`BoxFuture`] have no type parameters, so openraft
//! is compiled for both groups here, and not again in each crate that starts one.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use state::apply::StateMachine;
use storage::{disk::DiskEngine, memory::MemoryEngine};

use super::{Group, options::Options, start::PeerClients};
use crate::{
    env::Env,
    log::{disk::DiskLog, memory::MemoryLog},
    transport::wire::Wire,
};

impl Group<DiskEngine> {
    /// [`Group::start`] for a log and a state on disk.
    ///
    /// # Errors
    /// Those of [`Group::start`].
    pub async fn start_on_disk<W: Wire>(
        options: Options,
        log: DiskLog,
        wire: W,
        machine: StateMachine<DiskEngine>,
        env: Arc<dyn Env>,
    ) -> Result<Self, String> {
        let clients = PeerClients::over(&options, wire);
        start_on_disk(options, log, clients, machine, env).await
    }

    /// Lets the store and the log write what directory format 14 lacks.
    pub fn leave_format_14(&self) {
        self.engine().keep_format_14(false);
        self.log().allow_overlap();
    }
}

impl Group<MemoryEngine> {
    /// [`Group::start`] for a log and a state in memory.
    ///
    /// # Errors
    /// Those of [`Group::start`].
    pub async fn start_in_memory<W: Wire>(
        options: Options,
        log: MemoryLog,
        wire: W,
        machine: StateMachine<MemoryEngine>,
        env: Arc<dyn Env>,
    ) -> Result<Self, String> {
        let clients = PeerClients::over(&options, wire);
        start_in_memory(options, log, clients, machine, env).await
    }
}

fn start_on_disk(
    options: Options,
    log: DiskLog,
    clients: PeerClients,
    machine: StateMachine<DiskEngine>,
    env: Arc<dyn Env>,
) -> BoxFuture<'static, Result<Group<DiskEngine>, String>> {
    Box::pin(Group::start_with(options, log, clients, machine, env))
}

fn start_in_memory(
    options: Options,
    log: MemoryLog,
    clients: PeerClients,
    machine: StateMachine<MemoryEngine>,
    env: Arc<dyn Env>,
) -> BoxFuture<'static, Result<Group<MemoryEngine>, String>> {
    Box::pin(Group::start_with(options, log, clients, machine, env))
}
