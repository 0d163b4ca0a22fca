//! Runs the [watchers and subscribers](insidb_testkit::streams), the job queue and the leaderboard over TCP.

use std::time::Duration;

use insidb_testkit::{
    Random,
    streams::{self, Cluster, Listener, jobs, leaderboard},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

use crate::{clients::World, record::Event};

const CONNECT_WAIT_MAX: Duration = Duration::from_secs(2);

/// Runs the clients until they have finished after the last fault, and records their results.
pub(crate) async fn run(world: &World, root_key: &str) -> anyhow::Result<()> {
    let random = Random::new(world.seed);
    let (transcript, ledger, ranks) = tokio::join!(
        Box::pin(streams::run(world, root_key, random.fork("streams"))),
        Box::pin(jobs::run(world, root_key, random.fork("jobs"))),
        Box::pin(leaderboard::run(world, root_key, random.fork("leaderboard"))),
    );
    world.recorder.event(&Event::Jobs { ledger })?;
    world.recorder.event(&Event::Ranks { checked: ranks })?;
    world.recorder.event(&Event::Streams { transcript })
}

impl Cluster for World {
    type Socket = TcpStream;

    fn nodes(&self) -> usize {
        self.nodes.len()
    }

    fn now_ns(&self) -> u64 {
        self.recorder.now_ns()
    }

    fn is_calm(&self) -> bool {
        self.is_over()
    }

    async fn sleep(&self, time_ms: u64) {
        sleep(Duration::from_millis(time_ms)).await;
    }

    async fn connect(&self, node: usize, listener: Listener) -> Option<TcpStream> {
        let address = match listener {
            Listener::Public => self.nodes[node].public,
            Listener::Private => self.nodes[node].private,
            Listener::Redis => self.nodes[node].resp,
        };
        timeout(CONNECT_WAIT_MAX, TcpStream::connect(address)).await.ok()?.ok()
    }

    async fn send(&self, socket: &mut TcpStream, bytes: Vec<u8>) {
        drop(socket.write_all(&bytes).await);
    }

    async fn receive(&self, socket: &mut TcpStream, until_ns: u64) -> Option<Vec<u8>> {
        let (left, mut bytes) =
            (Duration::from_nanos(until_ns.saturating_sub(self.now_ns())), Vec::with_capacity(4_096));
        (timeout(left, socket.read_buf(&mut bytes)).await.ok()?.ok()? > 0).then_some(bytes)
    }
}
