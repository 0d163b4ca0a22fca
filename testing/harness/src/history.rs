//! Clients on every node that record their requests and answers, and the checks of that history.
//!
//! 1. [`Traffic`] starts two clients for each node. A client uses its own node, and another one while its own refuses
//!    connections. Few keys are in use at a time, so that clients conflict. The keys change regularly, so that each
//!    key's history stays short.
//! 2. A request that surely had no effect is recorded as refused, and the oracle ignores it. A request with an unknown
//!    outcome is recorded without an answer.
//! 3. At the end every key is read through every node, `insidb-oracle` checks the history, and each node's usage is
//!    compared with a recount.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use api::code::Code;
use insidb_oracle::{Answer, History, Operation, Outcome, Request, Store};
use insidb_testkit::{Asker, Random, Reply};
use serde_json::json;

use crate::{Answer as HttpAnswer, Client, books, cluster::Cluster, encode, wait_for};

/// How many clients each node has.
const CLIENTS_PER_NODE: usize = 2;
/// How many keys of each store are in use at a time.
const KEYS: u64 = 4;
/// The number of operations after which clients move to the next set of keys.
const OPERATIONS_PER_KEYS: u64 = 1_600;
/// How long a client waits for an answer. It exceeds every pause in the tests, so that the answers of a resumed node
/// are checked too.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(8);
/// The pause of a client that was refused.
const PAUSE: Duration = Duration::from_millis(20);

/// The path prefix of a store's routes.
pub fn path(store: Store) -> &'static str {
    match store {
        Store::Values => "/vs",
        Store::Cache => "/cache",
    }
}

fn name(key: u64) -> String {
    format!("k/{key}")
}

struct Shared {
    stop: AtomicBool,
    begun: AtomicU64,
    answered: AtomicU64,
    /// Answered writes to the Value Store.
    writes: AtomicU64,
    began_at: Instant,
    nodes: Vec<SocketAddr>,
    /// The number of nodes of the first cluster. Further nodes belong to the target of a move.
    source_nodes: usize,
    key: String,
}

impl Shared {
    /// The Cache of a move's target starts empty, and so counts as a later generation.
    fn generations_before(&self, node: usize) -> u64 {
        if node < self.source_nodes { 0 } else { 1_000 }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.began_at.elapsed().as_nanos()).unwrap()
    }
}

/// The running clients.
pub struct Traffic {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<Vec<Operation>>>,
}

impl Traffic {
    /// Starts clients for every node that runs; the others may be added later.
    pub fn start(cluster: &Cluster, key: &str) -> Self {
        Self::across(&[cluster], key)
    }

    /// As [`Traffic::start`], for a cluster and the one that the tenant will move to. Both must know the API key.
    pub fn across(clusters: &[&Cluster], key: &str) -> Self {
        let shared = Arc::new(Shared {
            stop: AtomicBool::new(false),
            begun: AtomicU64::new(0),
            answered: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            began_at: Instant::now(),
            nodes: clusters.iter().flat_map(|cluster| &cluster.nodes).map(|node| node.public).collect(),
            source_nodes: clusters[0].nodes.len(),
            key: key.to_owned(),
        });
        let mut traffic = Self { shared, clients: Vec::new() };
        let runs =
            clusters.iter().flat_map(|cluster| (0..cluster.nodes.len()).map(|number| cluster.is_running(number)));
        for (number, _) in runs.enumerate().filter(|(_, is_running)| *is_running) {
            traffic.use_node(number);
        }
        traffic
    }

    /// Starts the clients of one more node.
    pub fn use_node(&mut self, number: usize) {
        for _ in 0..CLIENTS_PER_NODE {
            let seed = self.clients.len() as u64 + 1;
            let worker = Worker::new(self.shared.clone(), number, seed);
            self.clients.push(thread::spawn(move || worker.run()));
        }
    }

    /// Waits until so many more operations have been answered.
    pub fn await_more(&self, operations: u64) {
        self.await_count("answers", &self.shared.answered, operations);
    }

