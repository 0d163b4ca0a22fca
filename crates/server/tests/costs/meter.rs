//! Follows the allocations of one request.

use std::sync::{
    Arc, Mutex, Once,
    atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering::Relaxed},
};

use platform::allocator::Counting;
use server::embed::Embedded;
use tracking_allocator::{AllocationGroupId, AllocationGroupToken, AllocationRegistry, AllocationTracker, Allocator};

#[global_allocator]
static ALLOCATOR: Counting<Allocator<std::alloc::System>> = Counting(Allocator::system());

/// What a running request may hold beyond its reservations: its connection's buffers, and the copies of one value.
const UNRESERVED_BYTES_MAX: i64 = 5 << 20;
/// What it may reserve beyond twice its allocations: the value that it is about to read, or the reports of other nodes.
const UNUSED_BYTES_MAX: i64 = 5 << 20;
/// The most work between two checkpoints. Reading a row takes a few allocations, and each counts as one step, and one more for
/// each [`STEP_BYTES`].
const SLICE_STEPS_MAX: u64 = 16_000;
const STEP_BYTES: usize = 4_096;

/// The node and the allocation group that are measured.
static NODE: Mutex<Option<Arc<Embedded>>> = Mutex::new(None);
static GROUP: AtomicUsize = AtomicUsize::new(0);
static LIVE_BYTES: AtomicI64 = AtomicI64::new(0);
static ALL_STEPS: AtomicU64 = AtomicU64::new(0);
/// The maximums so far. That of the reservations counts, because the log and the client keep what a request leaves.
static RESERVED_BYTES: AtomicI64 = AtomicI64::new(0);
static UNRESERVED_BYTES: AtomicI64 = AtomicI64::new(0);
/// The most that the request has allocated at once, and the most that it has reserved for computing.
static PEAK_BYTES: [AtomicI64; 2] = [const { AtomicI64::new(0) }; 2];
static SLICE_STEPS: AtomicU64 = AtomicU64::new(0);

/// The large allocations of the measured requests, and those of all other threads.
pub(crate) static COPIES: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];
const COPY_BYTES_MIN: usize = 1 << 20;
/// The stored values of each [marked](marked_bytes) length that are alive.
pub(crate) static MARKED: [AtomicI64; 8] = [const { AtomicI64::new(0) }; 8];
const MARKED_BYTES_MIN: usize = 70_000;

/// A length that nothing else has.
pub(crate) fn marked_bytes(mark: usize) -> usize {
    MARKED_BYTES_MIN + 64 * mark
}

/// A stored value is allocated together with the two counts of its `Arc`.
fn count_marked(allocated_bytes: usize, change: i64) {
    let beyond = allocated_bytes.wrapping_sub(MARKED_BYTES_MIN + 2 * size_of::<usize>());
    if let Some(count) = MARKED.get(beyond / 64).filter(|_| beyond.is_multiple_of(64)) {
        count.fetch_add(change, Relaxed);
    }
}

struct Tracker;

impl AllocationTracker for Tracker {
    fn allocated(&self, _: usize, bytes: usize, _: usize, group: AllocationGroupId) {
        let is_elsewhere = group.as_usize().get() != GROUP.load(Relaxed);
        count_marked(bytes, 1);
        if bytes >= COPY_BYTES_MIN {
            COPIES[usize::from(is_elsewhere)].fetch_add(1, Relaxed);
        }
        if is_elsewhere {
            return;
        }
        let steps = 1 + (bytes / STEP_BYTES) as u64;
        ALL_STEPS.fetch_add(steps, Relaxed);
        SLICE_STEPS.fetch_max(fair::probe::add_work(steps), Relaxed);
        let live_bytes = LIVE_BYTES.fetch_add(bytes as i64, Relaxed) + bytes as i64;
        if PEAK_BYTES[0].fetch_max(live_bytes, Relaxed) < live_bytes || ALL_STEPS.load(Relaxed).is_multiple_of(64) {
            let node = NODE.lock().unwrap();
            let ledger = node.as_ref().unwrap().ledger();
            PEAK_BYTES[1].fetch_max(ledger.work_bytes.taken() as i64, Relaxed);
            // The budget keeps this much free for the copies of input and replies.
            let reserved = 4 * ledger.body_bytes.taken()
                + ledger.work_bytes.taken()
                + 3 * ledger.answer_bytes.taken()
                + ledger.subscription_bytes.taken();
            RESERVED_BYTES.fetch_max(reserved as i64, Relaxed);
            UNRESERVED_BYTES.fetch_max(live_bytes - RESERVED_BYTES.load(Relaxed), Relaxed);
        }
    }

    fn deallocated(&self, _: usize, bytes: usize, _: usize, group: AllocationGroupId, _: AllocationGroupId) {
        count_marked(bytes, -1);
        if group.as_usize().get() == GROUP.load(Relaxed) {
            LIVE_BYTES.fetch_sub(bytes as i64, Relaxed);
        }
    }
}

/// Runs a request on this thread. Also returns its steps, and how it has exceeded a bound, if it has.
///
/// The memory for parsing JSON is reserved beforehand, by an estimate. So only a request `without_json` has a bound on what it reserves.
pub(crate) fn measure<T>(
    node: &Arc<Embedded>,
    without_json: bool,
    request: impl FnOnce() -> T,
) -> (T, u64, Option<String>) {
    static START: Once = Once::new();
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    START.call_once(|| {
        AllocationRegistry::set_global_tracker(Tracker).unwrap();
        AllocationRegistry::enable_tracking();
    });
    let (_alone, mut group) = (ONE_AT_A_TIME.lock().unwrap(), AllocationGroupToken::register().unwrap());
    *NODE.lock().unwrap() = Some(node.clone());
    GROUP.store(group.id().as_usize().get(), Relaxed);
    [&LIVE_BYTES, &RESERVED_BYTES, &UNRESERVED_BYTES, &PEAK_BYTES[0], &PEAK_BYTES[1]]
        .iter()
        .for_each(|bytes| bytes.store(0, Relaxed));
    let (entered, output) = (group.enter(), request());
    drop(entered);
    NODE.lock().unwrap().take();
    let (bytes, steps) = (UNRESERVED_BYTES.load(Relaxed), SLICE_STEPS.swap(0, Relaxed));
    assert!(steps > 0, "the request ran outside a task");
    let unused_bytes = PEAK_BYTES[1].load(Relaxed) - 2 * PEAK_BYTES[0].load(Relaxed);
    let exceeds =
        bytes > UNRESERVED_BYTES_MAX || (without_json && unused_bytes > UNUSED_BYTES_MAX) || steps > SLICE_STEPS_MAX;
    (
        output,
        ALL_STEPS.swap(0, Relaxed),
        exceeds.then(|| {
            format!(
                "{} KiB were not reserved, {} KiB were reserved in vain, and a slice had {steps} steps",
                bytes >> 10,
                unused_bytes >> 10
            )
        }),
    )
}
