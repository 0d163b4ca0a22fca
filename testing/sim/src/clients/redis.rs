//! The simulated Redis clients.
//!
//! 1. A client connects to any node, authenticates as a tenant, selects a store, and loads a script.
//! 2. It sends a few pipelines of [commands](command), scripts and transactions, one at a time. Then it connects again.
//! 3. Each command becomes an operation in the history that the HTTP clients share ([`replies`]).
//!
//! The clients send in bursts, and prefer the same key. So their commands meet in the leader's batches. A burst also
//! precedes each fault. Some clients only read, and so would reveal a reply that shows an uncommitted write.
//!
//! Two clients name their library, so that the node repeats their scripts or transactions through a failover. The history shows
//! a repeat that takes effect twice, or that gets another reply than its own. In a run with patience, that holds for all commands
//! of all clients.

use std::collections::BTreeMap;

use insidb_oracle::{Content, Store};
use insidb_testkit::Random;

use self::command::{Command, SCRIPTS, Verb};
use super::{AMOUNTS, COUNTER_STEP, MS_NS, Pending, TWINS, is_counter, keys};
use crate::network::{Pipeline, Place};

mod command;
mod replies;

/// A client's timeout. A node replies within a second.
pub(super) const TIMEOUT_NS: u64 = 1_500 * MS_NS;
/// How the errors begin after which a command may have been applied. An internal error is a disk failure.
pub(super) const UNKNOWN: [&str; 2] = ["ERR outcome unknown", "ERR internal error"];
/// A reply that takes longer than this has waited beyond the usual deadline.
pub(super) const OUTLASTED_NS: u64 = 1_000 * MS_NS;
pub(super) const IOREDIS: &str = "ioredis";
pub(super) const REDIS_PY: &str = "redis-py";
const CLIENTS: usize = 8;
/// The library that each client names.
const LIBRARIES: [Option<&str>; CLIENTS] = [None, None, None, None, None, None, Some(IOREDIS), Some(REDIS_PY)];
/// How many of the clients only read.
const READERS: usize = 2;
/// The time between two bursts.
const BURST_INTERVAL_NS: u64 = 1_000 * MS_NS;
/// How long new connections prefer the same key.
const FOCUS_NS: u64 = 5_000 * MS_NS;
/// The time of the next pipeline of a client that waits for replies.
const BUSY: u64 = u64::MAX;
/// The first value that a Redis client writes. It is above all values of the HTTP clients.
const FIRST_VALUE: i64 = 10_000_000;

/// The state of all Redis clients.
pub(crate) struct Clients {
    random: Random,
    /// For each client, when it may send its next pipeline, and its connection if that is open.
    idle: Vec<(u64, Option<Connection>)>,
    connections: u64,
    /// The focus of new connections, and until when it lasts.
    focus: Option<(Focus, u64)>,
    next_value: i64,
    /// The digests that `SCRIPT LOAD` has returned at any node. Other nodes may not know the script.
    digests: BTreeMap<&'static str, String>,
    /// The value that a client has last sent for each tenant's key. A swap expects it.
    latest: BTreeMap<(usize, Store, String), i64>,
    /// The newest Cache generation that any node has been a member of.
    pub(crate) newest_generation: u64,
    /// Whether each node led each store when it was last polled. Only the statistics use it.
    pub(crate) leads: BTreeMap<(Place, Store), bool>,
}

/// The tenant and the store of a connection, and the key of most of its commands.
#[derive(Clone)]
struct Focus {
    tenant: usize,
    store: Store,
    key: String,
}

struct Connection {
    number: u64,
    node: Place,
    focus: Focus,
    pipelines_left: u64,
    /// The key that the connection watches, and its value after the `WATCH`.
    watched: Option<(String, Content)>,
}

/// A pipeline in flight.
pub(super) struct Sent {
    client: usize,
    connection: Connection,
    called_ns: u64,
    /// Whether the node may wait through a failover.
    pub(super) waits: bool,
    items: Vec<Item>,
}

