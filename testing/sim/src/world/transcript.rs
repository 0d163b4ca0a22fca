//! Runs a transcript: a [`goldenscript`] of Redis commands and faults, with the replies that they must get.
//!
//! 1. `cluster` starts three nodes, named `leader`, `follower` and `third`. The first leads both stores. No other node wins an
//!    election until `elect` names it, so the transcript decides how long an outage lasts.
//! 2. Each client has a tenant of its own unless it `join`s one, so that no client's commands wait for another's.
//! 3. Time passes in `wait`, which prints the replies that arrive, as RESP on one line. Their time is rounded to the start and
//!    the end of that wait, and counts from the last command that a client has sent.
//!
//! The seed decides only the delays and the timeouts of elections. A transcript must pass with every seed.

use std::{collections::BTreeMap, error::Error, mem, path::PathBuf, slice, sync::atomic::Ordering::Relaxed};

use api::path;
use axum::http::Method;
use clap::ValueEnum;
use goldenscript::Context;
use insidb_testkit::streams::Listener;
use resp::answer::Parser;
use serde_json::{Value, json};
use server::embed::Embedded;

use self::operator::Operator;
use super::{MS_NS, Options, RECOVERY_MS, Report, World, faults::End, simulate};
use crate::{
    clients::freeze::move_step,
    host::USUAL,
    invariants::{Invariant, Violation},
    network::{Kind, Place, Socket, Weather},
};

mod operator;

/// The machine of the clients.
const PLACE: Place = 1_002;
const NODES: [&str; 3] = ["leader", "follower", "third"];
/// The prefix that stands for every client with an open connection.
const ALL: &str = "all";
/// A longer line of a reply is left out.
const LINE_BYTES_MAX: usize = 1_000;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

