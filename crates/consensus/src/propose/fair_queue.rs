//! Schedules the commands of all scopes fairly into the log.
//!
//! With a single FIFO queue, the tenant that sends the most bytes would dominate: behind fifty values of 1 MiB each,
//! another tenant's small write would wait for seconds. So each scope has its own queue, and the queues are served by
//! deficit round robin (Shreedhar and Varghese, 1995). In each round a scope gets [`QUANTUM_BYTES`] of credit, and
//! sends the commands that its credit covers. Commands of one scope keep their order. Commands without a scope, such as
//! admin changes and internal commands, share one more queue.
//!
//! A command also waits for the entries that are in flight before it. So while several tenants write, a scope gets only
//! [`HEAVY_BYTES`] of an entry. A command of that cost is *heavy*. It gets an entry to itself, and only one is in flight.
//! After a *huge* one, the next huge one waits for longer (`batcher.rs`).
//!
//! A [landmark](state::command::Command::is_landmark) goes to the front of its entry. It waits for the next entry if this one already has a
//! command of its queue.
//!
//! While the disk is behind (`backpressure.rs`), the tenants share a reserve of memory. A tenant that has sent its *ration* of that waits
//! until the disk has caught up, and so does a command that would take more than half of the reserve.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use state::{
    bounds::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX},
    ids::ScopeId,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::{Instant, sleep},
};

use super::pending_command::PendingCommand;
use crate::Error;

/// The credit that a scope gets per round, in bytes. It covers a few dozen small writes.
const QUANTUM_BYTES: usize = 16 * 1024;
/// The maximum number of commands in all per-scope queues together. Further commands wait in the channel, in order of
/// arrival.
const SORTED_COMMANDS_MAX: usize = 16_384;

/// The cost that takes about a millisecond to apply.
const HEAVY_BYTES: usize = 128 * 1024;
/// Several times the largest value of the default limits.
const HUGE_BYTES: usize = 4 << 20;
/// A heavy command with less time left is refused, because its outcome would probably be unknown.
const HEAVY_TIME_MIN: Duration = Duration::from_millis(50);
/// A ration is a quarter of the reserve, and at most the cost of one large value or of two thousand small writes.
const RATION_BYTES_MAX: usize = 1 << 20;
/// How often a tenant that has used its ration, or has a huge command, checks whether it may go on.
const RATION_POLL: Duration = Duration::from_millis(2);
/// A tenant is alone once no other has written for this long.
const ALONE_AFTER: Duration = Duration::from_secs(10);

/// How many empty queues are kept for reuse. Without them, an active tenant would allocate a new queue for each entry.
const SPARE_QUEUES_MAX: usize = 16;
/// An empty queue is kept for reuse only if its capacity is at most this many commands.
const SPARE_COMMANDS_MAX: usize = 128;

/// One scope's commands.
struct ScopeQueue {
    commands: VecDeque<PendingCommand>,
    credit_bytes: usize,
    /// The cost of its commands in the batch that is being taken.
    taken_bytes: usize,
}

impl ScopeQueue {
    /// Whether its next command is heavy. The commands of operators and of the group never are.
    fn is_heavy(&self, is_shared: bool) -> bool {
        is_shared && self.commands[0].bytes >= HEAVY_BYTES && self.commands[0].command.scope().is_some()
    }

    fn is_huge(&self, is_shared: bool) -> bool {
        self.is_heavy(is_shared) && self.commands[0].bytes >= HUGE_BYTES
    }
}

/// Commands that go together. The caller keeps the permits of a heavy command while that is in flight.
pub(crate) type Taken = (Vec<PendingCommand>, Option<Permits>);

/// The permit of a heavy command, and a further one if it is huge.
pub(crate) type Permits = (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>);

/// The receiving end of a [`CommandQueue`](super::pending_command::CommandQueue).
pub(crate) struct FairQueue {
    arriving: mpsc::Receiver<PendingCommand>,
    scopes: HashMap<Option<ScopeId>, ScopeQueue>,
    /// The scopes with queued commands, in round-robin order.
    round: VecDeque<Option<ScopeId>>,
    /// The number of commands in all per-scope queues.
    sorted: usize,
    /// Empty queues, kept to reuse their allocations.
    spare: Vec<VecDeque<PendingCommand>>,
    /// The tenant that has written last, and when.
    last: Option<(ScopeId, Instant)>,
    /// Until when several tenants count as writing.
    shared_until: Option<Instant>,
    heavy: Arc<Semaphore>,
    huge: Arc<Semaphore>,
    rations: Rations,
}

