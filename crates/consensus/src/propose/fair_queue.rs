//! Schedules the commands of all scopes fairly into the log.
//!
//! With a single FIFO queue, the tenant that sends the most bytes would dominate: behind fifty values of 1 MiB each,
//! another tenant's small write would wait for seconds. So each scope has its own queue, and the queues are served by
//! deficit round robin (Shreedhar and Varghese, 1995). In each round a scope gets [`QUANTUM_BYTES`] of credit, and
//! sends the commands that its credit covers. Commands of one scope keep their order. Commands without a scope, such as
//! admin changes and internal commands, share one more queue.

use std::collections::{HashMap, VecDeque};

use state::{
    bounds::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX},
    ids::ScopeId,
};
use tokio::sync::mpsc;

use super::pending_command::PendingCommand;

/// The credit that a scope gets per round, in bytes. It covers a few dozen small writes.
const QUANTUM_BYTES: usize = 16 * 1024;
/// The maximum number of commands in all per-scope queues together. Further commands wait in the channel, in order of
/// arrival.
const SORTED_COMMANDS_MAX: usize = 16_384;

/// How many empty queues are kept for reuse. Without them, an active tenant would allocate a new queue for each entry.
const SPARE_QUEUES_MAX: usize = 16;
/// An empty queue is kept for reuse only if its capacity is at most this many commands.
const SPARE_COMMANDS_MAX: usize = 128;

/// One scope's commands.
struct ScopeQueue {
    commands: VecDeque<PendingCommand>,
    credit_bytes: usize,
}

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
}

impl FairQueue {
    pub(crate) fn new(arriving: mpsc::Receiver<PendingCommand>) -> Self {
        Self { arriving, scopes: HashMap::new(), round: VecDeque::new(), sorted: 0, spare: Vec::new() }
    }

    /// Waits for a command. Returns false if none is queued and all senders have been dropped.
    pub(crate) async fn wait(&mut self) -> bool {
        if self.sorted == 0 {
            match self.arriving.recv().await {
                Some(pending) => self.sort(pending),
                None => return false,
            }
        }
        true
    }

    /// Takes the next batch from the waiting commands, up to the command and byte limits of one entry. If any command
    /// is waiting, the batch holds at least one.
    pub(crate) fn take(&mut self) -> Vec<PendingCommand> {
        while self.sorted < SORTED_COMMANDS_MAX
            && let Ok(pending) = self.arriving.try_recv()
        {
            self.sort(pending);
        }
        let mut together = Vec::with_capacity(self.sorted.min(BATCH_COMMANDS_MAX));
        let mut bytes = 0;
        while together.len() < BATCH_COMMANDS_MAX
            && let Some(next_bytes) = self.turn()
            && (together.is_empty() || bytes + next_bytes <= BATCH_BYTES_MAX)
        {
            bytes += next_bytes;
            together.extend(self.pop());
        }
        together
    }

    /// Puts a command into the queue of its scope.
    fn sort(&mut self, pending: PendingCommand) {
        let scope = pending.command.scope();
        let new = || ScopeQueue { commands: self.spare.pop().unwrap_or_default(), credit_bytes: 0 };
        let queue = self.scopes.entry(scope).or_insert_with(new);
        if queue.commands.is_empty() {
            self.round.push_back(scope);
        }
        queue.commands.push_back(pending);
        self.sorted += 1;
    }

    /// Advances the round robin until a scope has enough credit for its first command, and returns that command's size
    /// in bytes. Returns `None` if all queues are empty.
    fn turn(&mut self) -> Option<usize> {
        loop {
            let queue = self.scopes.get_mut(self.round.front()?)?;
            let bytes = queue.commands.front()?.bytes;
            if bytes <= queue.credit_bytes {
                return Some(bytes);
            }
            queue.credit_bytes += QUANTUM_BYTES;
            self.round.rotate_left(1);
        }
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
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::Duration;

    use state::{
        command::{Cleanup, Command, Mode, Writes},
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
        PendingCommand { command: Command::Writes(data), bytes, deadline, answer: oneshot::channel().0 }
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
        fair.take().iter().map(|pending| (scope(pending), pending.bytes)).collect()
    }

    #[test]
    fn small_commands_do_not_wait_behind_anothers_large_ones() {
        let large = (0..50).map(|_| pending(1, 1 << 20));
        let (_queue, mut fair) = queue_of(large.chain((0..300).map(|_| pending(2, 300))));
        let mut before = 0;
        let mut small = 0;
        while small < 300 {
            let entry = take(&mut fair);
            small += entry.iter().filter(|(scope, _)| *scope == 2).count();
            before += entry.iter().filter(|(scope, _)| *scope == 1).count();
        }
        assert!(before <= 1, "{before} large ones went before");
        assert_eq!(take(&mut fair), [(1, 1 << 20)]);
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
        assert_eq!(fair.take().len(), 1);
        assert!(!fair.wait().await);
    }
}