/// Commands of a pipeline whose replies are judged together.
#[derive(Debug)]
enum Item {
    /// `AUTH`, `SELECT`, and `SCRIPT LOAD` of this script.
    Handshake(&'static str),
    /// `CLIENT SETINFO` with the name of this library.
    Library(&'static str),
    Single(Command),
    /// `MULTI`, these commands, and `EXEC`.
    Transaction(Vec<Command>),
    /// `WATCH`, and this `GET` of the same key.
    Watch(Command),
    /// A transaction that sets both twin keys to this value.
    WriteTwins(i64),
    /// An `MGET` of both twin keys.
    ReadTwins,
}

impl Clients {
    pub(super) fn new(random: Random) -> Self {
        Self {
            random,
            idle: (0..CLIENTS).map(|_| (0, None)).collect(),
            connections: 0,
            focus: None,
            next_value: FIRST_VALUE,
            digests: BTreeMap::new(),
            latest: BTreeMap::new(),
            newest_generation: 0,
            leads: BTreeMap::new(),
        }
    }

    /// Lets the idle clients send at once.
    pub(crate) fn burst(&mut self, now: u64) {
        self.idle.iter_mut().filter(|(from, _)| *from != BUSY).for_each(|(from, _)| *from = now);
    }

    fn connect(&mut self, now: u64, nodes: usize, tenants: usize) -> Connection {
        let mut index = |count: usize| usize::try_from(self.random.below(count as u64)).expect("an index");
        let (node, tenant) = (index(nodes), index(tenants));
        self.focus.take_if(|(_, until)| *until <= now);
        let (focus, _) = self.focus.get_or_insert_with(|| {
            let store = if self.random.chance(700) { Store::Values } else { Store::Cache };
            (Focus { tenant, store, key: self.random.pick(&keys(store)).clone() }, now + FOCUS_NS)
        });
        self.connections += 1;
        let pipelines_left = self.random.between(4, 12);
        Connection { number: self.connections, node, focus: focus.clone(), pipelines_left, watched: None }
    }

    /// Draws the next pipeline of an open connection. A Cache that evicts may remove one of the twin keys.
    fn items(&mut self, connection: &mut Connection, keeps_twins: bool) -> Vec<Item> {
        let mut items = Vec::new();
        if let Some((key, old)) = connection.watched.take() {
            let value = self.value(&key);
            items.push(Item::Transaction(vec![Command { key, verb: Verb::SetWatched { old }, value }]));
        }
        let count = if self.random.chance(500) { 1 } else { self.random.between(2, 4) };
        for _ in items.len() as u64..count {
            items.push(match self.random.below(20) {
                0..=2 => {
                    Item::Transaction((0..self.random.between(1, 3)).map(|_| self.command(&connection.focus)).collect())
                }
                3 if keeps_twins => Item::WriteTwins(self.value(TWINS[0])),
                4 if keeps_twins => Item::ReadTwins,
                _ => Item::Single(self.command(&connection.focus)),
            });
        }
        if self.random.chance(150) {
            items.push(Item::Watch(Command { key: self.key(&connection.focus), verb: Verb::Get, value: 0 }));
        }
        items
    }

    /// Draws a pipeline that the node repeats for this library.
    fn repeatable(&mut self, library: &str, focus: &Focus) -> Vec<Item> {
        let mut commands: Vec<_> = (0..self.random.between(1, 3)).map(|_| self.command(focus)).collect();
        if library == REDIS_PY {
            return vec![Item::Transaction(commands)];
        }
        while commands[0].script().is_none() {
            commands[0] = self.command(focus);
        }
        commands.into_iter().map(Item::Single).collect()
    }

    /// Draws the next pipeline of a client that only reads.
    fn read(&mut self, focus: &Focus) -> Item {
        Item::Single(Command {
            key: focus.key.clone(),
            verb: *self.random.pick(&[Verb::Get, Verb::Read, Verb::Read]),
            value: 0,
        })
    }

    fn key(&mut self, focus: &Focus) -> String {
        if self.random.chance(800) { focus.key.clone() } else { self.random.pick(&keys(focus.store)).clone() }
    }

    fn value(&mut self, key: &str) -> i64 {
        self.next_value += 1;
        if is_counter(key) { self.next_value * COUNTER_STEP } else { self.next_value }
    }

    fn command(&mut self, focus: &Focus) -> Command {
        let key = self.key(focus);
        let value = self.value(&key);
        let latest = self.latest.entry((focus.tenant, focus.store, key.clone())).or_default();
        let verb = match (self.random.below(16), is_counter(&key)) {
            (0..=2, _) => Verb::Get,
            (3 | 4, _) => Verb::Read,
            (5, _) => *self.random.pick(&[Verb::Del, Verb::GetDel, Verb::GetDel]),
            (6, _) => Verb::SetNx,
            (7 | 8, _) => Verb::GetSet,
            (9 | 10, true) => Verb::IncrBy(*self.random.pick(&AMOUNTS)),
            (_, true) => Verb::Add(*self.random.pick(&AMOUNTS)),
            (9 | 10, false) => Verb::Set { ttl_ms: self.random.chance(300).then(|| self.random.between(1, 3_000)) },
            (11 | 12, false) => Verb::Exchange,
            (_, false) => Verb::Swap { old: *latest },
        };
        if matches!(verb, Verb::Set { .. } | Verb::GetSet | Verb::Exchange) {
            *latest = value;
        }
        Command { key, verb, value }
    }

    /// The words of an item's commands.
    fn encode(&mut self, item: &Item, api_key: &str, store: Store, scale: u64) -> Vec<Vec<String>> {
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        let atomic = |commands: Vec<_>| [vec![words(&["MULTI"])], commands, vec![words(&["EXEC"])]].concat();
        let mut encode = |command: &Command| {
            let digest = command.script().and_then(|script| self.digests.get(script));
            command.words(scale, digest.filter(|_| self.random.chance(400)).map(String::as_str))
        };
        match item {
            Item::Handshake(script) => {
                let database = if store == Store::Values { "0" } else { "1" };
                vec![words(&["AUTH", api_key]), words(&["SELECT", database]), words(&["SCRIPT", "LOAD", script])]
            }
            Item::Library(name) => vec![words(&["CLIENT", "SETINFO", "LIB-NAME", name])],
            Item::Single(command) => vec![encode(command)],
            Item::Transaction(commands) => atomic(commands.iter().map(encode).collect()),
            Item::Watch(get) => vec![words(&["WATCH", &get.key]), encode(get)],
            Item::WriteTwins(value) => atomic(TWINS.map(|key| words(&["SET", key, &value.to_string()])).into()),
            Item::ReadTwins => vec![words(&["MGET", TWINS[0], TWINS[1]])],
        }
    }

    /// Lets a client send again: at once, or in the next burst.
    fn release(&mut self, now: u64, client: usize, connection: Option<Connection>) {
        let goes_on = connection.is_some() && self.random.chance(if client < READERS { 880 } else { 750 });
        if LIBRARIES[client].is_some() {
            // These clients keep sending, so that they meet every outage.
            self.idle[client] = (now + self.random.below(100) * MS_NS, connection);
            return;
        }
        let next_burst = (now + 1).next_multiple_of(BURST_INTERVAL_NS);
        self.idle[client] = (if goes_on { now } else { next_burst + self.random.below(3) * MS_NS }, connection);
    }
}

impl super::Clients {
    /// Sends the next pipeline of each Redis client that is due.
    pub(super) fn send_pipelines(&mut self, now: u64) {
        for client in 0..CLIENTS {
            if self.redis.idle[client].0 <= now {
                let (_, connection) = std::mem::replace(&mut self.redis.idle[client], (BUSY, None));
                self.send_pipeline(now, client, connection);
            }
        }
    }

    fn send_pipeline(&mut self, now: u64, client: usize, connection: Option<Connection>) {
        let (redis, opens) = (&mut self.redis, connection.is_none());
        let mut connection = connection.unwrap_or_else(|| redis.connect(now, self.nodes, self.tenants.len()));
        let (tenant, store) = (&self.tenants[connection.focus.tenant], connection.focus.store);
        let items = if opens {
            let handshake = Item::Handshake(redis.random.pick::<&str>(&SCRIPTS));
            [handshake].into_iter().chain(LIBRARIES[client].map(Item::Library)).collect()
        } else if let Some(library) = LIBRARIES[client] {
            redis.repeatable(library, &connection.focus)
        } else if client < READERS {
            vec![redis.read(&connection.focus)]
        } else {
            redis.items(&mut connection, store == Store::Values || !tenant.evicts)
        };
        let commands: Vec<_> =
            items.iter().flat_map(|item| redis.encode(item, &tenant.key, store, self.scale)).collect();
        let mut bytes = Vec::new();
        commands.iter().for_each(|words| resp::request::write(&mut bytes, words));
        connection.pipelines_left -= 1;
        let closes = connection.pipelines_left == 0;
        let pipeline = Pipeline { connection: connection.number, opens, closes, bytes, commands: commands.len() };
        let id = self.net.pipeline(self.place, connection.node, pipeline);
        self.trace.note(now, &format!("pipeline {id} of {} in {store:?}: {items:?}", tenant.name));
        let waits = LIBRARIES[client].is_some() || self.patience_ms.is_some();
        self.pending.insert(id, (now, Pending::Redis(Sent { client, connection, called_ns: now, waits, items })));
    }
}
