//! Overloads nodes with far more connections, requests and bytes than they can serve, and with misbehaving clients.
//! Measures the accepted and the refused requests, the nodes' memory, and their speed afterwards.
//!
//! 1. `overload/nodes.rs` starts real nodes. A closed loop over a few connections measures their capacity.
//! 2. `overload/pace.rs` then sends a multiple of that load, in an open loop over thousands of connections. Meanwhile
//!    `overload/nuisance.rs` runs silent, slow and greedy clients, and `overload/watch.rs` probes the nodes as an
//!    operator would.
//! 3. The closed loop runs again immediately, to check that the nodes are as fast as before.
//! 4. `overload/neighbours.rs` runs two tenants, one of which sends a hundred times its rate limit.
//!
//! The nodes and the load generator share one machine. Requests that could not be sent in time are counted and
//! reported.

mod neighbours;
mod nodes;
mod nuisance;
mod pace;
mod report;
mod watch;

use std::{
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use insidb_testkit::http;
use tokio::{
    runtime::{Builder, Runtime},
    sync::{mpsc, watch as signal},
    time::timeout,
};

pub use self::{
    neighbours::{Neighbours, Verb},
    nuisance::{Fate, Nuisance},
    pace::{Tally, Times},
    report::{Report, Round},
    watch::Sight,
};
use self::{nodes::Nodes, nuisance::Means, pace::Target};
use crate::connection::Connection;

/// Connections of the closed loop.
const CLOSED_CONNECTIONS: usize = 64;
/// How long nuisances have to make their connections before the load begins.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(30);
/// A rate limit that is too high to be reached.
const NO_RATE: i64 = 100_000_000;
/// The cap on the quiet tenant's rate, which is otherwise a quarter of the nodes' measured capacity.
const QUIET_PER_SECOND_MAX: u32 = 1_000;

/// The nodes' resource limits in a run. They are small, so that a violation is visible. Other settings keep their
/// defaults.
const SETTINGS: [(&str, u64); 6] = [
    ("body_bytes_in_flight_max", BODY_BYTES_MAX),
    ("answer_bytes_in_flight_max", ANSWER_BYTES_MAX),
    ("values_dirty_bytes_max", DIRTY_BYTES_MAX),
    ("checkpoint_bytes", DIRTY_BYTES_MAX / 4),
    ("values_page_cache_bytes", PAGE_CACHE_BYTES),
    ("cache_bytes_max", 64 << 20),
];
const BODY_BYTES_MAX: u64 = 64 << 20;
const ANSWER_BYTES_MAX: u64 = 64 << 20;
const DIRTY_BYTES_MAX: u64 = 64 << 20;
const PAGE_CACHE_BYTES: u64 = 16 << 20;
/// The server's own bound on one key or value.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// The memory allowed for each byte of a body in flight: its text, the parsed values, the command, and its log record.
const BODY_FACTOR: u64 = 4;
/// The memory allowed for a connection, apart from bodies and answers: its task, and hyper's buffers.
const CONNECTION_BYTES: u64 = 48 * 1024;

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The server's program.
    pub insid: PathBuf,
    /// Where the nodes keep their data. Must not exist, or be empty.
    pub dir: PathBuf,
    /// How many nodes: 1, or a cluster of more.
    pub nodes: usize,
    /// How many connections there are at once, of all kinds.
    pub connections: usize,
    /// The offered load, as a multiple of the measured capacity.
    pub factor: f64,
    /// How long each part of a round takes.
    pub time: Duration,
    /// Rounds of load.
    pub rounds: usize,
    /// Rounds of each kind with two tenants, for sets and for gets.
    pub neighbour_rounds: usize,
    /// The length of each round with two tenants.
    pub neighbour_time: Duration,
    /// The bounds on time that the run must keep, if any.
    pub bounds: Option<Bounds>,
}

