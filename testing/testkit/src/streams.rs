//! Clients that write, watch, publish and subscribe while a cluster suffers faults. The simulator and the black box run
//! the same clients, each over its own [`Cluster`], and the oracle checks their [`Transcript`].
//!
//! 1. Two new tenants use the same keys and the same channel.
//! 2. Watchers move from node to node, and resume from their last id (`streams/watching.rs`).
//! 3. Publishers send messages alone and in transactions of both databases (`streams/pubsub.rs`).
//! 4. Aliases watch and subscribe, and are deleted meanwhile.
//! 5. After the last fault, each watcher must see a key expire, and each subscriber must receive a new message. Then
//!    the tenants are deleted.
//!
//! [`Liveness`] checks further clients during one lasting fault. [`jobs`] and [`leaderboard`] are separate workloads for
//! the same [`Cluster`].

pub mod jobs;
pub mod leaderboard;
mod liveness;
mod pubsub;
mod session;
mod watching;
mod wire;

use std::{
    cell::{Cell, RefCell},
    pin::pin,
};

use api::path;
use futures_util::future::{join_all, join3, join5, select};
use insidb_oracle::{
    Store,
    streams::{Scope, Transcript, Verb},
};
use serde_json::{Value, json};

pub use self::liveness::Liveness;
use crate::Random;

const MS_NS: u64 = 1_000_000;
/// How long the clients may take to finish after the last fault.
const CLOSING_NS: u64 = 60_000 * MS_NS;
const SCOPES: [Scope; 4] = [(0, Store::Values), (0, Store::Cache), (1, Store::Values), (1, Store::Cache)];
/// The scopes of the watchers. The first tenant has two in each store, which check each other's mirrors.
const WATCHED: [Scope; 6] = [SCOPES[0], SCOPES[0], SCOPES[1], SCOPES[1], SCOPES[2], SCOPES[3]];
/// The tenants of the subscribers.
const SUBSCRIBED: [usize; 3] = [0, 0, 1];
/// The prefix that aliases may read.
const PREFIX: &str = "a/";
/// The prefix of the keys that expire after the last fault.
const LAST_KEYS: &str = "a/last";

/// A listener of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// HTTP, for tenants.
    Public,
    /// HTTP, for operators.
    Private,
    /// The Redis protocol.
    Redis,
}

/// The clients' access to the nodes and to time.
pub trait Cluster {
    /// A connection. Dropping it closes it.
    type Socket;

    /// The number of nodes.
    fn nodes(&self) -> usize;
    /// The time.
    fn now_ns(&self) -> u64;
    /// Whether the last fault has ended.
    fn is_calm(&self) -> bool;
    /// Whether the clients must not change aliases now. Such a change takes the lease from a node that gets no log.
    fn spares_leases(&self) -> bool {
        false
    }
    /// Waits.
    fn sleep(&self, time_ms: u64) -> impl Future<Output = ()>;
    /// Opens a connection.
    fn connect(&self, node: usize, listener: Listener) -> impl Future<Output = Option<Self::Socket>>;
    /// Sends a few bytes. A failure shows in [`Cluster::receive`].
    fn send(&self, socket: &mut Self::Socket, bytes: Vec<u8>) -> impl Future<Output = ()>;
    /// Returns the next bytes, or `None` once the connection has ended or the time is `until_ns`.
    fn receive(&self, socket: &mut Self::Socket, until_ns: u64) -> impl Future<Output = Option<Vec<u8>>>;
}

/// The state that all clients share.
struct Clients<'a, C> {
    cluster: &'a C,
    random: RefCell<Random>,
    /// The API keys of the tenants.
    tenants: Vec<String>,
    transcript: RefCell<Transcript>,
    /// When the last fault had ended.
    calm_ns: Cell<Option<u64>>,
    /// Whether each of [`WATCHED`] has seen one of the last keys expire.
    have_expired: [Cell<bool>; WATCHED.len()],
    /// Whether each of [`SUBSCRIBED`] has received a message that was sent after the last fault.
    have_received: [Cell<bool>; SUBSCRIBED.len()],
}

/// The API key of a watcher or a subscriber.
#[derive(Clone, Copy)]
struct Caller<'a> {
    key: &'a str,
    /// Its index in the transcript, if it is an alias.
    alias: Option<usize>,
}

/// Runs the clients until they have finished after the last fault. Polling it is harmless at any time, so it also works
/// without wakers.
pub async fn run(cluster: &impl Cluster, root_key: &str, random: Random) -> Transcript {
    let clients = Clients::with_tenants(cluster, root_key, 2, random).await;
    select(Box::pin(clients.work()), pin!(clients.close())).await;
    clients.finish(root_key).await
}

impl<'a, C: Cluster> Clients<'a, C> {
    fn new(cluster: &'a C, random: Random) -> Self {
        Self {
            cluster,
            random: RefCell::new(random),
            tenants: Vec::new(),
            transcript: RefCell::default(),
            calm_ns: Cell::new(None),
            have_expired: Default::default(),
            have_received: Default::default(),
        }
    }

    async fn with_tenants(cluster: &'a C, root_key: &str, count: usize, random: Random) -> Self {
        let mut clients = Self::new(cluster, random);
        for _ in 0..count {
            let created = clients.insist(root_key, path::ADMIN_CREATE, json!({"key_name": "streams"})).await;
            clients.tenants.push(created["key"].as_str().unwrap_or_default().to_owned());
        }
        clients
    }

