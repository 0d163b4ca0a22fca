//! One simulated machine: its disk, its clocks, and its node's process.
//!
//! Each process has its own runtime with virtual time, which the host runs for one time slice per tick. Ready tasks run
//! immediately, and time jumps from timer to timer. A paused process gets no slices, and its clock has advanced when it
//! resumes. The monotonic clock of a suspended machine stops. A fast clock gains a little in each slice.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use insidb_testkit::Random;
use server::embed::{self, Embedded, World};
use storage::fs::{Disk as _, faulty::FaultyDisk};
use storage::volume::Balance;
use tokio::{runtime::Runtime, sync::oneshot};
use uuid::Uuid;

use crate::{
    destination::Shelf,
    disk::{Life, SyncTime, rot},
    network::{Net, Place, SimNetwork},
    threads::{Clocks, Threads},
};

mod copy;

const MS_NS: u64 = 1_000_000;
/// How often a started node is polled for readiness.
const LOOK: Duration = Duration::from_millis(5);
/// The instance secret of all nodes.
pub(crate) const SECRET: &str = "a simulated cluster's secret, of no use anywhere else";
/// The settings of every node. Redis clients reach the Cache by `SELECT 1`.
const ALWAYS: &str = "peer_address = '127.0.0.1:1'\nlog_level = 'off'\nnew_key_cache_databases = [1]\n";
/// Small thresholds, so that checkpoints, backpressure, snapshots and log segment rotation all happen within a run.
const SMALL: &str = "checkpoint_bytes = 65536\ncheckpoint_interval_ms = 1500\n\
    values_dirty_bytes_max = 1048576\n\
    log_segment_bytes = 1048576\nlog_tail_bytes = 16384\nmax_value_size = 16384\nbody_bytes_in_flight_max = 4194304\n\
    request_timeout_ms = 3000\n";
/// The defaults, which allow values of 1 MiB, with a log that takes less memory.
pub(crate) const USUAL: &str = "log_segment_bytes = 4194304\n";
/// The settings with which a node assumes that its Redis clients can find another node. It opens neither port.
pub(crate) const SENTINEL: &str = "resp_address = \"127.0.0.1:2\"\nsentinel_address = \"127.0.0.1:3\"\n";

/// The status of a process.
#[derive(Default)]
struct Fate {
    app: Option<Arc<Embedded>>,
    /// The reason why the node exited by itself. Empty after a graceful shutdown.
    ended: Option<String>,
    /// The last reason why it was not ready.
    missing: String,
}

struct Process {
    runtime: Runtime,
    threads: Threads,
    life: Life,
    fate: Arc<Mutex<Fate>>,
    stop: Option<oneshot::Sender<()>>,
    has_served: Arc<AtomicBool>,
}

/// A machine.
pub(crate) struct Host {
    pub(crate) place: Place,
    /// The node's configuration file, apart from its directory and its peers.
    pub(crate) settings: String,
    /// Where its backups go, if it makes any.
    pub(crate) destination: Option<Arc<Shelf>>,
    /// The address at which the other nodes reach it.
    address: String,
    /// How often its address has changed.
    moves: u64,
    pub(crate) disk: FaultyDisk,
    /// The size of the disk, if it has one.
    volume_bytes: Option<u64>,
    pub(crate) sync_time: SyncTime,
    home: PathBuf,
    /// The id of the node on its disk.
    node: u64,
    /// How often the disk was wiped. Each wipe gives the host a new node id.
    wipes: u64,
    pub(crate) clocks: Arc<Clocks>,
    /// The machine's local time, and how much of it the runtime has been given.
    local_ns: u64,
    given_ms: u64,
    /// The total time spent suspended, which the monotonic clock does not count.
    suspended_ms: u64,
    drift_ppm: i64,
    wall_offset_ms: i64,
    /// Whether the wall clock was ever set wrong, and whether the machine has rebooted since its node last served.
    was_clock_wrong: bool,
    has_rebooted: bool,
    random: Random,
    starts: u64,
    process: Option<Process>,
    pub(crate) is_paused: bool,
    pub(crate) is_suspended: bool,
    pub(crate) is_disk_stalled: bool,
}