/// The size of the reserve, and the cost that each tenant has sent since rationing began. `None` without rationing.
#[derive(Default)]
struct Rations(Option<(usize, HashMap<ScopeId, usize>)>);

impl Rations {
    /// Whether the next command of this scope's queue must wait.
    fn holds_back(&self, scope: Option<ScopeId>, queue: &ScopeQueue) -> bool {
        let (Some((reserve_bytes, sent)), Some(scope)) = (&self.0, scope) else { return false };
        queue.commands[0].bytes > reserve_bytes / 2
            || sent.get(&scope).is_some_and(|bytes| *bytes >= RATION_BYTES_MAX.min(reserve_bytes / 4))
    }

    fn count(&mut self, scope: Option<ScopeId>, bytes: usize) {
        if let (Some((_, sent)), Some(scope)) = (&mut self.0, scope) {
            *sent.entry(scope).or_default() += bytes;
        }
    }
}

impl FairQueue {
    pub(crate) fn new(arriving: mpsc::Receiver<PendingCommand>) -> Self {
        let (scopes, round, sorted, spare, last, shared_until, rations) = Default::default();
        let [heavy, huge] = [(); 2].map(|()| Arc::new(Semaphore::new(1)));
        Self { arriving, scopes, round, sorted, spare, last, shared_until, heavy, huge, rations }
    }

    /// Begins to ration a reserve of this size, or ends rationing.
    pub(crate) fn ration(&mut self, reserve_bytes: Option<u64>) {
        let new = |bytes| (usize::try_from(bytes).unwrap_or(usize::MAX), HashMap::new());
        self.rations.0 = reserve_bytes.map(|bytes| self.rations.0.take().unwrap_or_else(|| new(bytes)));
    }

    /// Waits for a command that may be taken, or until rationing may have ended. Returns false if none is queued and all senders
    /// have been dropped.
    pub(crate) async fn wait(&mut self) -> bool {
        while !self.has_next(false) {
            let arrived = if self.sorted == 0 {
                self.arriving.recv().await
            } else {
                tokio::select! {
                    biased;
                    _ = self.heavy.acquire(), if self.has_next(true) => break,
                    () = sleep(RATION_POLL), if self.rations.0.is_some() || self.scopes.values().any(|it| it.is_huge(true)) => break,
                    Some(pending) = self.arriving.recv() => Some(pending),
                }
            };
            let Some(pending) = arrived else { return false };
            self.sort(pending, Instant::now());
            if self.rations.0.is_some() {
                break;
            }
        }
        true
    }

    /// Takes the next batch from the waiting commands, up to the command and byte limits of one entry. It may be empty.
    pub(crate) fn take(&mut self) -> Taken {
        let now = Instant::now();
        while self.sorted < SORTED_COMMANDS_MAX
            && let Ok(pending) = self.arriving.try_recv()
        {
            self.sort(pending, now);
        }
        self.shared_until.take_if(|until| now >= *until);
        self.refuse_late(now);
        if self.has_next(true)
            && let Ok(permit) = self.heavy.clone().try_acquire_owned()
        {
            let heavy = self.take_up_to(1, true);
            let huge =
                heavy.iter().find(|it| it.bytes >= HUGE_BYTES).and_then(|_| self.huge.clone().try_acquire_owned().ok());
            return (heavy, Some((permit, huge)));
        }
        (self.take_up_to(BATCH_COMMANDS_MAX, false), None)
    }

    /// Refuses the heavy commands that have too little time left, also those that may not go yet.
    fn refuse_late(&mut self, now: Instant) {
        let is_shared = self.shared_until.is_some();
        let is_late =
            |queue: &ScopeQueue| queue.is_heavy(is_shared) && queue.commands[0].deadline < now + HEAVY_TIME_MIN;
        while self.scopes.values().any(is_late) {
            let at = self.round.iter().position(|scope| is_late(&self.scopes[scope]));
            self.round.rotate_left(at.expect("each queue is in the round"));
            // The send fails only if the caller has stopped waiting.
            self.pop().into_iter().for_each(|late| drop(late.answer.send(Err(Error::Overloaded.into()))));
        }
    }

