//! Adapts [`state::apply::StateMachine`] to openraft: applies entries, and provides and installs snapshots.

use std::{
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use feed::Feed;
use futures_util::{Stream, TryStreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use state::{
    Fault,
    applied::Applied,
    apply::{Applying, Payload, Shared, StateMachine},
    command::Command,
    ids::{ScopeId, Store},
    outcome::Outcome,
};
use storage::{Engine, Prefetched};

use super::{
    decode_applied, encode_membership,
    recent_flushes::RecentFlushes,
    recent_hashes::RecentHashes,
    snapshot::{Snapshot, SnapshotData},
};
use crate::{
    backpressure::{Backpressure, transfers::Transfer},
    env::{self, Env},
    group_time::GroupTime,
    log::{
        LocalLog,
        entry_size::{entry_bytes, entry_memory_bytes},
        noted,
        pins::LogPins,
    },
    long_entry::{LONG_COST_BYTES, LongEntry, scope_if_long},
    rebuild::{Rebuild, Stage},
    scheduler::Scheduler,
    stall::Stall,
    types::{Entry, LogId, Reply, SnapshotMeta, StoredMembership, TypeConfig, batch, position},
};

/// A transaction takes no further entry once it has this many commands. Their proposers get no outcome until it
/// commits.
const COMMANDS_PER_TRANSACTION_MAX: usize = 4_096;

/// The most bytes of rows prefetched for one transaction. The rows can be much larger than the commands.
pub(super) const PREFETCH_BYTES_MAX: usize = 8 << 20;
/// A transaction that takes longer than this is probably reading from the disk, and the next one may be slow too. It
/// must not delay heartbeats, which are due every 50 ms.
const SLOW: Duration = Duration::from_millis(5);

/// The processor time for each byte that a member logs, sends or receives. The threads that do so work for all tenants at once, so
/// their time is estimated.
const TRANSFER_NS_PER_BYTE: usize = 1;

/// Is told the processor time that logging, replicating and applying have taken for a tenant.
pub(crate) type Charge = Box<dyn Fn(ScopeId, Duration) + Send + Sync>;

/// The state machine, as openraft sees it.
pub(crate) struct Machine<E: Engine> {
    inner: StateMachine<E>,
    backpressure: Arc<Backpressure>,
    log: Arc<dyn LocalLog>,
    pins: LogPins,
    env: Arc<dyn Env>,
    recent_hashes: Arc<RecentHashes>,
    installs: Arc<AtomicU64>,
    time: Arc<GroupTime>,
    feed: Arc<Feed>,
    /// Whether the last transaction was slow.
    is_slow: bool,
    /// The size of the applied membership.
    members: usize,
    pub(crate) charge: Arc<OnceLock<Charge>>,
    pub(crate) long_entry: LongEntry,
    pub(crate) stall: Stall,
    pub(crate) scheduler: Scheduler,
    pub(crate) rebuild: Arc<Rebuild>,
    pub(crate) recent_flushes: Arc<RecentFlushes>,
}

impl<E: Engine> Machine<E> {
    pub(crate) fn new(
        inner: StateMachine<E>,
        backpressure: Arc<Backpressure>,
        log: Arc<dyn LocalLog>,
        pins: LogPins,
        env: Arc<dyn Env>,
    ) -> Self {
        let machine = Self {
            feed: Feed::new(inner.first_revision(), inner.position()),
            inner,
            backpressure,
            log,
            pins,
            time: Arc::new(GroupTime::new(env.clone())),
            env,
            recent_hashes: Arc::default(),
            installs: Arc::default(),
            is_slow: false,
            members: 1,
            charge: Arc::default(),
            long_entry: LongEntry::default(),
            stall: Stall::default(),
            scheduler: Scheduler::default(),
            rebuild: Arc::default(),
            recent_flushes: Arc::default(),
        };
        machine.note_time();
        machine
    }

    /// Takes up the state that a start or a snapshot has brought.
    pub(crate) fn resume(&self) -> Result<(), Fault> {
        let is_discarded = self.inner.reader().is_discarded()?;
        self.rebuild.set(if is_discarded { Stage::Discarded { refused_after: None } } else { Stage::Whole });
        self.note_stored(is_discarded);
        self.backpressure.update_capacity(&self.inner.engine().backlog());
        self.backpressure.disk_space().garbage.notify_one();
        Ok(())
    }

    fn note_stored(&self, is_discarded: bool) {
        let bytes = if is_discarded { 0 } else { self.inner.applied().totals.bytes };
        self.inner.engine().volume().iter().for_each(|volume| volume.note(|balance| balance.stored = bytes));
    }

    /// Discards the tenants' data. Like a checkpoint, that makes the applied row durable, so the log must be durable first.
    pub(crate) async fn discard(&mut self) -> io::Result<()> {
        if let Some(position) = self.inner.applied().position {
            noted(self.log.note_committed(position).await)?;
        }
        let shared = self.inner.shared();
        let discarded = env::blocking(&*self.env, move || shared.discard()).await;
        self.resume().map_err(fault).and(discarded.map_err(io::Error::other))
    }

    /// The group's time, as far as this member knows it.
    pub(crate) fn time(&self) -> Arc<GroupTime> {
        self.time.clone()
    }

    /// Passes the timestamp of the last applied entry to the group's time.
    fn note_time(&self) {
        let applied = self.inner.applied();
        self.time.note_stamp(applied.position.map_or(0, |last| last.term), applied.time_unix_ms);
    }

    pub(crate) fn feed(&self) -> Arc<Feed> {
        self.feed.clone()
    }

    /// Returns the counter of installed snapshots.
    pub(crate) fn installs(&self) -> Arc<AtomicU64> {
        self.installs.clone()
    }

    pub(crate) fn recent_hashes(&self) -> Arc<RecentHashes> {
        self.recent_hashes.clone()
    }

    /// Returns the state's applied row.
    pub(crate) fn applied(&self) -> &Applied {
        self.inner.applied()
    }

    /// Gives direct access to the state, for a change that does not come from the log.
    pub(crate) fn state(&mut self) -> &mut StateMachine<E> {
        &mut self.inner
    }

    /// Returns a handle for reading the state on other threads.
    pub(crate) fn shared(&self) -> Shared<E> {
        self.inner.shared()
    }

    /// Applies `entries` in one transaction during startup, when blocking the thread delays no other task.
    pub(crate) fn replay(&mut self, entries: Vec<Entry>, ahead: Prefetched<E::View>) -> Result<(), Fault> {
        self.apply_chunk(entries.into_iter().map(|entry| (entry, None)).collect(), Some(ahead))
    }

    /// Like [`Machine::apply_chunk`], and charges the tenants. Heartbeats and elections share this task's thread, so they move
    /// to another when the transaction turns out to be long. Reading ahead has no checkpoints, so they move beforehand if it may be
    /// slow.
    fn apply_beside_others(&mut self, chunk: Vec<EntryResponder<TypeConfig>>) -> Result<(), Fault> {
        let batches = chunk.iter().filter_map(|(entry, _)| batch(entry));
        let runs = batches.flat_map(|batch| batch.commands.chunk_by(|one, next| one.scope() == next.scope()));
        let sum = |run: &[Command], bytes: fn(&Command) -> usize| run.iter().map(bytes).sum::<usize>();
        let costs: Vec<_> =
            runs.map(|run| (run[0].scope(), sum(run, Command::cost_bytes), sum(run, Command::weight_bytes))).collect();
        // A leader logs an entry and sends it to each follower, which receives and logs it.
        let transfers = if chunk.iter().any(|(_, proposer)| proposer.is_some()) { self.members } else { 2 };
        let (began, cost_bytes) = (self.env.monotonic(), costs.iter().map(|(_, bytes, _)| bytes).sum::<usize>());
        let may_be_slow = self.is_slow || cost_bytes >= LONG_COST_BYTES;
        let apply = || self.apply_chunk(chunk, None);
        let (applied, time) = fair::measure(|| if may_be_slow { fair::apart(apply) } else { apply() });
        self.is_slow = self.env.monotonic().saturating_sub(began) > SLOW;
        for (scope, bytes, weight_bytes) in costs {
            if let (Some(charge), Some(scope)) = (self.charge.get(), scope) {
                let transfer_time = Duration::from_nanos((TRANSFER_NS_PER_BYTE * transfers * weight_bytes) as u64);
                charge(scope, transfer_time + time.mul_f64(bytes as f64 / cost_bytes as f64));
            }
        }
        applied
    }

    /// Applies `chunk` in one transaction, then sends each proposer its outcome.
    fn apply_chunk(
        &mut self,
        chunk: Vec<EntryResponder<TypeConfig>>,
        ahead: Option<Prefetched<E::View>>,
    ) -> Result<(), Fault> {
        self.backpressure
            .transfers
            .note_logged(|| chunk.iter().map(|(entry, _)| entry_memory_bytes(entry) as u64).sum());
        let (applying, is_discarded) = (self.feed.applying(), self.rebuild.is_discarded());
        let mut transaction = match ahead {
            Some(ahead) => self.inner.begin_with(ahead),
            None => {
                let mut transaction = self.inner.begin();
                transaction.prefetch(chunk.iter().filter_map(|(entry, _)| batch(entry)), PREFETCH_BYTES_MAX)?;
                transaction
            }
        };
        transaction.record(applying.is_watched());
        let mut answers = Vec::with_capacity(chunk.len());
        let mut applied = Vec::with_capacity(chunk.len());
        let mut bytes = 0;
        let mut stamped_term = None;
        for (entry, responder) in chunk {
            bytes += entry_bytes(&entry) as u64;
            stamped_term = batch(&entry).map(|_| entry.log_id.leader_id.term).or(stamped_term);
            if let EntryPayload::Membership(membership) = &entry.payload {
                self.members = membership.nodes().count();
            }
            batch(&entry).into_iter().for_each(|batch| self.recent_flushes.note(entry.log_id.index, batch));
            let outcomes = apply_entry(&mut transaction, &entry, is_discarded)?;
            applied.extend((!is_discarded).then(|| (entry.log_id.index, transaction.state_hash())));
            answers.extend(responder.map(|responder| (responder, Reply(outcomes))));
        }
        let recorded = transaction.commit()?;
        if let Some(term) = stamped_term {
            self.time.note_stamp(term, self.inner.applied().time_unix_ms);
        }
        applying.publish(recorded, self.inner.position());
        self.recent_hashes.extend(applied.into_iter());
        self.note_stored(is_discarded);
        self.backpressure.applied(bytes, &self.inner.engine().backlog());
        for (responder, reply) in answers {
            responder.send(reply);
        }
        Ok(())
    }
}

/// Takes the entries for one transaction from the stream, until they hold at least [`COMMANDS_PER_TRANSACTION_MAX`]
/// commands or the stream ends.
async fn next_chunk<S>(entries: &mut S) -> io::Result<Vec<EntryResponder<TypeConfig>>>
where
    S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin,
{
    let mut chunk = Vec::new();
    let mut commands = 0;
    while commands < COMMANDS_PER_TRANSACTION_MAX {
        let Some(item) = entries.try_next().await? else { break };
        commands += match &item.0.payload {
            EntryPayload::Normal(proposal) => proposal.0.commands.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 1,
        };
        chunk.push(item);
    }
    Ok(chunk)
}

fn apply_entry<E: Engine>(
    transaction: &mut Applying<'_, E>,
    entry: &Entry,
    is_discarded: bool,
) -> Result<Vec<Outcome>, Fault> {
    let position = position(&entry.log_id);
    match &entry.payload {
        EntryPayload::Blank => transaction.apply(position, Payload::Blank),
        EntryPayload::Normal(_) if is_discarded => transaction.apply(position, Payload::Blank),
        EntryPayload::Normal(proposal) => transaction.apply(position, Payload::Batch(&proposal.0)),
        EntryPayload::Membership(membership) => {
            transaction.apply(position, Payload::Membership(&encode_membership(membership)))
        }
    }
}

/// A snapshot of these rows. With `pins`, the log after it is kept.
fn own_snapshot(transfer: Arc<Transfer>, store: Store, pins: Option<&LogPins>) -> io::Result<Snapshot> {
    let (last_log_id, last_membership) =
        decode_applied(&state::snapshot::applied(&*transfer.rows, store).map_err(fault)?)?;
    let _pin = pins.zip(last_log_id).map(|(pins, last)| Arc::new(pins.pin(last.index)));
    Ok(Snapshot {
        meta: SnapshotMeta { last_log_id, last_membership },
        snapshot: SnapshotData::Own { store, transfer, _pin },
    })
}

/// Converts a fault into an I/O error, which makes openraft stop the member.
fn fault(fault: Fault) -> io::Error {
    io::Error::other(fault)
}

impl<E: Engine> RaftStateMachine<TypeConfig> for Machine<E> {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder<E>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        decode_applied(self.inner.applied()).inspect(|(_, stored)| self.members = stored.nodes().count())
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        loop {
            let mut chunk = next_chunk(&mut entries).await?;
            if chunk.is_empty() {
                return Ok(());
            }
            self.stall.begin();
            // Reads can pass a long entry once the entries before it are committed.
            if let Some(at @ 1..) = chunk.iter().position(|(entry, _)| batch(entry).and_then(scope_if_long).is_some()) {
                self.apply_beside_others(chunk.drain(..at).collect()).map_err(fault)?;
            }
            if let Some(first) = batch(&chunk[0].0) {
                self.long_entry.announce(position(&chunk[0].0.log_id), first, self.inner.applied().time_unix_ms);
            }
            if let Some(time) = batch(&chunk[0].0).and_then(scope_if_long).and_then(|_| self.env.long_apply_time()) {
                tokio::time::sleep(time).await;
            }
            let expects_long_entry =
                chunk.last().and_then(|(entry, _)| batch(entry)).is_some_and(|last| last.commands.is_empty());
            self.apply_beside_others(chunk).map_err(fault)?;
            self.stall.end(expects_long_entry);
            self.scheduler.raise();
        }
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        SnapshotBuilder(self.inner.engine().checkpointed(), self.inner.applied().store)
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Self::SnapshotBuilder> {
        if force {
            // A follower needs a snapshot after which the log continues. The newest checkpoint always qualifies,
            // because the log is never purged past it. If there is no checkpoint yet, make one now.
            if self.inner.checkpointed().applied().ok()?.position.is_none() {
                let engine = self.inner.engine().clone();
                env::blocking(&*self.env, move || engine.checkpoint()).await.ok()?;
            }
        }
        Some(SnapshotBuilder(self.inner.engine().checkpointed(), self.inner.applied().store))
    }

    /// Installs a snapshot, after which openraft purges the log. A crash between the two leaves a log that ends before
    /// the store's last entry, just as a lost log does. So the snapshot's position is first recorded as committed in
    /// the log, which lets `group/startup_check.rs` tell the two cases apart.
    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        if let Some(last) = &meta.last_log_id {
            noted(self.log.note_committed(position(last)).await)?;
        }
        self.recent_hashes.clear();
        // Writing the whole state is slow, so it runs on another thread and delays no heartbeat. openraft treats any
        // error as a failed disk and stops the member, so a full disk is retried instead.
        let attempt = || {
            let (shared, snapshot) = (self.inner.shared(), snapshot.clone());
            env::blocking(&*self.env, move || match snapshot {
                SnapshotData::Staged(staged) => shared.install_staged(staged),
                other => shared.install(other.pieces()),
            })
        };
        let installed = self
            .backpressure
            .retry_while_disk_full("a snapshot", &*self.log, attempt)
            .await
            .map_err(io::Error::other)?;
        self.inner.adopt(installed);
        self.resume().map_err(fault)?;
        self.members = meta.last_membership.nodes().count();
        self.note_time();
        let state = self.inner.reader();
        let revision = |scope| Ok(state.usage(scope)?.revision);
        self.feed.applying().skip_to(self.inner.position(), revision).map_err(fault)?;
        self.installs.fetch_add(1, Ordering::Relaxed);
        self.scheduler.raise();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let engine = self.inner.engine();
        let transfer = self.backpressure.transfers.begin(engine.snapshot(), engine.memory_bytes());
        own_snapshot(transfer, self.inner.applied().store, Some(&self.pins)).map(|it| it.meta.last_log_id.map(|_| it))
    }
}

/// Builds a snapshot from the engine's last checkpoint. The checkpoint is the snapshot, so nothing is written.
pub(crate) struct SnapshotBuilder<E: Engine>(E::View, Store);

impl<E: Engine> RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder<E> {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        own_snapshot(Transfer::new(Arc::new(self.0.clone()), 0), self.1, None)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Mutex;

    use futures_util::stream;
    use openraft::{
        StorageError,
        testing::log::{StoreBuilder, Suite},
    };
    use state::ids::Position;
    use storage::memory::MemoryEngine;

    use super::*;
    use crate::{CheckpointPolicy, env::System, log::memory::MemoryLog, types::log_id};

    struct Memory;

    impl StoreBuilder<TypeConfig, MemoryLog, Machine<MemoryEngine>> for Memory {
        async fn build(&self) -> Result<((), MemoryLog, Machine<MemoryEngine>), StorageError<TypeConfig>> {
            Ok(((), MemoryLog::default(), machine(MemoryEngine::new())))
        }
    }

    pub(crate) fn machine<E: Engine>(engine: E) -> Machine<E> {
        let never = CheckpointPolicy { applied_bytes: u64::MAX, interval: Duration::MAX, dirty_bytes_max: u64::MAX };
        let backpressure = Arc::new(Backpressure::new(never, Arc::new(|| false)));
        let machine = StateMachine::open(Arc::new(engine), Store::Cache).unwrap();
        Machine::new(machine, backpressure, Arc::new(MemoryLog::default()), LogPins::default(), Arc::new(System::new()))
    }

    /// openraft's own suite for logs and state machines, over the real state machine.
    #[tokio::test]
    async fn openraft_accepts_the_state_machine() {
        Suite::test_all(Memory).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_is_charged_for_the_bytes_that_it_has_replicated() {
        use state::command::{Batch, Mode, Write, Writes};
        let (mut machine, (charge, charged)) = (machine(MemoryEngine::new()), std::sync::mpsc::channel());
        machine.charge.get_or_init(|| Box::new(move |scope, time| charge.send((scope, time.as_millis())).unwrap()));
        let write = Write::bump(state::kv::Key::new(vec![1; 1 << 20], 1 << 20).unwrap(), 1);
        let batch = Batch { time_unix_ms: 0, commands: vec![Command::Writes(Writes::of_root([write], Mode::Plain))] };
        let payload = EntryPayload::Normal(crate::types::Proposal(Arc::new(batch)));
        let entry = Entry { log_id: log_id(Position { term: 1, index: 0 }), payload };
        machine.apply(stream::iter([Ok((entry, None))])).await.unwrap();
        assert_eq!(charged.try_recv(), Ok((ScopeId::ROOT, 2)));
    }

    /// An engine that calls a hook at the start of each transaction, and claims so many dirty bytes.
    pub(crate) struct Watched {
        pub(crate) memory: MemoryEngine,
        pub(crate) begins: Box<dyn Fn() + Send + Sync>,
        pub(crate) dirty_bytes: AtomicU64,
    }

    impl Engine for Watched {
        type View = <MemoryEngine as Engine>::View;
        type Transaction<'a> = <MemoryEngine as Engine>::Transaction<'a>;

        fn view(&self) -> Self::View {
            self.memory.view()
        }

        fn begin(&self) -> Self::Transaction<'_> {
            (self.begins)();
            self.memory.begin()
        }

        fn replace<F: From<storage::Error>>(
            &self,
            rows: impl Iterator<Item = Result<storage::Row, F>>,
        ) -> Result<(), F> {
            self.memory.replace(rows)
        }

        fn checkpoint_when(
            &self,
            ready: impl FnOnce(&Self::View) -> storage::Result<()>,
            pause: storage::Pause<'_>,
        ) -> storage::Result<Self::View> {
            self.memory.checkpoint_when(ready, pause)
        }

        fn checkpointed(&self) -> Self::View {
            self.memory.checkpointed()
        }

        fn backlog(&self) -> storage::Backlog {
            storage::Backlog { active_bytes: self.dirty_bytes.load(Ordering::Relaxed), ..Default::default() }
        }
    }

    /// The tasks that share the thread include the group's heartbeats.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn the_other_tasks_of_the_thread_go_on_while_the_disk_is_slow_to_read() {
        let (other_ran, has_other_run) = std::sync::mpsc::channel();
        let transactions = AtomicU64::new(0);
        let has_other_run = Mutex::new(has_other_run);
        let went_on = Arc::new(AtomicU64::new(0));
        let counted = went_on.clone();
        let begins = move || match transactions.fetch_add(1, Ordering::Relaxed) {
            // The first transaction is slow without warning.
            0 => {
                let began = std::time::Instant::now();
                while began.elapsed() <= SLOW {
                    std::hint::spin_loop();
                }
            }
            _ => {
                let other = has_other_run.lock().unwrap().recv_timeout(Duration::from_secs(10));
                counted.fetch_add(u64::from(other.is_ok()), Ordering::Relaxed);
            }
        };
        let mut machine =
            machine(Watched { memory: MemoryEngine::new(), begins: Box::new(begins), dirty_bytes: 0.into() });
        // Run on the runtime's worker thread, as openraft does.
        let task = tokio::spawn(async move {
            let blank = |index| Entry { log_id: log_id(Position { term: 1, index }), payload: EntryPayload::Blank };
            machine.apply(stream::iter([Ok((blank(0), None))])).await.unwrap();
            tokio::spawn(async move { other_ran.send(()).unwrap() });
            machine.apply(stream::iter([Ok((blank(1), None))])).await.unwrap();
        });
        task.await.unwrap();
        assert_eq!(went_on.load(Ordering::Relaxed), 1);
    }
}
