//! Helpers for the tests with several members.

#![allow(clippy::unwrap_used, dead_code, unreachable_pub, missing_docs)]

use std::{collections::BTreeMap, future::Future, sync::Arc, time::Duration};

use consensus::{
    Group, Options,
    env::{Env, System},
    log::memory::MemoryLog,
    loopback::Hub,
    transport::wire::{GroupId, Wire},
    types::{MemberId, Peer},
};
use state::{
    applied::Applied,
    apply::StateMachine,
    command::{Command, Condition, Mode, Write, Writes},
    hash::StateHash,
    ids::{ScopeId, Store},
    kv::{Key, Value},
};
use storage::{Engine, memory::MemoryEngine};
use tokio::time::Instant;

/// How long a condition may take to come true.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The interval at which a condition is polled.
const PAUSE: Duration = Duration::from_millis(5);

pub struct Cluster {
    pub hub: Hub,
    pub groups: BTreeMap<u64, Group<MemoryEngine>>,
}

pub fn options(id: u64) -> Options {
    Options {
        group: GroupId::Cache { generation: 1 },
        election_timeout: Duration::from_millis(175),
        ..Options::for_tests(id)
    }
}

pub async fn start(hub: &Hub, options: Options) -> Group<MemoryEngine> {
    start_over(hub, hub.clone(), options).await
}

/// A member that reaches the others over `wire`.
pub async fn start_over(hub: &Hub, wire: impl Wire, options: Options) -> Group<MemoryEngine> {
    start_in(Arc::new(System::new()), hub, wire, options).await
}

/// Like [`start_over`], with a custom environment.
pub async fn start_in(env: Arc<dyn Env>, hub: &Hub, wire: impl Wire, options: Options) -> Group<MemoryEngine> {
    let machine = StateMachine::open(Arc::new(MemoryEngine::new()), Store::Cache).unwrap();
    let group = Group::start_in_memory(options, MemoryLog::default(), wire, machine, env).await.unwrap();
    hub.join(&group);
    group
}

impl Cluster {
    /// Members 1 to `count`, founded together, with a leader.
    pub async fn start(count: u64) -> Self {
        Self::start_with(count, options).await
    }

    /// Like [`Cluster::start`], with options for each member.
    pub async fn start_with(count: u64, options: impl Fn(u64) -> Options) -> Self {
        Self::start_over(count, Hub::clone, options).await
    }

    /// Like [`Cluster::start_with`], over a custom wire.
    pub async fn start_over<W: Wire>(count: u64, wire: impl Fn(&Hub) -> W, options: impl Fn(u64) -> Options) -> Self {
        let hub = Hub::default();
        let mut groups = BTreeMap::new();
        for id in 1..=count {
            groups.insert(id, start_over(&hub, wire(&hub), options(id)).await);
        }
        Self::found(hub, groups).await
    }

    /// Founds a group of running members, and waits for its leader.
    pub async fn found(hub: Hub, groups: BTreeMap<u64, Group<MemoryEngine>>) -> Self {
        let voters: BTreeMap<MemberId, Peer> = groups.keys().map(|id| (MemberId::from(*id), Peer::default())).collect();
        for group in groups.values() {
            group.found(voters.clone()).await.unwrap();
        }
        let cluster = Self { hub, groups };
        cluster.leader().await;
        cluster
    }

    pub fn member(&self, id: u64) -> &Group<MemoryEngine> {
        &self.groups[&id]
    }

    /// Waits until every member serves, and returns the id of the first member that considers itself the leader.
    pub async fn leader(&self) -> u64 {
        for group in self.groups.values() {
            group.await_serving(WAIT_MAX).await.unwrap();
        }
        eventually("a leader", || async { self.groups.values().any(|group| group.status().is_leader) }).await;
        *self.groups.iter().find(|(_, group)| group.status().is_leader).unwrap().0
    }

    /// Stops a member and discards its state.
    pub async fn stop(&mut self, id: u64) {
        self.hub.leave(MemberId::from(id));
        self.groups.remove(&id).unwrap().shutdown().await;
    }

    /// Starts an empty member, and adds it as a learner.
    pub async fn add(&mut self, id: u64) -> u64 {
        let leader = self.leader().await;
        let group = start(&self.hub, options(id)).await;
        self.groups.insert(id, group);
        self.member(leader).add_learner(MemberId::from(id), Peer::default()).await.unwrap();
        id
    }

    /// Writes 10 MB and purges every log. Only a newcomer then needs a snapshot, and any leader sends it the same one.
    pub async fn fill_and_purge(&self) {
        let (leader, large) = (self.leader().await, "x".repeat(100_000));
        for n in 0..100 {
            self.member(leader).submit(set(&format!("k{n}"), &large), soon()).await.unwrap();
        }
        self.await_equal_states().await;
        for group in self.groups.values() {
            group.checkpoint().await.unwrap();
        }
    }

    /// Waits until every member has applied the leader's whole log and reports that in its status. Then asserts that
    /// their states are equal.
    pub async fn await_equal_states(&self) {
        let mut states = Vec::new();
        eventually("all members to have applied the same", || {
            // Take the position and the hash from one view. A member's status, including its count of installed
            // snapshots, lags slightly behind its state.
            states = self.groups.values().map(|group| group.local().applied().unwrap()).collect();
            let last = self.groups.values().map(|group| group.status().last_index).max();
            let reached = |applied: &Applied| applied.position.map(|position| position.index) == last;
            let is_said = self.groups.values().all(|group| Some(group.status().applied_index) == last);
            let holds = is_said && states.iter().all(reached);
            async move { holds }
        })
        .await;
        let hashes: Vec<StateHash> = states.iter().map(|applied| applied.state_hash).collect();
        assert!(hashes.windows(2).all(|pair| pair[0] == pair[1]), "{hashes:?}");
    }
}

/// Polls a condition until it holds.
pub async fn eventually<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let until = Instant::now() + WAIT_MAX;
    while !holds().await {
        assert!(Instant::now() < until, "waited too long for {what}");
        tokio::time::sleep(PAUSE).await;
    }
}

pub fn soon() -> Instant {
    within(WAIT_MAX)
}

pub fn within(time: Duration) -> Instant {
    Instant::now() + time
}

fn command(write: Write) -> Command {
    Command::Writes(Writes::of_root([write], Mode::Plain))
}

pub fn set(key: &str, value: &str) -> Command {
    let value = Value::new(value, 10_000_000).unwrap();
    command(Write::put(Key::new(key, 100).unwrap(), value, Condition::Always))
}

pub fn setnx(key: &str, value: &str) -> Command {
    let value = Value::new(value, 10_000_000).unwrap();
    command(Write::put(Key::new(key, 100).unwrap(), value, Condition::Absent))
}

pub fn delete(key: &str) -> Command {
    command(Write::Delete { key: Key::new(key, 100).unwrap(), condition: Condition::Always })
}

pub fn bump(key: &str) -> Command {
    command(Write::bump(Key::new(key, 100).unwrap(), 1))
}

/// A linearizable read through the member.
pub async fn get<E: Engine>(group: &Group<E>, key: &str) -> Option<Vec<u8>> {
    let reader = group.read(soon()).await.unwrap();
    let stored = reader.get(ScopeId::ROOT, &Key::new(key, 100).unwrap()).unwrap();
    stored.map(|stored| stored.value().to_vec())
}