    /// Whether the next command of any scope is heavy, or is light.
    fn has_next(&self, heavy: bool) -> bool {
        let is_shared = self.shared_until.is_some();
        let may_go = |queue: &ScopeQueue| !queue.is_huge(is_shared) || self.huge.available_permits() > 0;
        let is_next = |queue: &ScopeQueue| queue.is_heavy(is_shared) == heavy && may_go(queue);
        self.scopes.iter().any(|(scope, queue)| is_next(queue) && !self.rations.holds_back(*scope, queue))
    }

    /// Takes only heavy or only light commands, in the order of the round robin.
    fn take_up_to(&mut self, count: usize, heavy: bool) -> Vec<PendingCommand> {
        let (mut together, mut bytes, mut skipped) = (Vec::with_capacity(self.sorted.min(count)), 0, Vec::new());
        let is_shared = self.shared_until.is_some();
        while together.len() < count
            && let Some(&scope) = self.round.front()
            && let Some(queue) = self.scopes.get_mut(&scope)
        {
            let PendingCommand { bytes: next_bytes, is_landmark, .. } = queue.commands[0];
            if queue.is_heavy(is_shared) != heavy
                || (is_shared && queue.taken_bytes >= HEAVY_BYTES)
                || (queue.is_huge(is_shared) && self.huge.available_permits() == 0)
                || self.rations.holds_back(scope, queue)
                || (is_landmark && queue.taken_bytes > 0)
            {
                skipped.extend(self.round.pop_front());
            } else if next_bytes > queue.credit_bytes {
                queue.credit_bytes += QUANTUM_BYTES;
                self.round.rotate_left(1);
            } else if together.is_empty() || bytes + next_bytes <= BATCH_BYTES_MAX {
                (bytes, queue.taken_bytes) = (bytes + next_bytes, queue.taken_bytes + next_bytes);
                self.rations.count(scope, next_bytes);
                together.extend(self.pop());
                if is_landmark {
                    together.rotate_right(1);
                }
            } else {
                break;
            }
        }
        self.round.extend(skipped);
        self.scopes.values_mut().for_each(|queue| queue.taken_bytes = 0);
        together
    }

    /// Puts a command into the queue of its scope.
    fn sort(&mut self, pending: PendingCommand, now: Instant) {
        let scope = pending.command.scope();
        if let Some(scope) = scope
            && let Some((other, at)) = self.last.replace((scope, now))
            && other != scope
        {
            self.shared_until = Some(at + ALONE_AFTER);
        }
        let new = || ScopeQueue { commands: self.spare.pop().unwrap_or_default(), credit_bytes: 0, taken_bytes: 0 };
        let queue = self.scopes.entry(scope).or_insert_with(new);
        if queue.commands.is_empty() {
            self.round.push_back(scope);
        }
        queue.commands.push_back(pending);
        self.sorted += 1;
    }