impl Host {
    pub(crate) fn new(place: Place, home: &Path, random: Random, drift_ppm: i64) -> Self {
        Self {
            place,
            settings: SMALL.to_owned(),
            destination: None,
            address: format!("node{place}:8082"),
            moves: 0,
            disk: FaultyDisk::new(),
            volume_bytes: None,
            sync_time: SyncTime::new(random.fork("syncs")),
            home: home.to_owned(),
            node: 1 + place as u64,
            wipes: 0,
            clocks: Arc::new(Clocks { boot_id: ((place as u64) << 32).into(), ..Clocks::default() }),
            // Each machine's clock starts at a different value.
            local_ns: (place as u64 + 1) * 1_000_000 * MS_NS,
            given_ms: (place as u64 + 1) * 1_000_000,
            suspended_ms: 0,
            drift_ppm,
            wall_offset_ms: 0,
            was_clock_wrong: false,
            has_rebooted: false,
            random,
            starts: 0,
            process: None,
            is_paused: false,
            is_suspended: false,
            is_disk_stalled: false,
        }
    }

    /// The node's id, which changes with each wipe of the disk.
    pub(crate) fn node(&self) -> u64 {
        self.node
    }

    /// The address at which the other nodes reach this one.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Gives the stopped machine a new socket address, and a new name unless `keeps_name`. The old ones become
    /// unreachable.
    pub(crate) fn change_address(&mut self, net: &Net, keeps_name: bool) {
        assert!(self.process.is_none());
        if !keeps_name {
            self.moves += 1;
            net.unname(&self.address);
            self.address = format!("node{}-{}:8082", self.place, self.moves);
        }
        net.name(&self.address, self.place);
    }

    fn data_dir(&self) -> PathBuf {
        self.home.join(format!("{}-{}", self.place, self.wipes))
    }

    /// Makes the data directory of the node that the host will run.
    pub(crate) fn format(&self, founds: bool) {
        embed::create_data_dir(&self.data_dir(), Uuid::from_u128(7), self.node(), founds).expect("an empty directory");
        std::fs::create_dir_all(self.data_dir().join("store")).expect("an empty directory");
        self.disk.create_dir(&self.data_dir()).expect("an empty disk");
    }

    /// Starts the process, with `join` as the addresses of the cluster.
    pub(crate) fn start(&mut self, net: &Net, join: &[String]) {
        assert!(self.process.is_none());
        self.starts += 1;
        net.plug_in(self.place);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime needs nothing");
        let threads = Threads::new(self.clocks.clone(), self.random.fork(&format!("process {}", self.starts)));
        let life = Life::new(&self.disk, self.sync_time.clone());
        let fate = Arc::<Mutex<Fate>>::default();
        let has_served = Arc::<AtomicBool>::default();
        let (stop, stopped) = oneshot::channel();
        let (dir, rest) = (self.data_dir(), &self.settings);
        let settings = format!("data_dir = {dir:?}\njoin = {join:?}\n{ALWAYS}{rest}");
        let world = World {
            disk: Arc::new(life.clone()),
            env: Arc::new(threads.clone()),
            network: Box::new(SimNetwork { net: net.clone(), place: self.place }),
            address: self.address.clone(),
        };
        let (net, place, own_fate, served) = (net.clone(), self.place, fate.clone(), has_served.clone());
        let destination = self.destination.clone().map(|shelf| shelf as _);
        runtime.spawn(async move {
            let ended = match Embedded::start_with(&settings, SECRET, world, destination).await {
                Ok(app) => run(app, &net, place, &own_fate, &served, stopped).await,
                Err(error) => format!("{error:#}"),
            };
            own_fate.lock().unwrap_or_else(PoisonError::into_inner).ended = Some(ended);
        });
        self.process = Some(Process { runtime, threads, life, fate, stop: Some(stop), has_served });
    }