/// The bounds on time that a run must keep.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The greatest p99 of accepted requests, counted from when they were due.
    pub accepted_p99_max: Duration,
    /// The greatest p99 of refusals, counted from when the request was sent.
    pub refused_p99_max: Duration,
    /// How long an operator's probe may take.
    pub probe_max: Duration,
    /// The least speed after the overload, as a fraction of the speed before it: the median of all rounds.
    pub speed_min: f64,
    /// The greatest factor by which a neighbour may raise a tenant's p99: the median of all rounds.
    pub neighbour_factor_max: f64,
    /// An allowance on top of that factor: one pause of a busy machine doubles a p99 of a few milliseconds.
    pub neighbour_slack: Duration,
}

/// A node's memory bound: its idle memory plus what the load may add.
fn memory_bound(idle_bytes: u64, connections: u64) -> u64 {
    idle_bytes
        + connections * CONNECTION_BYTES
        + BODY_FACTOR * BODY_BYTES_MAX
        + ANSWER_BYTES_MAX
        + DIRTY_BYTES_MAX
        + PAGE_CACHE_BYTES
}

/// Runs the overload test, and returns its report.
///
/// # Errors
/// If the test cannot run: nodes fail to start or exit by themselves, the directory is unusable, or the open file limit
/// is too low.
pub fn run(options: &Options) -> anyhow::Result<Report> {
    let files = nodes::raise_file_limit()?;
    ensure!(options.connections as u64 + 200 < files, "no more than {files} files and connections may be open here");
    let dir = std::path::absolute(&options.dir).context("cannot name the directory")?;
    let insid = options.insid.canonicalize().with_context(|| format!("cannot find {}", options.insid.display()))?;
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
    ensure!(std::fs::read_dir(&dir)?.next().is_none(), "{} is not empty", dir.display());
    let runtime = runtime()?;
    let nodes = Nodes::start(&insid, &dir.join("nodes"), options.nodes, &SETTINGS)?;
    let key = runtime.block_on(nodes.tenant("load", NO_RATE))?;
    let mixed = neighbours::requests(Verb::Set, &key).into_iter().zip(neighbours::requests(Verb::Get, &key));
    let target = Target::new(&nodes.public(), mixed.flat_map(|(set, get)| [set, get]).collect());
    runtime.block_on(neighbours::fill(&nodes, &key))?;
    // Warm up the nodes.
    runtime.block_on(pace::closed(&target, CLOSED_CONNECTIONS, options.time));
    let mut report =
        Report { nodes: options.nodes, bounds: options.bounds, rounds: Vec::new(), neighbours: Vec::new() };
    for number in 0..options.rounds {
        let nuisances = runtime.block_on(nodes.tenant(&format!("nuisance{number}"), NO_RATE))?;
        report.rounds.push(round(&nodes, &target, &nuisances, options, &runtime)?);
    }
    if options.neighbour_rounds > 0 {
        let beside = Nodes::start(&insid, &dir.join("beside"), 1, &SETTINGS)?;
        let capacity = runtime.block_on(pace::closed(&target, CLOSED_CONNECTIONS, Duration::from_secs(1)));
        let quiet_per_second = u32::try_from(capacity.accepted.count() / 4)?.clamp(1, QUIET_PER_SECOND_MAX);
        for verb in [Verb::Set, Verb::Get] {
            let (rounds, time) = (options.neighbour_rounds, options.neighbour_time);
            report.neighbours.push(neighbours::measure(verb, &nodes, &beside, rounds, quiet_per_second, time)?);
        }
        beside.stop()?;
    }
    nodes.stop()?;
    Ok(report)
}

fn runtime() -> anyhow::Result<Runtime> {
    Builder::new_current_thread().enable_all().build().context("cannot start a runtime")
}

