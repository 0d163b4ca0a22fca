//! A tenant that keeps its Cache evicting, and writes keys that expire to both stores.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use insidb_testkit::Random;
use serde_json::json;

use crate::harness::{Client, books::until_served, cluster::Cluster, wait_for};

/// The tenant's quota in the Cache.
const QUOTA_BYTES: u64 = 8_000;
/// The pause of a client whose node is away.
const PAUSE: Duration = Duration::from_millis(20);

/// One client for each node.
pub(super) struct EvictingLoad {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

struct Shared {
    key: String,
    stop: AtomicBool,
    /// The number in the newest key. Every write has a key of its own.
    keys: AtomicU64,
    /// The acknowledged bytes in the Cache that do not expire. Only eviction removes them.
    lasting_bytes: AtomicU64,
}

impl EvictingLoad {
    pub(super) fn start(cluster: &Cluster) -> Self {
        let (key, id) = cluster.create_key(0, "evicting");
        let limits = json!({"key_uuid": id, "limits": {"bytes_in_memory": QUOTA_BYTES, "cache_when_full": "evict"}});
        let set = until_served(|| cluster.admin(0, "POST", "/admin/limits/set", &limits.to_string()));
        assert_eq!(set.status, 200, "{}", set.text());
        let shared = Arc::new(Shared { key, stop: false.into(), keys: 0.into(), lasting_bytes: 0.into() });
        let clients = cluster.nodes.iter().zip(1..).map(|(node, seed)| {
            let (shared, address) = (shared.clone(), node.public);
            thread::spawn(move || shared.run(address, &mut Random::new(seed)))
        });
        Self { clients: clients.collect(), shared }
    }

    /// Returns once the Cache has evicted keys, and a key has expired in the Value Store, both since this call.
    pub(super) fn await_eviction_and_expiry(&self, cluster: &Cluster) {
        let lasting_bytes = || self.shared.lasting_bytes.load(Ordering::SeqCst);
        let target = lasting_bytes() + 2 * QUOTA_BYTES;
        let mut client = cluster.client(0, &self.shared.key);
        let written = until_served(|| client.post("/vs", json!({"key": "marker", "value": "v", "ttl_ms": 300})));
        assert_eq!(written.status, 200, "{}", written.text());
        wait_for("a key to expire", || (client.get("/vs?key=marker").status == 404).then_some(()));
        wait_for("twice the quota to be written", || {
            assert!(!self.clients.iter().any(JoinHandle::is_finished), "a client has failed");
            (lasting_bytes() >= target).then_some(())
        });
        assert!(self.usage(cluster, "bytes_in_memory") <= QUOTA_BYTES);
    }

    /// Ends the clients, and waits until their keys in the Value Store have expired and were removed.
    pub(super) fn end(mut self, cluster: &Cluster) {
        self.shared.stop.store(true, Ordering::SeqCst);
        self.clients.drain(..).for_each(|client| client.join().expect("a client has failed"));
        wait_for("expired keys to be removed", || (self.usage(cluster, "bytes_on_disk") == 0).then_some(()));
    }

    fn usage(&self, cluster: &Cluster, field: &str) -> u64 {
        let limits = until_served(|| cluster.client(0, &self.shared.key).get("/limits"));
        limits.json()["usage"][field].as_u64().unwrap()
    }
}

impl Shared {
    fn run(&self, address: SocketAddr, random: &mut Random) {
        let mut client = None;
        while !self.stop.load(Ordering::SeqCst) {
            client = client.or_else(|| Some(Client::try_connect(address).ok()?.key(&self.key)));
            if client.as_mut().and_then(|client| self.request(client, random)).is_none() {
                client = None;
                thread::park_timeout(PAUSE);
            }
        }
    }

    /// Sends one request. Returns none if the node does not serve.
    fn request(&self, client: &mut Client, random: &mut Random) -> Option<()> {
        let number = self.keys.fetch_add(1, Ordering::SeqCst);
        let (bytes, ttl_ms) = (random.between(50, 600), random.between(1, 400));
        let (key, value) = (format!("k{number}"), "v".repeat(usize::try_from(bytes).unwrap()));
        let expiring = json!({"key": key, "value": value, "ttl_ms": ttl_ms}).to_string();
        let (method, path, body, lasting_bytes) = match random.below(5) {
            // Reads change which keys are evicted.
            0 => ("GET", format!("/cache?key=k{}", number.saturating_sub(random.below(40))), String::new(), 0),
            1 => ("POST", "/vs".to_owned(), expiring, 0),
            2 => ("POST", "/cache".to_owned(), expiring, 0),
            _ => ("POST", "/cache".to_owned(), json!({"key": key, "value": value}).to_string(), bytes),
        };
        let answer = client.try_request(method, &path, &body).ok().filter(|answer| answer.status != 503)?;
        assert!(answer.status == 200 || (method, answer.status) == ("GET", 404), "{method} {path}: {}", answer.text());
        self.lasting_bytes.fetch_add(lasting_bytes, Ordering::SeqCst);
        Some(())
    }
}
