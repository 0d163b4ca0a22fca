//! One run: a cluster, its clients, the faults, and the invariants.

use std::{collections::BTreeMap, thread, time::Duration};

use insidb_oracle::Store;
use insidb_testkit::Random;
use server::embed::{Embedded, GroupState, Usage};

use self::{
    copies::Copies,
    faults::{End, Trial},
    lasting::Lasting,
    newcomer::Newcomer,
};
use crate::{
    clients::Clients,
    entropy::Simulated,
    host::{Host, SECRET, SENTINEL},
    invariants::{
        Invariant, Violation, holds,
        leaders::Leaders,
        quotas::{self, Quotas},
        states::States,
        views::HeldView,
    },
    nemesis::{Fault, Nemesis},
    network::{Net, Place, Weather},
    streams::Streams,
    trace::Trace,
};

mod asking;
mod copies;
mod faults;
pub(crate) mod history;
mod lasting;
mod names;
mod newcomer;
mod reboot;
pub(crate) mod slow;
pub(crate) mod transcript;
pub(crate) mod volumes;

const MS_NS: u64 = 1_000_000;
/// The simulation's time step: the minimum interval between two external events at a node.
const TICK_NS: u64 = MS_NS;
/// When the simulated time begins, in milliseconds since the Unix epoch.
const EPOCH_MS: u64 = 1_800_000_000_000;
/// A tenant's highest quota, before scaling. It is about the size of the tenant's data, so that the quota is hit often.
const QUOTA_BYTES_MAX: u64 = 700;
/// How long before each fault the Redis clients start a burst, so that the fault hits batches in progress.
const BURST_LEAD_NS: u64 = 10 * TICK_NS;
/// How often the invariants of the nodes' states are checked.
const LOOK_TICKS: u64 = 16;
/// How long a view is held.
const VIEW_TICKS: u64 = 256;
/// How long the cluster may take to form, and to serve again after the faults.
const RECOVERY_MS: u64 = 30_000;
/// The errors of a node that has no disk space to create its store, or its log.
const NO_ROOM: &str = "no space left on the disk";
const NO_ROOM_FOR_LOG: [&str; 2] = ["cannot make the first segment", "no storage space"];
/// The error of a node that was removed.
const REMOVED: &str = "was removed from the cluster";
const FINE: Weather = Weather { delay_us: (50, 900), loss_per_mille: 0, doubled_per_mille: 0 };

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Decides everything.
    pub seed: u64,
    /// How long faults and clients go on, in simulated time.
    pub duration: Duration,
    /// Nodes; drawn from the seed when none is given.
    pub nodes: Option<usize>,
    /// Kinds of faults; drawn from the seed when none is given.
    pub faults: Vec<Fault>,
    /// The patience of the tenants, in milliseconds; drawn from the seed when none is given. 0 is no patience.
    pub patience_ms: Option<u64>,
    /// Whether every sync of a log takes a few milliseconds.
    pub has_rented_disks: bool,
    /// Receives the run's events.
    pub trace: Trace,
}

/// The statistics of a run that passed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Nodes.
    pub nodes: usize,
    /// Simulated time, in milliseconds.
    pub simulated_ms: u64,
    /// The number of operations, by the outcome that clients saw.
    pub operations: BTreeMap<String, u64>,
    /// Faults, by kind.
    pub faults: BTreeMap<String, u64>,
    /// Generations of the Cache that were seen.
    pub generations: u64,
    /// The number of trace events, and their combined hash.
    pub digest: (u64, u64),
}

/// Runs one simulation on its own thread. A seed is reproducible only as the first run of a process, because Tokio's
/// runtime ids differ in later runs.
///
/// # Errors
/// The first invariant that was violated.
///
/// # Panics
/// If a thread or a temporary directory cannot be created.
pub fn run(options: Options) -> Result<Report, Violation> {
    simulate(options, World::play)
}

fn simulate(
    options: Options,
    play: impl FnOnce(&mut World, &Options) -> Result<(), Violation> + Send + 'static,
) -> Result<Report, Violation> {
    let random = Random::new(options.seed);
    let _simulated = Simulated::begin(random.fork("entropy"));
    let body = move || {
        let mut world = World::new(&options, &random);
        let done = play(&mut world, &options);
        world.finish(done)
    };
    let thread = thread::Builder::new().name("sim".to_owned()).spawn(body).expect("a thread can be started");
    thread.join().unwrap_or_else(|reason| {
        let said = reason.downcast_ref::<String>().cloned();
        let detail = said.or_else(|| reason.downcast_ref::<&str>().map(|said| (*said).to_owned())).unwrap_or_default();
        Err(Violation { invariant: Invariant::NoPanic, detail })
    })
}

