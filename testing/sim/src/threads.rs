//! Schedules the blocking threads of one simulated process deterministically.
//!
//! They are real threads, because their work blocks. But only one runs at a time, and never concurrently with the
//! node's runtime. A thread yields when it waits for a [`Signal`]. Once per tick, the host resumes the threads in
//! creation order. So a thread takes at least a tick to respond, like a disk, and stopping a process's threads stalls
//! its disk. A thread also yields during a [slow sync](await_sync).

use std::{
    any::Any,
    cell::RefCell,
    io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use consensus::env::{Body, Boot, Env, Join, Signal};
use insidb_testkit::Random;
use tokio::runtime::Handle;

/// A thread that runs this long in real time is assumed to be blocked on a lock that a yielded thread holds, as with
/// two checkpoints of one engine. The other threads then continue, and it resumes whenever it gets the lock. Such a run
/// may not be reproducible.
const BLOCKED_AFTER: Duration = Duration::from_millis(500);

const BACKGROUND: &str = "background";

/// The panic payload that unwinds a killed thread.
struct Killed;

/// A process's clocks.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    /// The monotonic clock, in nanoseconds. It stops while the machine is suspended.
    pub(crate) monotonic_ns: AtomicU64,
    /// The boot clock, in nanoseconds. It also runs while the machine is suspended.
    pub(crate) boot_ns: AtomicU64,
    /// The wall clock, in milliseconds since the Unix epoch.
    pub(crate) unix_ms: AtomicU64,
    /// Changes whenever the machine loses its power.
    pub(crate) boot_id: AtomicU64,
    /// How long a long entry takes to apply, or 0 for a random time.
    pub(crate) long_apply_ms: AtomicU64,
    /// Whether work of low priority, such as a checkpoint, gets no turn.
    pub(crate) holds_background: AtomicBool,
    /// The resident memory that the machine's process sees.
    pub(crate) resident_mib: AtomicU64,
}

/// The environment of one process: its threads, clocks and randomness.
#[derive(Clone, Debug)]
pub(crate) struct Threads(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    clocks: Arc<Clocks>,
    random: Mutex<Random>,
    slots: Mutex<Vec<Arc<Slot>>>,
    panicked: AtomicBool,
}