    /// Runs the process for one tick of `tick_ns` nanoseconds.
    pub(crate) fn tick(&mut self, net: &Net, tick_ns: u64, unix_ms: u64) {
        let drift = i64::try_from(tick_ns).expect("short") * self.drift_ppm / 1_000_000;
        self.local_ns = self.local_ns.saturating_add_signed(i64::try_from(tick_ns).expect("short") + drift);
        if self.is_suspended {
            let missed_ms = self.local_ns / MS_NS - self.given_ms;
            self.given_ms += missed_ms;
            self.suspended_ms += missed_ms;
            net.lose_requests(self.place);
            return;
        }
        let Some(process) = self.process.as_ref().filter(|_| !self.is_paused) else {
            if self.process.is_none() {
                net.refuse(self.place);
            }
            return;
        };
        let due_ms = self.local_ns / MS_NS - self.given_ms;
        if due_ms == 0 {
            return;
        }
        self.given_ms += due_ms;
        self.clocks.unix_ms.store(unix_ms.saturating_add_signed(self.wall_offset_ms), Ordering::Relaxed);
        // Set the clocks to the time that the runtime will show when the process resumes.
        let (missed_ms, boot_ms) = (due_ms.saturating_sub(2), self.given_ms - due_ms.min(2));
        self.clocks.boot_ns.store(boot_ms * MS_NS, Ordering::Relaxed);
        self.clocks.monotonic_ns.store((boot_ms - self.suspended_ms) * MS_NS, Ordering::Relaxed);
        if !self.is_disk_stalled {
            process.threads.run();
        }
        let place = self.place;
        process.runtime.block_on(async {
            if missed_ms > 0 {
                // The process was paused, so all timers that it missed fire at once.
                tokio::time::advance(Duration::from_millis(missed_ms)).await;
            }
            net.receive(place);
            tokio::time::sleep(Duration::from_millis(due_ms - missed_ms)).await;
        });
    }

    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Whether the process has served since its start.
    pub(crate) fn has_served(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.has_served.load(Ordering::Relaxed))
    }

    /// Whether the process runs on a replaced disk, and has not served yet.
    pub(crate) fn is_joining(&self) -> bool {
        self.wipes > 0 && self.is_up() && !self.has_served()
    }

    /// The last reason why the process was not ready.
    pub(crate) fn missing(&self) -> String {
        let process = self.process.as_ref();
        process
            .map(|process| process.fate.lock().unwrap_or_else(PoisonError::into_inner).missing.clone())
            .unwrap_or_default()
    }

    /// The node, while its process runs and has started.
    pub(crate) fn app(&self) -> Option<Arc<Embedded>> {
        let fate = self.process.as_ref()?.fate.lock().unwrap_or_else(PoisonError::into_inner);
        fate.app.clone()
    }

    /// Calls `look` on the running node, inside its runtime so that it sees the process's clock.
    pub(crate) fn look<T>(&self, look: impl FnOnce(&Embedded) -> T) -> Option<T> {
        let _inside = self.process.as_ref()?.runtime.enter();
        self.app().map(|app| look(&app))
    }

    /// The reason why the process exited by itself, if it has. Empty after a graceful shutdown, and after a scheduled
    /// crash of the machine.
    pub(crate) fn ended(&self) -> Option<String> {
        let process = self.process.as_ref()?;
        if process.life.is_dead() {
            return Some(String::new());
        }
        if process.threads.has_panicked() {
            return Some("a thread has panicked".to_owned());
        }
        process.fate.lock().unwrap_or_else(PoisonError::into_inner).ended.clone()
    }

    /// Requests a graceful shutdown.
    pub(crate) fn stop(&mut self) {
        if let Some(stop) = self.process.as_mut().and_then(|process| process.stop.take()) {
            let _ = stop.send(());
        }
    }

    /// Kills the process. With `torn`, the machine crashes too and may lose unsynced data.
    pub(crate) fn end(&mut self, net: &Net, torn: Option<u64>) {
        let Some(process) = self.process.take() else { return };
        self.has_rebooted &= !process.has_served.load(Ordering::Relaxed);
        if torn.is_some() || process.life.is_dead() {
            self.has_rebooted = true;
            self.clocks.boot_id.fetch_add(1, Ordering::Relaxed);
        }
        // The scheduled failure applied to this process only.
        self.disk.fail_sync_at(u64::MAX, io::ErrorKind::Other);
        match torn {
            Some(seed) => process.life.crash(seed),
            None => process.life.kill(),
        }
        net.unplug(self.place);
        let Process { runtime, threads, fate, .. } = process;
        let app = fate.lock().unwrap_or_else(PoisonError::into_inner).app.take();
        {
            let _inside = runtime.enter();
            drop(app);
        }
        // Drop the tasks first. That tells the threads to end, and the remaining ones are killed.
        drop(runtime);
        threads.kill();
        (self.is_paused, self.is_suspended, self.is_disk_stalled) = (false, false, false);
    }

    /// Crashes the machine after this many more disk operations.
    pub(crate) fn crash_after(&self, operations: u64, torn: u64) {
        if let Some(process) = &self.process {
            process.life.crash_after(operations, torn);
        }
    }

    /// Makes one disk operation fail, after this many more.
    pub(crate) fn fail_after(&self, operations: u64) {
        if let Some(process) = &self.process {
            process.life.fail_after(operations);
        }
    }

    /// Makes a future sync fail. The operating system then marks pages as clean although they never reached the disk.
    pub(crate) fn fail_sync_after(&self, syncs: u64) {
        self.disk.fail_sync_at(self.disk.syncs() + syncs, io::ErrorKind::Other);
    }

    /// Cancels the faults that `crash_after` and `fail_after` scheduled. One from `fail_sync_after` stays scheduled.
    pub(crate) fn disarm(&self) {
        if let Some(process) = &self.process {
            process.life.disarm();
        }
    }

    /// Limits the disk to its present usage plus `room_bytes`. `None` lifts the limit.
    pub(crate) fn limit_disk(&self, room_bytes: Option<u64>) {
        let limit = room_bytes.map(|room| self.disk.used_bytes() + room);
        self.disk.set_capacity(limit.into_iter().chain(self.volume_bytes).min());
    }

    pub(crate) fn set_volume(&mut self, bytes: u64) {
        self.volume_bytes = Some(bytes);
        self.limit_disk(None);
    }

    /// Whether the running node's ledger has all files on its disk, apart from the few blocks of the group's time.
    pub(crate) fn is_ledger_right(&self) -> bool {
        let counted = |it: Balance| it.log() + it.store() + it.scratch() + it.ballast();
        self.look(Embedded::volume).is_none_or(|balance| self.disk.used_bytes().abs_diff(counted(balance)) <= 16 << 10)
    }

    /// Flips one bit in the files of the stopped node.
    pub(crate) fn rot(&mut self) -> Option<PathBuf> {
        let dirs = [self.data_dir().join("log"), self.data_dir().join("store")];
        rot(&self.disk, &dirs, &mut self.random).expect("the disk works")
    }

    /// Replaces the disk with an empty one. The host then runs a new node.
    pub(crate) fn wipe(&mut self) {
        assert!(self.process.is_none());
        self.wipes += 1;
        self.node += 100;
        self.disk = FaultyDisk::new();
        self.format(false);
    }

    /// Whether the disk has the store of the node that the host runs.
    pub(crate) fn has_store(&self) -> bool {
        self.disk.list(&self.data_dir().join("store")).is_ok_and(|names| !names.is_empty())
    }

    /// Sets the wall clock's offset from the true time.
    pub(crate) fn set_wall_clock(&mut self, offset_ms: i64) {
        self.wall_offset_ms = offset_ms;
        self.was_clock_wrong |= offset_ms != 0;
    }

    /// Sets a wrong wall clock that excuses nothing, because a reachable machine has the right time.
    pub(crate) fn set_outvoted_wall_clock(&mut self, offset_ms: i64) {
        self.wall_offset_ms = offset_ms;
    }

    /// Corrects the wall clock. The node's saved time rests on the wrong one until it saves again.
    pub(crate) fn correct_outvoted_wall_clock(&mut self) {
        self.was_clock_wrong |= std::mem::take(&mut self.wall_offset_ms) != 0;
    }

    /// Whether the node may count its downtime by a wall clock that is or was wrong.
    pub(crate) fn may_misjudge_downtime(&self) -> bool {
        self.was_clock_wrong && self.has_rebooted && !self.has_served()
    }
}

/// Runs a node until it is stopped or fails, and returns the reason.
async fn run(
    app: Embedded,
    net: &Net,
    place: Place,
    fate: &Mutex<Fate>,
    served: &AtomicBool,
    stopped: oneshot::Receiver<()>,
) -> String {
    let app = Arc::new(app);
    fate.lock().unwrap_or_else(PoisonError::into_inner).app = Some(app.clone());
    net.serve_clients(place, Some(app.clone()));
    let serves = async {
        while let Some(missing) = app.missing().await {
            fate.lock().unwrap_or_else(PoisonError::into_inner).missing = missing;
            tokio::time::sleep(LOOK).await;
        }
        served.store(true, Ordering::Relaxed);
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        fault = app.fault() => return fault,
        () = serves => {}
        _ = stopped => {}
    }
    net.serve_clients(place, None);
    fate.lock().unwrap_or_else(PoisonError::into_inner).app = None;
    let mut app = app;
    loop {
        // Requests in flight also hold references to the node.
        match Arc::try_unwrap(app) {
            Ok(app) => return app.stop().await.err().map(|error| format!("{error:#}")).unwrap_or_default(),
            Err(held) => app = held,
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