    /// Waits until so many more writes to the Value Store have been answered.
    pub fn await_writes(&self, operations: u64) {
        self.await_count("writes", &self.shared.writes, operations);
    }

    fn await_count(&self, what: &str, count: &AtomicU64, more: u64) {
        let target = count.load(Ordering::SeqCst) + more;
        wait_for(&format!("{more} more {what}"), || {
            if let Some(dead) = self.clients.iter().position(JoinHandle::is_finished) {
                panic!("client {dead} has failed");
            }
            (count.load(Ordering::SeqCst) >= target).then_some(())
        });
    }

    /// Lets the clients finish their requests, and send no more.
    pub fn stop(&self) {
        self.shared.stop.store(true, Ordering::SeqCst);
    }

    /// Ends the clients, waits until all nodes that run have applied the same, and checks everything.
    pub fn end_and_check(self, cluster: &mut Cluster) {
        self.stop();
        let mut history = History::default();
        for client in self.clients {
            client.join().expect("a client has failed").into_iter().for_each(|operation| history.push(operation));
        }
        cluster.await_whole();
        read_all(&self.shared, cluster, &mut history);
        if let Err(fault) = history.check() {
            panic!("of {} operations: {fault}", history.operations().len());
        }
        books::check_books(cluster, &self.shared.key);
        books::check_hashes(cluster);
    }
}

/// One client.
struct Worker {
    shared: Arc<Shared>,
    home: usize,
    connections: Vec<Option<Client>>,
    random: Random,
    asker: Asker<(Store, u64)>,
    operations: Vec<Operation>,
}

impl Worker {
    fn new(shared: Arc<Shared>, home: usize, seed: u64) -> Self {
        let connections = shared.nodes.iter().map(|_| None).collect();
        Self { shared, home, connections, random: Random::new(seed), asker: Asker::default(), operations: Vec::new() }
    }

    fn run(mut self) -> Vec<Operation> {
        while !self.shared.stop.load(Ordering::SeqCst) {
            let Some(node) = self.connect() else {
                thread::park_timeout(PAUSE);
                continue;
            };
            let number = self.shared.begun.fetch_add(1, Ordering::SeqCst) + 1;
            let key = number / OPERATIONS_PER_KEYS * KEYS + self.random.below(KEYS);
            let store = if self.random.below(2) == 0 { Store::Values } else { Store::Cache };
            // Each value encodes the number of the operation that wrote it, and stays distinct however often it is
            // bumped.
            let new = i64::try_from(number).unwrap() * 1_000_000;
            let request = self.asker.choose(&mut self.random, store, &(store, key), new);
            if !self.perform(node, store, key, request) {
                thread::park_timeout(PAUSE);
            }
        }
        self.operations
    }

    /// Connects if necessary, and returns the node to use: the client's own, or the next one that accepts connections.
    fn connect(&mut self) -> Option<usize> {
        let count = self.connections.len();
        (0..count).map(|n| (self.home + n) % count).find(|node| {
            if self.connections[*node].is_none() {
                let client = Client::try_connect(self.shared.nodes[*node]).ok();
                let client = client.map(|client| client.key(&self.shared.key).problems());
                self.connections[*node] = client.and_then(|client| client.patience(ANSWER_WAIT_MAX).ok());
            }
            self.connections[*node].is_some()
        })
    }

    /// Sends one request. Returns whether the node served it.
    fn perform(&mut self, node: usize, store: Store, key: u64, request: Request) -> bool {
        let client = self.connections[node].as_mut().unwrap();
        let (method, path, body) = http(store, &name(key), request);
        let called = self.shared.now();
        let answered = client.try_request(method, &path, &body);
        let returned = self.shared.now();
        let (outcome, is_served) = match answered {
            Err(_) => {
                self.connections[node] = None;
                (Outcome::Unknown, false)
            }
            Ok(answer) => {
                let heard = hear(&answer, request);
                if let Reply::Answer(said) = heard {
                    self.note(store, key, request, said);
                }
                (
                    outcome(store, returned, heard, &answer, self.shared.generations_before(node)),
                    matches!(heard, Reply::Answer(_)),
                )
            }
        };
        self.operations.push(Operation { store, key: name(key), request, called_ns: called, outcome });
        is_served
    }