/// Measures before, during and after the overload.
fn round(
    nodes: &Nodes,
    target: &Target,
    nuisance_key: &str,
    options: &Options,
    runtime: &Runtime,
) -> anyhow::Result<Round> {
    let means = means(nodes, nuisance_key, runtime)?;
    let before = runtime.block_on(pace::closed(target, CLOSED_CONNECTIONS, options.time));
    let seconds = options.time.as_secs_f64();
    #[allow(clippy::cast_precision_loss, reason = "no round has as many requests")]
    let capacity = before.accepted.count() as f64 / seconds;
    let offered = capacity * options.factor;

    let mut idle_bytes = Vec::new();
    for node in &nodes.nodes {
        idle_bytes.push(node.resident_bytes()?);
        node.forget_peak()?;
    }
    let share = |percent: usize| (options.connections * percent / 100).max(1);
    let counts = [
        (Nuisance::Silent, share(10)),
        (Nuisance::SlowHead, share(5)),
        (Nuisance::SlowBody, share(5)),
        (Nuisance::SlowReader, share(5)),
        (Nuisance::HugeBody, share(1)),
    ];
    let others: usize = counts.iter().map(|(_, count)| count).sum();
    let pace_connections = options.connections.saturating_sub(others).max(1);
    let stop = AtomicBool::new(false);
    let (stop_nuisances, told) = signal::channel(false);
    let (made, mut all_made) = mpsc::unbounded_channel();
    let (load, fates, sight) = thread::scope(|scope| {
        let annoy = || anyhow::Ok(self::runtime()?.block_on(nuisance::annoy(means, &counts, told, made)));
        let fates = named("nuisances").spawn_scoped(scope, annoy).context("cannot start a thread")?;
        let sight = named("operator").spawn_scoped(scope, || watch::watch(nodes, &stop));
        let sight = sight.context("cannot start a thread")?;
        let load = runtime.block_on(async {
            let all = async {
                for _ in 0..others {
                    all_made.recv().await;
                }
            };
            // Ignore a timeout here: the count of open files shows if connections are missing.
            drop(timeout(CONNECT_WAIT_MAX, all).await);
            pace::open(target, pace_connections, offered, options.time).await
        });
        stop.store(true, Ordering::Relaxed);
        stop_nuisances.send_replace(true);
        let panicked = |_| anyhow!("a thread has panicked");
        anyhow::Ok((load, fates.join().map_err(panicked)??, sight.join().map_err(panicked)??))
    })?;
    let after = runtime.block_on(pace::closed(target, CLOSED_CONNECTIONS, options.time));

    let mut memory = Vec::new();
    for (node, idle_bytes) in nodes.nodes.iter().zip(idle_bytes) {
        let connections = options.connections.div_ceil(nodes.nodes.len()) as u64;
        memory.push((idle_bytes, node.peak_bytes()?, memory_bound(idle_bytes, connections)));
    }
    Ok(Round {
        time: options.time,
        connections: options.connections,
        offered,
        before,
        load,
        after,
        fates,
        sight,
        memory,
    })
}

/// Prepares a large value for slow readers, and request bodies at each of the node's size limits.
fn means(nodes: &Nodes, key: &str, runtime: &Runtime) -> anyhow::Result<Means> {
    let large = "v".repeat(VALUE_BYTES_MAX);
    let set =
        |path: &str, value: &str| request("POST", path, key, &format!("{{\"key\":\"large\",\"value\":\"{value}\"}}"));
    let put = set("/cache", &large);
    let done = runtime.block_on(async { Connection::open(nodes.nodes[0].public).await?.exchange(&put).await });
    let done = done.context("a large value is not taken")?;
    ensure!(done.status == 200, "a large value is answered {}", done.status);
    let escaped = "\\u0061".repeat(VALUE_BYTES_MAX);
    let too_large = format!("{large}v");
    let mut unread = http::head("POST", "/vs", Some(key), "", 18 * VALUE_BYTES_MAX + 8 * 1024);
    unread.extend_from_slice(&[b' '; 1_024]);
    let huge = vec![set("/vs", &large), set("/vs", &escaped), set("/vs", &too_large), unread];
    Ok(Means { addresses: nodes.public(), key: key.to_owned(), large: "large".to_owned(), huge })
}

/// The bytes of one request. `path` is below the base path, and encoded.
fn request(method: &str, path: &str, key: &str, body: &str) -> Vec<u8> {
    http::request(method, path, Some(key), "", body.as_bytes())
}

fn named(name: &str) -> thread::Builder {
    thread::Builder::new().name(name.to_owned())
}