    /// Deletes the tenants.
    async fn finish(self, root_key: &str) -> Transcript {
        for key in &self.tenants {
            self.insist(root_key, path::ADMIN_DELETE, json!({"key": key})).await;
        }
        self.transcript.into_inner()
    }

    /// Never returns.
    async fn work(&self) {
        join5(
            join_all((0..2).map(|_| self.keep_writing())),
            join_all((0..WATCHED.len()).map(|slot| self.keep_watching(slot))),
            join_all((0..2).map(|tenant| self.keep_publishing(tenant))),
            join_all((0..SUBSCRIBED.len()).map(|slot| self.keep_subscribing(slot))),
            self.keep_revoking(),
        )
        .await;
    }

    async fn keep_revoking(&self) {
        loop {
            let (owner, store) = (&self.tenants[0], self.pick(&[Store::Values, Store::Cache]));
            self.spare_leases().await;
            // An attempt with an unknown outcome may leave an alias behind, and their number is limited.
            let granted = self.post(owner, path::ALIAS_GRANT, &json!({"read": [PREFIX]})).await;
            let granted = granted.as_ref().map(wire::json).unwrap_or_default();
            if let Some(key) = granted["alias"].as_str() {
                let alias = push(&mut self.transcript.borrow_mut().revoked_ns, None);
                let caller = Caller { key, alias: Some(alias) };
                let revoke = async {
                    self.pause(100, 800).await;
                    self.spare_leases().await;
                    self.insist(owner, path::ALIAS_DELETE, json!({"alias": key})).await;
                    self.transcript.borrow_mut().revoked_ns[alias] = Some(self.cluster.now_ns());
                };
                let filter = self.pick(&[(PREFIX, false), ("a/0", true)]);
                join3(self.watch(caller, (0, store), filter, |_| ()), self.subscribe(caller, 0, |_| ()), revoke).await;
            }
            self.pause(100, 500).await;
        }
    }

    async fn spare_leases(&self) {
        while self.cluster.spares_leases() {
            self.cluster.sleep(10).await;
        }
    }

    /// Waits for the end of the faults, and then until all watchers and subscribers are served.
    async fn close(&self) {
        while !self.cluster.is_calm() {
            self.cluster.sleep(10).await;
        }
        let mut next_write_ns = 0;
        while !self.have_expired.iter().chain(&self.have_received).all(Cell::get) {
            if self.is_late() {
                let watcher = self.have_expired.iter().position(|has| !has.get());
                return self.violation(match watcher {
                    Some(slot) => format!("no expiry was announced in {:?} after the last fault", WATCHED[slot]),
                    None => "a subscriber has received no message after the last fault".to_owned(),
                });
            }
            if self.cluster.now_ns() >= next_write_ns {
                next_write_ns = self.after(500);
                // Each key is new, because a write would remove an expired key itself.
                let key = format!("{LAST_KEYS}{next_write_ns}");
                let keys = [&*key];
                join_all(SCOPES.map(|scope| self.write(scope, &keys, Verb::SetExpiring, 1))).await;
            }
            self.cluster.sleep(10).await;
        }
    }

    /// Whether the time after the last fault is used up. The first call after that fault starts it.
    fn is_late(&self) -> bool {
        let now_ns = self.cluster.now_ns();
        self.calm_ns.set(self.calm_ns.get().or(self.cluster.is_calm().then_some(now_ns)));
        self.calm_ns.get().is_some_and(|calm_ns| now_ns > calm_ns + CLOSING_NS)
    }

    /// Repeats a request until it is answered with 200, or with 404 because an earlier attempt has deleted its object.
    async fn insist(&self, key: &str, path: &str, body: Value) -> Value {
        loop {
            match self.post(key, path, &body).await {
                Some(response) if [200, 404].contains(&response.status) => return wire::json(&response),
                last if self.is_late() => {
                    self.violation(format!("{path} is answered {:?} after the last fault", last.map(|it| it.status)));
                    return Value::Null;
                }
                _ => self.cluster.sleep(100).await,
            }
        }
    }

    fn violation(&self, violation: String) {
        self.transcript.borrow_mut().violations.push(violation);
    }

    fn tenant(&self, tenant: usize) -> Caller<'_> {
        Caller { key: &self.tenants[tenant], alias: None }
    }

    fn after(&self, time_ms: u64) -> u64 {
        self.cluster.now_ns() + time_ms * MS_NS
    }

    fn between(&self, low: u64, high: u64) -> u64 {
        self.random.borrow_mut().between(low, high)
    }

    fn pick<T: Copy>(&self, from: &[T]) -> T {
        *self.random.borrow_mut().pick(from)
    }

    /// Picks a node, and avoids `except` if there is another.
    fn node(&self, except: Option<usize>) -> usize {
        let nodes = self.cluster.nodes();
        self.pick(&(0..nodes).filter(|node| nodes == 1 || Some(*node) != except).collect::<Vec<_>>())
    }

    async fn pause(&self, low_ms: u64, high_ms: u64) {
        self.cluster.sleep(self.between(low_ms, high_ms)).await;
    }
}

/// Appends an item, and returns its index.
fn push<T>(list: &mut Vec<T>, item: T) -> usize {
    list.push(item);
    list.len() - 1
}