    fn note(&mut self, store: Store, key: u64, request: Request, said: Answer) {
        self.shared.answered.fetch_add(1, Ordering::SeqCst);
        if store == Store::Values && request != Request::Get {
            self.shared.writes.fetch_add(1, Ordering::SeqCst);
        }
        self.asker.note((store, key), request, said);
    }
}

fn http(store: Store, name: &str, request: Request) -> (&'static str, String, String) {
    let path = path(store);
    let text = |value: i64| value.to_string();
    match request {
        Request::Get => ("GET", format!("{path}?key={}", encode(name)), String::new()),
        Request::Expire(_) => unreachable!("no client asks for it"),
        Request::Set(value) => ("POST", path.to_owned(), json!({"key": name, "value": text(value)}).to_string()),
        Request::Delete => ("DELETE", path.to_owned(), json!({ "key": name }).to_string()),
        Request::SetNx(new) => ("POST", format!("{path}/setnx"), json!({"key": name, "value": text(new)}).to_string()),
        Request::Cas { old, new } => {
            let body = json!({"key": name, "old_value": text(old), "new_value": text(new)});
            ("POST", format!("{path}/cas"), body.to_string())
        }
        Request::Bump(by) => ("POST", format!("{path}/bump"), json!({"key": name, "value": text(by)}).to_string()),
    }
}

/// Converts a response for the oracle. Under any fault, a tenant with ample limits must be served or told that the
/// cluster is unavailable.
fn hear(answer: &HttpAnswer, request: Request) -> Reply {
    let heard = match answer.status {
        200 => Reply::from_success(request, || answer.json()["data"].as_str()?.parse().ok()),
        421 => Some(Reply::Refused(Code::NoLeader)),
        _ => {
            serde_json::from_value(answer.json()["code"].clone()).ok().and_then(|code| Reply::from_code(request, code))
        }
    };
    let is_expected = match heard {
        Some(Reply::Refused(code)) => {
            matches!(code, Code::NoLeader | Code::NoQuorum | Code::Overloaded | Code::DiskFull | Code::MemoryFull)
        }
        _ => true,
    };
    match heard {
        Some(heard) if is_expected => heard,
        _ => panic!("{request:?} was answered {}: {}", answer.status, answer.text()),
    }
}

pub fn generation(answer: &HttpAnswer) -> u64 {
    answer.header("x-insidb-cache-generation").expect("every cache answer has one").parse().unwrap()
}

fn outcome(store: Store, returned_ns: u64, reply: Reply, answer: &HttpAnswer, generations_before: u64) -> Outcome {
    let is_of_cache = store == Store::Cache && matches!(reply, Reply::Answer(_));
    reply.outcome(returned_ns, is_of_cache.then(|| generations_before + generation(answer)))
}

/// Reads every key that was used through every node that runs, as part of the history.
fn read_all(shared: &Shared, cluster: &Cluster, history: &mut History) {
    let keys: BTreeSet<(Store, String)> = history.operations().iter().map(|it| (it.store, it.key.clone())).collect();
    for number in (0..cluster.nodes.len()).filter(|number| cluster.is_running(*number)) {
        let mut client = cluster.client(number, &shared.key).problems();
        for (store, key) in &keys {
            let (method, path, body) = http(*store, key, Request::Get);
            let called_ns = shared.now();
            let answer = client.request(method, &path, &body);
            let returned = shared.now();
            let heard = hear(&answer, Request::Get);
            assert!(
                matches!(heard, Reply::Answer(_)),
                "node {number} does not answer for {store:?} {key}: {}",
                answer.text()
            );
            let outcome = outcome(*store, returned, heard, &answer, shared.generations_before(shared.nodes.len() - 1));
            history.push(Operation { store: *store, key: key.clone(), request: Request::Get, called_ns, outcome });
        }
    }
}