#[derive(goldenscript::Command)]
enum Command {
    /// Starts the nodes.
    Cluster {
        #[arg(key, optional)]
        sentinel: bool,
    },
    /// Connects clients to a node, and logs them in. Without names, it moves all clients there.
    Connect {
        node: String,
        #[arg(optional)]
        clients: Vec<String>,
        /// The name of the clients' library.
        #[arg(key)]
        library: Option<String>,
        /// The `patience_ms` of their tenants.
        #[arg(key)]
        patience: Option<u64>,
    },
    /// Connects `count` clients with one name to a node. They share the tenant of an earlier client.
    Join {
        node: String,
        name: String,
        #[arg(key)]
        tenant: String,
        #[arg(key)]
        count: Option<usize>,
    },
    /// Sets a limit of a client's tenant to a value in JSON.
    Limit(String, String, Value),
    /// Deletes a client's API key, and waits until that is acknowledged.
    Revoke(String),
    /// Prints what a client's tenant has waited for, and the memory that it holds.
    Waits(String),
    /// Prints how many entries the Value Store's log has gained since the last time.
    Commits,
    /// Closes the connections of clients.
    Close(Vec<String>),
    /// Lets so many milliseconds pass.
    Wait(u64),
    /// Holds the messages of a [`Kind`], `after` so many have passed.
    Hold(String, #[arg(key = "after", optional)] u64),
    /// Sends the held messages of a kind.
    Release(String),
    /// Loses all held messages, by breaking their connections.
    Lose,
    /// Kills a node's process, and loses all held messages.
    Kill(String),
    /// Starts a node, or `all` one by one, with these settings. A node that runs is killed first.
    Start(String, #[arg(optional)] Vec<String>),
    /// Crashes all machines, and starts their nodes again.
    Reboot,
    /// Leaves no free space on any disk.
    Fill,
    /// Gives a node a volume of so many MiB.
    Volume(String, u64),
    /// Prints the nodes whose ledgers miss a file on their disks.
    Ledgers,
    /// Sets the round trip between all machines, in milliseconds.
    Distance(u64),
    /// Sets the time of each sync, in milliseconds.
    Syncs(u64),
    /// Sets a node's wall clock ahead by so many milliseconds.
    Clock(String, i64),
    /// Prints the names of the findings that a node reports.
    Doctor(String),
    /// Prints the statuses of both readiness probes on each node.
    Ready,
    /// Prints the nodes that lead the Value Store and the Cache.
    Leaders,
    /// Asks once for a node to lead both stores, and does not wait for the response.
    Transfer(String),
    /// Prints whether the destination has got plain or encrypted files since the last time, and whether it has lost any.
    Files,
    /// Pauses a node's process. Its connections stay open.
    Pause(String),
    /// Cuts a node off `from` another, or from all. Clients still reach it.
    Cut(String, #[arg(key = "from")] Option<String>),
    /// Limits each node's link to so many Mbit/s.
    Links(u64),
    /// Lets each long entry take so many milliseconds to apply.
    Applying(u64),
    /// Holds the checkpoints of all nodes, or lets them go on.
    HoldCheckpoints(bool),
    /// Takes all slots for requests on the leader, or frees them.
    Crowd(bool),
    /// Begins to move a client's tenant away and freezes it, or lets it stay.
    Freeze(String, bool),
    /// Sets the resident memory of all nodes, in MiB.
    Resident(u64),
    /// Prints how many megabytes the nodes have sent to each other since the last time.
    Traffic,
    /// Ends the pauses and the cuts.
    Heal,
    /// Lets a node, or `all`, win elections.
    Elect(String),
    /// Ends all faults, and waits until the cluster is as `cluster` left it.
    Restore,
    /// `CLIENT: > COMMAND; COMMAND` sends a pipeline. `$key` is the client's API key, `1..3` is `1 2 3`, and `x*3` is `xxx`.
    /// `$last` is the last integer that any client has got, such as an id. A pipeline that begins with `3 times` is repeated.
    #[command(other)]
    Send(goldenscript::Command),
}

struct Client {
    name: String,
    key: String,
    library: Option<String>,
    socket: Option<Socket>,
    received: Vec<u8>,
}

struct Runner<'a> {
    world: &'a mut World,
    clients: Vec<Client>,
    sent_ns: u64,
    counted_index: u64,
    last_integer: String,
    operator: Operator,
    crowd: Option<Box<dyn Send>>,
}

/// Runs the transcript in a file on three nodes, and compares its output. With `UPDATE_GOLDENFILES=1`, it rewrites the file.
///
/// # Errors
/// The first difference, invalid command or violated invariant.
pub fn run_transcript(options: Options, path: PathBuf) -> Result<Report, Violation> {
    simulate(Options { nodes: Some(NODES.len()), ..options }, move |world, _| {
        let done = goldenscript::run(
            &mut Runner {
                operator: Operator::new(world),
                world,
                clients: Vec::new(),
                sent_ns: 0,
                counted_index: 0,
                last_integer: String::new(),
                crowd: None,
            },
            path,
        );
        done.map_err(|error| Violation { invariant: Invariant::Answers, detail: error.to_string() })
    })
}

fn place(node: &str) -> Outcome<Place> {
    Ok(NODES.iter().position(|name| *name == node).ok_or_else(|| format!("{node} is none of {NODES:?}"))?)
}

fn places(nodes: &str) -> Outcome<Vec<Place>> {
    Ok(if nodes == ALL { (0..NODES.len()).collect() } else { vec![place(nodes)?] })
}

impl goldenscript::Runner for Runner<'_> {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Outcome<String> {
        let net = self.world.net.clone();
        match command {
            Command::Cluster { sentinel } => self.form_cluster(*sentinel)?,
            Command::Connect { node, clients, library, patience } => {
                self.connect(place(node)?, clients, library.as_deref(), *patience)?;
            }
            Command::Join { node, name, tenant, count } => {
                let key = self.key_of(tenant)?;
                let client = |_| Client {
                    name: name.clone(),
                    key: key.clone(),
                    library: None,
                    socket: None,
                    received: Vec::new(),
                };
                self.clients.extend((0..count.unwrap_or(1)).map(client));
                self.log_in(place(node)?, slice::from_ref(name))?;
            }
            Command::Limit(client, limit, value) => {
                let limits = json!({"api_key": self.key_of(client)?, "limits": {limit: value}});
                self.world.insist(0, None, (Method::POST, path::ADMIN_LIMITS_SET, Some(limits)))?;
            }
            Command::Revoke(client) => {
                let key = json!({"key": self.key_of(client)?});
                self.world.insist(0, None, (Method::POST, path::ADMIN_DELETE, Some(key)))?;
            }
            Command::Waits(client) => {
                let key = self.key_of(client)?;
                return Ok(operator::waits(self.world, &key)?);
            }
            Command::Commits => {
                let (index, _) = self.world.hosts[0]
                    .look(|app| app.group_states().0.applied)
                    .flatten()
                    .ok_or("the leader is down")?;
                return Ok(format!("commits: {}", index - mem::replace(&mut self.counted_index, index)));
            }
            Command::Close(names) => {
                for name in names {
                    self.named(name)?.for_each(|client| client.socket = None);
                }
            }
            Command::Wait(time_ms) => return self.wait(*time_ms),
            Command::Hold(kind, passes) => net.hold(Kind::from_str(kind, false)?, *passes),
            Command::Release(kind) => net.release(Kind::from_str(kind, false)?),
            Command::Lose => net.lose_held(),
            Command::Kill(node) => {
                self.world.hosts[place(node)?].end(&net, None);
                net.lose_held();
            }
            Command::Pause(node) => self.world.hosts[place(node)?].is_paused = true,
            Command::Cut(node, from) => {
                let node = place(node)?;
                for other in places(from.as_deref().unwrap_or(ALL))?.into_iter().filter(|other| *other != node) {
                    net.cut(node, other);
                    net.cut(other, node);
                }
            }
            Command::Links(mbit_per_s) => net.limit_links(Some(*mbit_per_s)),
            Command::Applying(ms) => {
                self.world.hosts.iter().for_each(|host| host.clocks.long_apply_ms.store(*ms, Relaxed))
            }
            Command::HoldCheckpoints(holds) => {
                self.world.hosts.iter().for_each(|host| host.clocks.holds_background.store(*holds, Relaxed))
            }
            Command::Crowd(is_on) => {
                self.crowd = self.world.hosts[0].look(|app| is_on.then(|| Box::new(app.crowd()) as _)).flatten()
            }
            Command::Freeze(client, is_on) => {
                let key = self.key_of(client)?;
                for step in if *is_on { &["leave", "freeze"][..] } else { &["stay"] } {
                    self.world.insist(0, None, (Method::POST, path::ADMIN_MOVE, Some(move_step(&key, step))))?;
                }
            }
            Command::Resident(mib) => {
                self.world.hosts.iter().for_each(|host| host.clocks.resident_mib.store(*mib, Relaxed))
            }
            Command::Traffic => return Ok(format!("{:.1} MB", net.take_sent_bytes() as f64 / 1e6)),
            Command::Heal => (0..NODES.len()).map(End::Wake).chain([End::Heal]).for_each(|end| self.world.end(end)),
            Command::Elect(node) => net.admit_candidates(places(node)?),
            Command::Start(node, settings) => {
                places(node)?.into_iter().try_for_each(|it| self.operator.start(self.world, it, settings))?
            }
            Command::Reboot => {
                self.world.hosts.iter_mut().for_each(|host| host.end(&net, Some(0)));
                (0..NODES.len()).for_each(|place| self.world.start(place));
            }
            Command::Fill => self.world.hosts.iter().for_each(|host| host.limit_disk(Some(0))),
            Command::Volume(node, mib) => self.world.hosts[place(node)?].set_volume(mib << 20),
            Command::Ledgers => {
                let wrong = NODES.iter().zip(&self.world.hosts).filter(|(_, host)| !host.is_ledger_right());
                return Ok(format!("ledgers that miss a file: {:?}", Vec::from_iter(wrong.map(|(node, _)| node))));
            }
            Command::Distance(ms) => net.set_weather(Weather {
                delay_us: (500 * ms, 500 * ms + 100),
                loss_per_mille: 0,
                doubled_per_mille: 0,
            }),
            Command::Syncs(ms) => self.world.set_sync_times((*ms, *ms)),
            Command::Clock(node, ms) => self.world.hosts[place(node)?].set_wall_clock(*ms),
            Command::Doctor(node) => return Ok(operator::findings(self.world, place(node)?)?),
            Command::Ready => return Ok(operator::readiness(self.world)?),
            Command::Leaders => {
                return Ok(operator::leaders(self.world).map(|it| it.map_or("none", |it| NODES[it])).join(", "));
            }
            Command::Transfer(node) => operator::transfer(self.world, place(node)?),
            Command::Files => return Ok(self.operator.changed_files()),
            Command::Restore => self.restore()?,
            Command::Send(line) => {
                let name = context.prefix.as_ref().filter(|_| line.args.is_empty()).ok_or("unknown command")?;
                let pipeline = line.name.replace("$last", &self.last_integer);
                self.named(name)?.for_each(|client| client.send(&pipeline));
                self.sent_ns = self.world.now_ns;
            }
        }
        Ok(String::new())
    }
}