#[derive(Debug)]
struct Slot {
    name: String,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
struct State {
    turn: Turn,
    waits_for: Option<Arc<Flag>>,
    until_ns: Option<u64>,
    is_syncing: bool,
    killed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    Waiting,
    Running,
    Ended,
}

thread_local! {
    static OWN: RefCell<Option<(Threads, Arc<Slot>)>> = const { RefCell::new(None) };
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Lets time pass for the current thread. The runtime's own thread cannot wait.
pub(crate) fn await_sync(time: Duration) {
    if let Some((threads, slot)) = OWN.with_borrow(Clone::clone) {
        lock(&slot.state).is_syncing = true;
        threads.signal().wait(Some(time));
        lock(&slot.state).is_syncing = false;
    }
}

impl Threads {
    pub(crate) fn new(clocks: Arc<Clocks>, random: Random) -> Self {
        let shared =
            Shared { clocks, random: Mutex::new(random), slots: Mutex::default(), panicked: AtomicBool::new(false) };
        Self(Arc::new(shared))
    }

    fn now_ns(&self) -> u64 {
        self.0.clocks.monotonic_ns.load(Ordering::Relaxed)
    }

    /// Gives each runnable thread one turn. Returns whether any ran.
    pub(crate) fn run(&self) -> bool {
        let slots = lock(&self.0.slots).clone();
        let now = self.now_ns();
        let mut ran = false;
        let holds_background = self.0.clocks.holds_background.load(Ordering::Relaxed);
        for slot in &slots {
            if slot.is_ready(now) && !(holds_background && slot.name == BACKGROUND) {
                slot.give_turn();
                ran = true;
            }
        }
        lock(&self.0.slots).retain(|slot| lock(&slot.state).turn != Turn::Ended);
        ran
    }

    /// As [`Threads::run`], while the runtime blocks. No time passes then, so slow syncs end at once.
    fn run_without_time(&self) -> bool {
        for slot in lock(&self.0.slots).iter() {
            let mut state = lock(&slot.state);
            state.until_ns = if state.is_syncing { Some(0) } else { state.until_ns };
        }
        self.run()
    }

    /// Terminates all threads immediately.
    pub(crate) fn kill(&self) {
        let slots = std::mem::take(&mut *lock(&self.0.slots));
        for slot in &slots {
            lock(&slot.state).killed = true;
        }
        // One thread may hold a lock that another waits for.
        while slots.iter().any(|slot| lock(&slot.state).turn != Turn::Ended) {
            slots.iter().for_each(|slot| slot.give_turn());
        }
    }

    /// Whether a thread has panicked.
    pub(crate) fn has_panicked(&self) -> bool {
        self.0.panicked.load(Ordering::Relaxed)
    }

    fn start(&self, name: &str, body: Body) -> io::Result<Arc<Slot>> {
        let state = State { turn: Turn::Waiting, waits_for: None, until_ns: None, is_syncing: false, killed: false };
        let slot = Arc::new(Slot { name: name.to_owned(), state: Mutex::new(state), changed: Condvar::new() });
        let (threads, own) = (self.clone(), slot.clone());
        // Tokio uses the virtual clock only inside the runtime's context, so the thread must enter it.
        let runtime = Handle::try_current().ok();
        thread::Builder::new().name(format!("sim-{name}")).spawn(move || {
            let _inside = runtime.as_ref().map(Handle::enter);
            OWN.set(Some((threads.clone(), own.clone())));
            own.await_turn();
            let ended = catch_unwind(AssertUnwindSafe(|| {
                if !lock(&own.state).killed {
                    body();
                }
            }));
            if ended.is_err_and(|reason: Box<dyn Any + Send>| !reason.is::<Killed>()) {
                threads.0.panicked.store(true, Ordering::Relaxed);
            }
            OWN.set(None);
            lock(&own.state).turn = Turn::Ended;
            own.changed.notify_all();
        })?;
        lock(&self.0.slots).push(slot.clone());
        Ok(slot)
    }
}

impl Slot {
    fn is_ready(&self, now_ns: u64) -> bool {
        let state = lock(&self.state);
        let raised = state.waits_for.as_ref().is_none_or(|flag| *lock(&flag.0));
        state.turn == Turn::Waiting && (state.killed || raised || state.until_ns.is_some_and(|until| until <= now_ns))
    }

    /// Lets the thread run until it waits again or ends.
    fn give_turn(&self) {
        let mut state = lock(&self.state);
        if state.turn == Turn::Ended {
            return;
        }
        state.turn = Turn::Running;
        self.changed.notify_all();
        let running = |state: &mut State| state.turn == Turn::Running;
        let waited = self.changed.wait_timeout_while(state, BLOCKED_AFTER, running);
        drop(waited.unwrap_or_else(PoisonError::into_inner));
    }

    fn await_turn(&self) {
        let waiting = |state: &mut State| state.turn != Turn::Running;
        drop(self.changed.wait_while(lock(&self.state), waiting).unwrap_or_else(PoisonError::into_inner));
    }
}

/// A signal in the simulator.
#[derive(Debug)]
struct Flag(Mutex<bool>);

/// [`Flag`], as the code under test holds it.
#[derive(Debug)]
struct SimSignal {
    flag: Arc<Flag>,
    threads: Threads,
}

impl Signal for SimSignal {
    fn raise(&self) {
        *lock(&self.flag.0) = true;
    }

    fn wait(&self, timeout: Option<Duration>) -> bool {
        if std::mem::take(&mut *lock(&self.flag.0)) {
            return true;
        }
        let Some((threads, slot)) = OWN.with_borrow(Clone::clone) else {
            // This is the runtime's own thread, which blocks only during a graceful shutdown. Run the other threads
            // while it waits.
            while !std::mem::take(&mut *lock(&self.flag.0)) {
                assert!(self.threads.run_without_time(), "the runtime waits for a signal that nobody raises");
            }
            return true;
        };
        if thread::panicking() {
            return true;
        }
        {
            let mut state = lock(&slot.state);
            state.waits_for = Some(self.flag.clone());
            state.until_ns = timeout
                .map(|timeout| threads.now_ns().saturating_add(u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX)));
            state.turn = Turn::Waiting;
            slot.changed.notify_all();
        }
        slot.await_turn();
        if lock(&slot.state).killed {
            resume_unwind(Box::new(Killed));
        }
        std::mem::take(&mut *lock(&self.flag.0))
    }
}

struct Running {
    threads: Threads,
    slot: Arc<Slot>,
}

impl Join for Running {
    fn join(self: Box<Self>) {
        while lock(&self.slot.state).turn != Turn::Ended {
            assert!(self.threads.run_without_time(), "nobody raises what thread {:?} waits for", self.slot.name);
        }
    }
}

impl Env for Threads {
    fn spawn(&self, name: &str, body: Body) -> io::Result<Box<dyn Join>> {
        let slot = self.start(name, body)?;
        Ok(Box::new(Running { threads: self.clone(), slot }))
    }

    fn run_blocking(&self, body: Body) {
        drop(self.start("blocking", body).expect("a thread can be started"));
    }

    fn run_in_background(&self, body: Body) {
        drop(self.start(BACKGROUND, body).expect("a thread can be started"));
    }

    fn signal(&self) -> Arc<dyn Signal> {
        Arc::new(SimSignal { flag: Arc::new(Flag(Mutex::new(false))), threads: self.clone() })
    }

    fn monotonic(&self) -> Duration {
        Duration::from_nanos(self.now_ns())
    }

    fn boottime(&self) -> Duration {
        Duration::from_nanos(self.0.clocks.boot_ns.load(Ordering::Relaxed))
    }

    fn unix_ms(&self) -> u64 {
        self.0.clocks.unix_ms.load(Ordering::Relaxed)
    }

    fn boot(&self) -> Option<Boot> {
        Some(Boot { id: self.0.clocks.boot_id.load(Ordering::Relaxed).into(), uptime: self.boottime() })
    }

    fn resident_bytes(&self) -> Option<usize> {
        Some((self.0.clocks.resident_mib.load(Ordering::Relaxed) as usize) << 20)
    }

    fn long_apply_time(&self) -> Option<Duration> {
        if let ms @ 1.. = self.0.clocks.long_apply_ms.load(Ordering::Relaxed) {
            return Some(Duration::from_millis(ms));
        }
        let mut random = lock(&self.0.random);
        let ms_max = if random.chance(250) { 1_200 } else { 60 };
        Some(Duration::from_millis(random.below(ms_max)))
    }

    fn random_u64(&self) -> u64 {
        lock(&self.0.random).next()
    }
}