struct World {
    now_ns: u64,
    ticks: u64,
    net: Net,
    hosts: Vec<Host>,
    copies: Copies,
    newcomer: Option<Newcomer>,
    /// The faults of a run whose requests wait for their answers.
    nemesis: Option<Nemesis>,
    trial: Option<Trial>,
    lasting: Option<Lasting>,
    has_had_lasting: bool,
    /// When to check that the nodes keep working without name resolution.
    names_judged_ns: Option<u64>,
    clients: Clients,
    /// The watchers and subscribers, the job queue and the leaderboard, once the cluster has formed.
    streams: Option<Streams>,
    random: Random,
    trace: Trace,
    leaders: Leaders,
    states: States,
    view: Option<HeldView>,
    quotas: Quotas,
    ends: BTreeMap<(u64, u64), End>,
    faults: BTreeMap<String, u64>,
    generations: u64,
    /// Whether a disk was lost or corrupted, or a node was removed. A second such fault could destroy a majority.
    has_lost_disk: bool,
    /// The nodes whose disks may have failed. They are allowed to exit.
    may_end: Vec<bool>,
    rotten: Option<Place>,
    /// The node whose removal was requested. That happens at most once in a run.
    removed: Option<Place>,
    /// Whether that node has yet to exit.
    is_removal_pending: bool,
    /// When a leader may have taken the downtime from a wrong wall clock.
    clocks_asked_ns: Vec<u64>,
    home: tempfile::TempDir,
}

impl World {
    fn new(options: &Options, random: &Random) -> Self {
        let mut own = random.fork("world");
        let nodes = options.nodes.unwrap_or_else(|| *own.pick(&[1, 3, 3, 3, 3, 5]));
        let home = tempfile::tempdir().expect("a temporary directory");
        let net = Net::new(random.fork("network"), FINE, options.trace.clone());
        let hosts: Vec<Host> = (0..nodes)
            .map(|place| {
                let drift_ppm = i64::try_from(own.below(2_000)).expect("small") - 1_000;
                let host = Host::new(place, home.path(), random.fork(&format!("host {place}")), drift_ppm);
                net.name(host.address(), place);
                if options.has_rented_disks {
                    host.sync_time.rent();
                }
                host
            })
            .collect();
        let root_key = server::embed::root_key(SECRET);
        let clients = Clients::new(net.clone(), nodes, 6, &root_key, random.fork("clients"), options.trace.clone());
        Self {
            now_ns: 0,
            ticks: 0,
            net,
            hosts,
            copies: Copies::default(),
            newcomer: None,
            nemesis: None,
            trial: None,
            lasting: None,
            has_had_lasting: false,
            names_judged_ns: None,
            clients,
            streams: None,
            random: own,
            trace: options.trace.clone(),
            leaders: Leaders::default(),
            states: States::default(),
            view: None,
            quotas: Quotas::default(),
            ends: BTreeMap::new(),
            faults: BTreeMap::new(),
            generations: 0,
            has_lost_disk: false,
            may_end: vec![false; nodes],
            rotten: None,
            removed: None,
            is_removal_pending: false,
            clocks_asked_ns: Vec::new(),
            home,
        }
    }

    fn finish(mut self, done: Result<(), Violation>) -> Result<Report, Violation> {
        let newcomer = self.newcomer.as_mut().map(|newcomer| &mut newcomer.host);
        for host in self.hosts.iter_mut().chain(&mut self.copies.hosts).chain(newcomer) {
            host.end(&self.net, None);
        }
        done?;
        self.clients.counts.insert("Redis messages forwarded", self.net.forwarded());
        if let overtaken @ 1.. = self.hosts.iter().map(|host| host.sync_time.overtaken_writes()).sum() {
            self.clients.counts.insert("writes of the log overtaken", overtaken);
        }
        Ok(Report {
            nodes: self.hosts.len(),
            simulated_ms: self.now_ns / MS_NS,
            operations: self.clients.counts.iter().map(|(what, count)| ((*what).to_owned(), *count)).collect(),
            faults: self.faults,
            generations: self.generations,
            digest: self.trace.digest(),
        })
    }

    fn form_cluster(&mut self, has_sentinel: bool) -> Result<(), Violation> {
        for place in 0..self.hosts.len() {
            self.hosts[place].settings += if has_sentinel { SENTINEL } else { "" };
            self.hosts[place].format(place == 0);
            self.start(place);
        }
        self.await_all_serving("the cluster to form")
    }

