//! Measures pauses of the machine, so that a test can tell them from faults of the nodes.
//!
//! A host can stop a virtual processor or disk for a while, and other programs can take the processors. A node then misses
//! deadlines or loses its lease, and is right to say so. One probe on each processor notes how late it wakes and how long it
//! is kept from a short computation. One more probe notes how long a sync takes.

use std::{
    os::unix::fs::FileExt,
    sync::{Arc, LazyLock, Mutex},
    thread,
    time::{Duration, Instant},
};

use crate::{PATIENCE, wait_for};

/// Half of the shortest deadline of a command. Shorter pauses are not noted.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// How long nodes take to recover from a pause: they elect a leader, and renew their leases.
const RECOVERY: Duration = Duration::from_secs(3);
const PROCESSOR_INTERVAL: Duration = Duration::from_millis(10);
/// A thread that only wakes is served first even on a crowded processor, so each twentieth step computes for this long.
const COMPUTATION: Duration = Duration::from_millis(15);
const DISK_INTERVAL: Duration = Duration::from_millis(50);
/// A machine may pause in so many rounds, or in all rounds of a minute if those are more.
const ROUNDS_MAX: usize = 5;

/// The result of one round of a test, or an error that a pause of the machine would explain.
pub type Round<T = ()> = Result<T, String>;

/// Runs a round of a test. An error fails the test, unless the machine was seen to pause: then the round runs again.
#[track_caller]
pub fn undisturbed<T>(round: impl FnMut() -> Round<T>) -> T {
    undisturbed_by(PAUSE_MIN, round)
}

/// As [`undisturbed`], for errors that only a pause of at least this length explains.
#[track_caller]
#[allow(clippy::print_stdout, reason = "for whoever reads the test's output")]
pub fn undisturbed_by<T>(pause_min: Duration, mut round: impl FnMut() -> Round<T>) -> T {
    watch();
    let (deadline, mut rounds) = (Instant::now() + 2 * PATIENCE, 0);
    loop {
        let began = Instant::now();
        let error = match round() {
            Ok(result) => return result,
            Err(error) => error,
        };
        let pause = longest_since(began);
        assert!(pause >= pause_min, "{error}; the machine did not pause for {pause_min:?}");
        rounds += 1;
        assert!(
            rounds < ROUNDS_MAX || Instant::now() < deadline,
            "{error}; all {rounds} rounds had a pause and an error"
        );
        println!("the machine paused for {pause:?}, so a round is repeated: {error}");
    }
}

/// Starts the probes, so that a pause before the first round counts too.
pub fn watch() {
    LazyLock::force(&PROBES);
}

/// The longest pause that can have affected the nodes since `began`.
fn longest_since(began: Instant) -> Duration {
    let now = Instant::now();
    let longest = |probe: &Arc<Mutex<Probe>>| {
        // A probe notes a pause when it has ended.
        wait_for("the end of a pause", || {
            let probe = probe.lock().unwrap();
            let recent = probe.pauses.iter().filter(|(ended, _)| *ended + RECOVERY >= began);
            (probe.seen >= now).then(|| recent.map(|(_, length)| *length).max().unwrap_or_default())
        })
    };
    PROBES.iter().map(longest).max().unwrap()
}

struct Probe {
    /// When it has last run.
    seen: Instant,
    /// The end and the length of each pause.
    pauses: Vec<(Instant, Duration)>,
}

static PROBES: LazyLock<Vec<Arc<Mutex<Probe>>>> = LazyLock::new(|| {
    let file = tempfile::tempfile().unwrap();
    let sync = move |_| {
        file.write_all_at(b"x", 0).and_then(|()| file.sync_all()).unwrap();
        Duration::ZERO
    };
    let compute = |step: u64| if step.is_multiple_of(20) { compute() } else { Duration::ZERO };
    let processors = processors().into_iter().map(|processor| probe(processor, PROCESSOR_INTERVAL, compute));
    processors.chain([probe(None, DISK_INTERVAL, sync)]).collect()
});

/// Spins until this thread has run for [`COMPUTATION`]. A gap between two readings of the clock does not count.
fn compute() -> Duration {
    let (mut ran, mut last) = (Duration::ZERO, Instant::now());
    while ran < COMPUTATION {
        let now = Instant::now();
        (ran, last) = (ran + (now - last).min(Duration::from_micros(20)), now);
    }
    ran
}

/// Repeats `step` until the process ends, and notes when it is late. It gets its number, and returns the time that it may take.
fn probe(
    processor: Option<usize>,
    interval: Duration,
    step: impl Fn(u64) -> Duration + Send + 'static,
) -> Arc<Mutex<Probe>> {
    let probe = Arc::new(Mutex::new(Probe { seen: Instant::now(), pauses: Vec::new() }));
    let shared = probe.clone();
    thread::spawn(move || {
        processor.into_iter().for_each(pin);
        for number in 1.. {
            thread::sleep(interval);
            let expected = interval + step(number);
            let (mut probe, now) = (shared.lock().unwrap(), Instant::now());
            let late = (now - probe.seen).saturating_sub(expected);
            probe.seen = now;
            probe.pauses.extend((late >= PAUSE_MIN).then_some((now, late)));
        }
    });
    probe
}

#[cfg(target_os = "linux")]
fn processors() -> Vec<Option<usize>> {
    let allowed = rustix::thread::sched_getaffinity(None).unwrap();
    (0..rustix::thread::CpuSet::MAX_CPU).filter(|processor| allowed.is_set(*processor)).map(Some).collect()
}

#[cfg(target_os = "linux")]
fn pin(processor: usize) {
    let mut only = rustix::thread::CpuSet::new();
    only.set(processor);
    rustix::thread::sched_setaffinity(None, &only).unwrap();
}

/// Other systems do not pin threads, so one probe runs on any processor.
#[cfg(not(target_os = "linux"))]
fn processors() -> Vec<Option<usize>> {
    vec![None]
}

#[cfg(not(target_os = "linux"))]
fn pin(_: usize) {}