impl Runner<'_> {
    fn form_cluster(&mut self, has_sentinel: bool) -> Outcome {
        let world = &mut *self.world;
        world.hosts.iter_mut().for_each(|host| host.settings = USUAL.to_owned());
        world.net.admit_candidates(vec![0]);
        world.form_cluster(has_sentinel)?;
        self.restore()?;
        // The nodes agree on the feature level meanwhile.
        Ok(self.world.pass(1_500)?)
    }

    fn restore(&mut self) -> Outcome {
        let world = &mut *self.world;
        world.net.admit_candidates((0..NODES.len()).collect());
        world.end_faults();
        world.await_all_serving("the cluster to serve again")?;
        let leads =
            |app: &Embedded| matches!(app.group_states(), (values, Some(cache)) if values.is_leader && cache.is_leader);
        for _ in 0..RECOVERY_MS / 500 {
            if world.hosts[0].look(leads) != Some(true) {
                operator::transfer(world, 0);
            } else if world.all_vote() {
                world.net.admit_candidates(vec![0]);
                return Ok(());
            }
            world.pass(500)?;
        }
        Err("the first node does not lead both stores".into())
    }

    fn connect(&mut self, node: Place, names: &[String], library: Option<&str>, patience_ms: Option<u64>) -> Outcome {
        for name in names {
            let (key, library) = (self.world.make_api_key(name, patience_ms)?, library.map(str::to_owned));
            self.clients.push(Client { name: name.clone(), key, library, socket: None, received: Vec::new() });
        }
        self.log_in(node, names)
    }

    fn key_of(&mut self, name: &str) -> Outcome<String> {
        Ok(self.named(name)?.take(1).map(|client| client.key.as_str()).collect())
    }

    fn log_in(&mut self, node: Place, names: &[String]) -> Outcome {
        for client in self.clients.iter_mut().filter(|client| names.is_empty() || names.contains(&client.name)) {
            client.socket = Some(self.world.net.connect(PLACE, node, Listener::Redis));
            let naming = client.library.as_ref().map(|library| format!("; CLIENT SETINFO LIB-NAME {library}"));
            client.send(&format!("AUTH $key{}", naming.unwrap_or_default()));
        }
        self.sent_ns = self.world.now_ns;
        let replies = self.wait(100)?;
        if replies.lines().all(|line| line.contains("+OK") && !line.contains(" -")) {
            Ok(())
        } else {
            Err(replies.into())
        }
    }

    fn named(&mut self, name: &str) -> Outcome<impl Iterator<Item = &mut Client>> {
        let is_meant = move |client: &&mut Client| client.socket.is_some() && (name == ALL || client.name == name);
        let clients: Vec<_> = self.clients.iter_mut().filter(is_meant).collect();
        if clients.is_empty() { Err(format!("{name} has no connection").into()) } else { Ok(clients.into_iter()) }
    }

    fn wait(&mut self, time_ms: u64) -> Outcome<String> {
        let from_ms = (self.world.now_ns - self.sent_ns) / MS_NS;
        self.world.pass(time_ms)?;
        let mut segments = BTreeMap::<_, Vec<_>>::new();
        self.world.net.segments(PLACE).for_each(|(id, bytes)| segments.entry(id).or_default().push(bytes));
        let mut lines = Vec::new();
        for client in &mut self.clients {
            let Some(segments) = client.socket.as_ref().and_then(|socket| segments.remove(&socket.id)) else {
                continue;
            };
            client.received.extend(segments.iter().flatten().flatten());
            let mut replies = client.take_replies()?;
            for reply in &mut replies {
                match reply.strip_prefix(':') {
                    Some(integer) => integer.clone_into(&mut self.last_integer),
                    None if reply.contains("redir-broken") => *reply = reply.replace(&self.last_integer, "$last"),
                    None => {}
                }
            }
            if segments.contains(&None) {
                client.socket = None;
                replies.push("closed".to_owned());
            }
            lines.push(format!("{from_ms}-{} ms {}: {}", from_ms + time_ms, client.name, replies.join(" | ")));
        }
        let show = |equal: &[String]| match equal.len() {
            1 => format!("{}\n", equal[0]),
            count => format!("{} ({count} clients)\n", equal[0]),
        };
        Ok(lines.chunk_by(PartialEq::eq).map(show).collect())
    }
}