    fn play(&mut self, options: &Options) -> Result<(), Violation> {
        let nodes = self.hosts.len();
        if self.random.fork("memory").chance(500) {
            for host in &mut self.hosts {
                // Only the reserve of quiet tenants is free.
                host.settings += "memory = '128MiB'\n";
                host.clocks.resident_mib.store(120, std::sync::atomic::Ordering::Relaxed);
            }
        }
        self.form_cluster(self.random.fork("sentinel").chance(500))?;
        let drawn_ms = *self.random.fork("patience").pick(&[None, None, None, None, Some(2_000), Some(5_000)]);
        self.clients.patience_ms = options.patience_ms.or(drawn_ms).filter(|ms| *ms > 0);
        for _ in 0..3 {
            self.make_tenant()?;
        }
        self.make_further_tenants()?;
        let until = self.now_ns + u64::try_from(options.duration.as_nanos()).expect("not for centuries");
        let mut nemesis = Nemesis::new(self.random.fork("nemesis"), &options.faults, self.now_ns, until);
        let (root_key, random) = (server::embed::root_key(SECRET), self.random.fork("streams"));
        self.streams = Some(Streams::new(self.net.clone(), nodes, root_key, random));
        while self.now_ns < until || self.is_in_lasting_trial() {
            if self.now_ns + BURST_LEAD_NS == nemesis.next_at() {
                self.clients.redis.burst(self.now_ns);
            }
            if let Some(fault) = nemesis.next(self.now_ns) {
                self.begin(fault, &mut nemesis.random);
            }
            self.tick(true)?;
        }
        self.end_faults();
        self.streams.iter().for_each(Streams::calm);
        self.await_all_serving("the cluster to serve again")?;
        while !self.clients.is_idle() {
            self.tick(false)?;
        }
        self.check_newcomer()?;
        self.check_contents()?;
        self.check_queues()?;
        self.clients.note_expiries(&self.clocks_asked_ns);
        let linearizable = self.clients.history.check();
        linearizable.map_err(|fault| Violation { invariant: Invariant::Linearizable, detail: fault.to_string() })?;
        self.check_streams()
    }

    /// Waits until the clients of [`Streams`] have finished, and takes their verdict.
    fn check_streams(&mut self) -> Result<(), Violation> {
        loop {
            if let Some(verdict) = self.streams.as_ref().and_then(|streams| streams.verdict.clone()) {
                self.clients.counts.extend(verdict?);
                return Ok(());
            }
            self.tick(false)?;
        }
    }

    /// Advances the whole simulation by one tick.
    fn tick(&mut self, clients_ask: bool) -> Result<(), Violation> {
        if let Some(mut nemesis) = self.nemesis.take() {
            nemesis.next(self.now_ns).into_iter().for_each(|fault| self.begin(fault, &mut nemesis.random));
            self.nemesis = Some(nemesis);
        }
        self.now_ns += TICK_NS;
        self.ticks += 1;
        self.net.set_now(self.now_ns);
        while let Some(entry) = self.ends.first_entry().filter(|entry| entry.key().0 <= self.now_ns) {
            let end = entry.remove();
            self.end(end);
        }
        let unix_ms = EPOCH_MS + self.now_ns / MS_NS;
        for host in self.hosts.iter_mut().chain(&mut self.copies.hosts) {
            host.tick(&self.net, TICK_NS, unix_ms);
        }
        let generations = self.hosts.iter().filter_map(|host| host.app()?.cache_generation());
        self.clients.redis.newest_generation = generations.fold(self.clients.redis.newest_generation, u64::max);
        self.clients.step(self.now_ns, clients_ask);
        if let Some(streams) = &mut self.streams {
            streams.step(self.now_ns);
        }
        for place in 0..self.hosts.len() {
            self.mind_end(place)?;
        }
        self.tick_newcomer()?;
        self.mind_copies()?;
        self.mind_names()?;
        self.mind_lasting()?;
        if let Some(finding) = self.clients.findings.first() {
            return Err(Violation { invariant: Invariant::Answers, detail: finding.clone() });
        }
        if self.ticks.is_multiple_of(LOOK_TICKS) {
            self.look()?;
        }
        if self.ticks.is_multiple_of(VIEW_TICKS) {
            self.hold_next_view()?;
        }
        Ok(())
    }