    /// Takes the first command of the scope whose turn it is.
    fn pop(&mut self) -> Option<PendingCommand> {
        let scope = *self.round.front()?;
        let queue = self.scopes.get_mut(&scope)?;
        let pending = queue.commands.pop_front()?;
        queue.credit_bytes = queue.credit_bytes.saturating_sub(pending.bytes);
        if queue.commands.is_empty() {
            // A scope whose queue is empty loses its remaining credit.
            let commands = self.scopes.remove(&scope).map(|queue| queue.commands);
            let small = commands.filter(|commands| commands.capacity() <= SPARE_COMMANDS_MAX);
            self.spare.extend(small.filter(|_| self.spare.len() < SPARE_QUEUES_MAX));
            self.round.pop_front();
        }
        self.sorted -= 1;
        Some(pending)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use state::{
        command::{Admin, Cleanup, Command, Flush, KeyRef, Mode, Writes},
        ids::ApiKeyId,
    };
    use tokio::{sync::oneshot, time::Instant};
    use uuid::Uuid;

    use super::*;

    fn pending(scope: u128, bytes: usize) -> PendingCommand {
        let scope = ScopeId(Uuid::from_u128(scope));
        let data = Writes {
            scope,
            api_key: ApiKeyId::ROOT,
            control_index: 0,
            quota_bytes: None,
            writes: [].into(),
            mode: Mode::Plain,
        };
        let deadline = Instant::now() + Duration::from_secs(60);
        PendingCommand {
            command: Command::Writes(data),
            bytes,
            is_landmark: false,
            deadline,
            stamp_ms: None,
            answer: oneshot::channel().0,
        }
    }

    fn queue_of(commands: impl IntoIterator<Item = PendingCommand>) -> (mpsc::Sender<PendingCommand>, FairQueue) {
        let (queue, arriving) = mpsc::channel(100_000);
        for pending in commands {
            queue.try_send(pending).unwrap_or_else(|_| panic!("the queue is full"));
        }
        (queue, FairQueue::new(arriving))
    }

    /// The scope and size of each command in the next batch.
    fn take(fair: &mut FairQueue) -> Vec<(u128, usize)> {
        let scope = |pending: &PendingCommand| pending.command.scope().unwrap().0.as_u128();
        fair.take().0.iter().map(|pending| (scope(pending), pending.bytes)).collect()
    }

    #[test]
    fn no_write_comes_before_a_landmark_in_its_entry() {
        let (scope, api_key) = (ScopeId(Uuid::from_u128(1)), ApiKeyId::ROOT);
        let flush = Command::Flush(Flush { scope, api_key, control_index: 0, space: Default::default(), once: None });
        let delete = Command::Admin(Admin::DeleteKey(KeyRef::Id(api_key)));
        let with = |command: &Command, bytes| PendingCommand {
            command: command.clone(),
            is_landmark: command.is_landmark(),
            ..pending(1, bytes)
        };
        let (_queue, mut fair) = queue_of([
            pending(1, 1),
            with(&flush, 2),
            pending(1, 3),
            pending(2, 4),
            with(&delete, 5),
            with(&delete, 6),
        ]);
        let entries = [(); 2].map(|()| Vec::from_iter(fair.take().0.iter().map(|pending| pending.bytes)));
        assert_eq!(entries, [[5, 1, 4], [6, 2, 3]]);
    }

    #[test]
    fn only_the_tenant_that_has_used_its_ration_waits() {
        for bytes in [RATION_BYTES_MAX, RATION_BYTES_MAX / 64] {
            let (queue, mut fair) = queue_of((0..100).map(|_| pending(1, bytes)));
            fair.ration(Some(16 << 20));
            assert_eq!((0..100).map(|_| take(&mut fair).len()).sum::<usize>(), RATION_BYTES_MAX / bytes);
            queue.try_send(pending(2, bytes)).unwrap_or_else(|_| panic!("the queue is full"));
            fair.ration(Some(16 << 20));
            assert_eq!(take(&mut fair), [(2, bytes)]);
            fair.ration(None);
            assert_eq!(take(&mut fair)[0], (1, bytes));
        }
    }

    #[test]
    fn no_tenant_takes_all_of_a_small_reserve() {
        let small = (0..100).map(|_| pending(2, 64 << 10));
        let (_queue, mut fair) = queue_of(small.chain([pending(1, 600 << 10)]));
        fair.ration(Some(1 << 20));
        assert_eq!(Vec::from_iter((0..100).flat_map(|_| take(&mut fair))), [(2, 64 << 10); 4]);
        fair.ration(None);
        assert_eq!(take(&mut fair), [(1, 600 << 10)]);
    }

    #[test]
    fn a_heavy_command_that_is_held_back_is_refused_before_its_deadline() {
        let (answer, mut answered) = oneshot::channel();
        let late = PendingCommand { deadline: Instant::now(), answer, ..pending(1, HUGE_BYTES) };
        let (_queue, mut fair) = queue_of([late, pending(1, 300), pending(2, 300)]);
        fair.ration(Some(1 << 20));
        assert_eq!(take(&mut fair), [(1, 300), (2, 300)]);
        assert!(matches!(answered.try_recv(), Ok(Err(failed)) if failed.error == Error::Overloaded));
    }

    #[tokio::test]
    async fn small_commands_do_not_wait_behind_anothers_large_ones() {
        let large = (0..50).map(|_| pending(1, 1 << 20));
        let (_queue, mut fair) = queue_of(large.chain((0..300).map(|_| pending(2, 300))));
        let (first, in_flight) = fair.take();
        assert_eq!(first.len(), 1);
        assert_eq!(take(&mut fair), [(2, 300); 300]);
        assert!(futures_util::FutureExt::now_or_never(fair.wait()).is_none(), "a second large one may go");
        drop(in_flight);
        assert_eq!(take(&mut fair), [(1, 1 << 20)]);
    }

    #[test]
    fn the_rest_after_a_huge_command_keeps_only_huge_ones_waiting() {
        let (queue, mut fair) = queue_of([pending(1, HUGE_BYTES), pending(2, HUGE_BYTES), pending(1, HUGE_BYTES)]);
        let resting = fair.take().1.unwrap().1;
        assert_eq!(take(&mut fair), []);
        queue.try_send(pending(3, 1 << 20)).unwrap_or_else(|_| panic!("the queue is full"));
        assert_eq!(take(&mut fair), [(3, 1 << 20)]);
        drop(resting);
        assert_eq!(take(&mut fair)[0].1, HUGE_BYTES);
    }

    #[test]
    fn who_brings_small_ones_again_and_again_does_not_starve_a_large_one() {
        let (queue, mut fair) = queue_of([pending(1, 1 << 20)]);
        for entries in 1.. {
            for _ in 0..BATCH_COMMANDS_MAX {
                drop(queue.try_send(pending(2, 2_000)));
            }
            if take(&mut fair).contains(&(1, 1 << 20)) {
                return;
            }
            assert!(entries < 10, "the large one waits on");
        }
    }

    #[test]
    fn a_scopes_own_order_stays_and_scopes_share_by_bytes() {
        let of = |scope: u128, sizes: [usize; 3]| sizes.map(|bytes| pending(scope, bytes));
        let (_queue, mut fair) = queue_of(of(1, [10, 20, 30]).into_iter().chain(of(2, [11, 21, 31])));
        let entry = take(&mut fair);
        for scope in [1, 2] {
            let order: Vec<usize> = entry.iter().filter(|(of, _)| *of == scope).map(|(_, bytes)| bytes / 10).collect();
            assert_eq!(order, [1, 2, 3]);
        }
        // Two scopes that both have a long backlog each get half of the bytes.
        let many = |scope: u128, bytes: usize, count: usize| (0..count).map(move |_| pending(scope, bytes));
        let (_queue, mut fair) = queue_of(many(1, 8_000, 1_000).chain(many(2, 4_000, 2_000)));
        let mut bytes = [0, 0];
        for _ in 0..4 {
            for (scope, size) in take(&mut fair) {
                bytes[usize::try_from(scope).unwrap() - 1] += size;
            }
        }
        assert!(bytes[0].abs_diff(bytes[1]) <= 2 * QUANTUM_BYTES, "{bytes:?}");
    }

    #[test]
    fn an_entry_keeps_to_its_bounds_and_nothing_is_left_over() {
        let sizes = [1 << 20, 500_000, 600_000, 2 << 20, 100];
        let (queue, mut fair) = queue_of(sizes.map(|bytes| pending(7, bytes)));
        let entries: Vec<usize> = std::iter::repeat_with(|| take(&mut fair).len()).take(6).collect();
        assert_eq!(entries, [1, 1, 1, 1, 1, 0]);
        for _ in 0..BATCH_COMMANDS_MAX + 1 {
            queue.try_send(pending(7, 1)).unwrap_or_else(|_| panic!("the queue is full"));
        }
        assert_eq!(take(&mut fair).len(), BATCH_COMMANDS_MAX);
        assert_eq!(take(&mut fair).len(), 1);
        assert!(fair.scopes.is_empty() && fair.round.is_empty() && fair.sorted == 0);
    }

    #[test]
    fn the_memory_of_empty_queues_is_kept_for_few_and_short_ones() {
        let (queue, mut fair) = queue_of((0..2 * SPARE_QUEUES_MAX as u128).map(|scope| pending(scope, 1)));
        while !take(&mut fair).is_empty() {}
        assert_eq!(fair.spare.len(), SPARE_QUEUES_MAX);
        for _ in 0..SPARE_COMMANDS_MAX + 1 {
            queue.try_send(pending(7, 1)).unwrap_or_else(|_| panic!("the queue is full"));
        }
        while !take(&mut fair).is_empty() {}
        assert_eq!(fair.spare.len(), SPARE_QUEUES_MAX - 1);
    }

    #[tokio::test]
    async fn it_ends_when_all_is_taken_and_nobody_holds_the_queue() {
        let own = Command::Cleanup(Cleanup::Finish(ScopeId(Uuid::from_u128(1))));
        let (queue, mut fair) = queue_of([PendingCommand { command: own, ..pending(1, 10) }]);
        drop(queue);
        assert!(fair.wait().await);
        assert_eq!(fair.take().0.len(), 1);
        assert!(!fair.wait().await);
    }
}