impl Client {
    fn send(&self, pipeline: &str) {
        let expand = |word: &str| match word.split_once("..").map(|(first, last)| (first.parse::<u32>(), last.parse()))
        {
            Some((Ok(first), Ok(last))) => (first..=last).map(|number| number.to_string()).collect(),
            _ if let Some(Ok(count)) = word.strip_prefix("x*").map(str::parse) => vec!["x".repeat(count)],
            _ => vec![word.replace("$key", &self.key)],
        };
        let repeated = pipeline.split_once(" times ").and_then(|(count, rest)| Some((count.parse().ok()?, rest)));
        let ((count, pipeline), mut bytes) = (repeated.unwrap_or((1, pipeline)), Vec::new());
        for command in pipeline.split("; ") {
            resp::request::write(&mut bytes, &Vec::from_iter(command.split(' ').flat_map(expand)));
        }
        self.socket.as_ref().expect("the client is connected").send(bytes.repeat(count));
    }

    fn take_replies(&mut self) -> Outcome<Vec<String>> {
        let (mut rest, mut replies) = (&self.received[..], Vec::new());
        while let Some(reply) = Parser::default().skip(&mut rest)? {
            let text = String::from_utf8_lossy(reply);
            let shorten = |line: &str| if line.len() > LINE_BYTES_MAX { "…".to_owned() } else { line.to_owned() };
            replies.push(Vec::from_iter(text.trim_end().split("\r\n").map(shorten)).join(" "));
        }
        self.received = rest.to_vec();
        Ok(replies)
    }
}