    /// Checks the held view, and takes one of the next node.
    fn hold_next_view(&mut self) -> Result<(), Violation> {
        self.view.take().map_or(Ok(()), HeldView::check)?;
        let host = &self.hosts[(self.ticks / VIEW_TICKS) as usize % self.hosts.len()];
        self.view = host.look(Embedded::cache_view).flatten().map(|view| HeldView::new(host.place, view));
        Ok(())
    }

    fn look(&mut self) -> Result<(), Violation> {
        self.mind_clocks();
        for host in &self.hosts {
            let Some((values, cache)) = host.look(Embedded::group_states) else { continue };
            for (store, standing) in std::iter::once((Store::Values, values)).chain(cache.map(|it| (Store::Cache, it)))
            {
                self.clients.redis.leads.insert((host.place, store), standing.is_leader);
                self.leaders.see(host.place, standing)?;
                self.states.see(host.place, standing)?;
                self.generations = self.generations.max(standing.generation);
            }
        }
        self.look_at_quotas()
    }

    fn mind_clocks(&mut self) {
        let knows = |host: &&Host| host.is_up() && host.has_served() && !host.is_paused && !host.is_suspended;
        let is_majority_away = 2 * self.hosts.iter().filter(knows).count() <= self.hosts.len();
        if is_majority_away && self.hosts.iter().any(Host::may_misjudge_downtime) {
            self.clocks_asked_ns.push(self.now_ns);
        }
    }

    /// The node that now leads the Value Store, in the newest term that a poll has seen a leader in.
    fn leader(&self) -> Option<Place> {
        let leads =
            |host: &&Host| host.look(Embedded::group_states).is_some_and(|(values, _)| self.leaders.is_newest(values));
        self.hosts.iter().find(leads).map(|host| host.place)
    }

    fn look_at_quotas(&mut self) -> Result<(), Violation> {
        for (index, tenant) in self.clients.tenants.iter().enumerate() {
            let Some(quota) = tenant.quota.filter(|_| tenant.deletion_called_ns.is_none()) else { continue };
            // The quota may change and change back between two polls, so compare the number of changes instead of the
            // quota.
            self.quotas.begin(index, tenant.quota_epoch);
            let (mut of_values, mut of_cache) = (Vec::new(), Vec::new());
            for host in &self.hosts {
                let shown = host.look(|app| (app.group_states(), app.usages(&tenant.key)));
                let Some(((in_values, in_cache), Some(usages))) = shown else { continue };
                let shown = |Usage { generation, term, index, bytes }, standing: Option<GroupState>| {
                    let leads = standing.is_some_and(|it| self.leaders.is_newest(it) && it.term == term);
                    (host.place, quotas::Shown { generation, index, usage_bytes: bytes, leads })
                };
                of_values.push(shown(usages.0, Some(in_values)));
                of_cache.extend(usages.1.map(|usage| shown(usage, in_cache)));
            }
            self.quotas.see(index, Store::Values, quota.0, &of_values)?;
            self.quotas.see(index, Store::Cache, quota.1, &of_cache)?;
        }
        Ok(())
    }

    /// Handles a process that has exited by itself.
    fn mind_end(&mut self, place: Place) -> Result<(), Violation> {
        let Some(reason) = self.hosts[place].ended() else { return Ok(()) };
        self.trace.note(self.now_ns, &format!("node {place} has ended: {}", redacted(&reason)));
        let is_rotten = self.rotten == Some(place);
        // An existing store or log opens on a full disk. A new one needs disk space.
        let lacks_room = (reason.contains(NO_ROOM) && !self.hosts[place].has_store())
            || NO_ROOM_FOR_LOG.iter().all(|part| reason.contains(part));
        let is_removed = self.removed == Some(place) && reason.contains(REMOVED);
        let may_end = reason.is_empty() || self.may_end[place] || is_rotten || is_removed || lacks_room;
        holds(may_end, Invariant::NoPanic, || format!("node {place} has ended by itself: {reason}"))?;
        self.hosts[place].end(&self.net, None);
        if is_rotten || is_removed {
            // Follow the documentation: empty the directory, and the machine joins as a new node.
            self.rotten = self.rotten.filter(|_| !is_rotten);
            self.hosts[place].wipe();
        }
        self.is_removal_pending &= !is_removed;
        self.may_end[place] = false;
        self.later(100, 1_500, End::Start(place));
        Ok(())
    }
}

/// Removes paths from an exit reason, because the temporary directory differs between runs.
fn redacted(reason: &str) -> String {
    reason.split_whitespace().filter(|word| !word.contains('/')).collect::<Vec<_>>().join(" ")
}
