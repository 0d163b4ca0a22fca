//! Applies committed log entries to the engine, with the same result on every node.
//!
//! 1. The caller [begins](StateMachine::begin) one engine transaction for all committed entries that it has.
//! 2. It passes each entry with its position. The entry's commands are applied in order, and each returns one
//!    [`Outcome`]. A refused command has no effect, except that a refused write may have removed expired or evicted
//!    keys. After a [`Fault`] the state may be wrong, so the caller drops the transaction and stops the node.
//! 3. [Commit](Applying::commit) writes the applied row into the same transaction and makes it all visible at once. So
//!    an engine never holds an entry's change without its position, whatever it loses in a crash.

mod accounts;
mod admin;
mod admin_once;
mod cleanup;
mod cursor_eviction;
mod data;
mod derived;
mod edit;
mod evict;
mod expire;
mod fence;
mod flush;
mod history;
mod labels;
mod level;
mod missing;
mod moves;
mod operators;
mod past;
mod patch;
mod precheck;
mod producers;
mod reap;
mod rebuild;
mod receipts;
mod receive;
mod recover;
mod registry;
mod requests;
mod restore;
mod scripts;
mod secrets;
mod spare;
mod tenant;
mod writer;
mod writes;

use std::sync::{Arc, atomic::Ordering};

use storage::{Engine, KeyRange, Prefetched, Read};

use self::{data::OpenScope, derived::Derived};
pub use self::{
    past::{Content, Entry},
    rebuild::KeptRevocations,
};
use crate::{
    applied::{Applied, Membership},
    changes::{IsWatched, Message, Recorded},
    command::{Batch, Command, Writes},
    hash::StateHash,
    ids::{Position, Store},
    kv::Value,
    layout::{self, Flushed, damaged, row, twins::Twins},
    legacy::Rules,
    moves::{Chunk, Move},
    outcome::{Done, Fault, Outcome, Rejection},
    query::Reader,
    rows::{Abort, Rows},
    settings::Declarations,
    snapshot,
};

/// One group's state machine: the only writer of its engine.
pub struct StateMachine<E: Engine> {
    shared: Shared<E>,
    applied: Applied,
    first_revision: u64,
}

/// A snapshot that is installed in the engine, and that the state machine has not yet adopted.
#[derive(Debug)]
#[must_use = "the state machine must adopt the snapshot before it applies another entry"]
pub struct Installed(Applied);

/// A handle for reading the state from other threads. It is cheap to clone.
pub struct Shared<E: Engine> {
    engine: Arc<E>,
    store: Store,
    derived: Arc<Derived>,
    pace: fn(),
}

/// Bounds the memory that an older view keeps alive.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Footprint {
    /// The rows in memory now. A view keeps no more than there were when it was taken.
    pub memory_bytes: u64,
    /// Estimates the memory that all changes so far have replaced. A view keeps no more than was replaced after it was taken.
    pub replaced_bytes: u64,
}

impl<E: Engine> StateMachine<E> {
    /// Opens the state in `engine`. An empty engine starts a new state of `store`, and stays empty until the first
    /// commit. Fails if the engine holds anything but a state of `store`, or a format of a later version.
    pub fn open(engine: Arc<E>, store: Store) -> Result<Self, Fault> {
        let view = engine.view();
        let applied = match layout::load::<Applied>(&view, &row::APPLIED.key())? {
            Some(applied) if applied.store == store => applied,
            Some(_) => return Err(damaged("the applied row", "it is the other store's")),
            None if view.scan(KeyRange::prefix(&[])).next().is_some() => {
                return Err(damaged("the applied row", "it is missing, and the engine is not empty"));
            }
            None => Applied::new(store),
        };
        let shared = Shared { engine, store, derived: Arc::default(), pace: || () };
        shared.derived.set_may_have_flushed(true);
        shared.derived.set_twins(Twins::of(&view)?);
        shared.derived.held_bytes.store(applied.totals.bytes, Ordering::Release);
        Ok(Self { shared, applied, first_revision: 0 })
    }

    /// Sets the revision at which a scope begins when its first write creates its account. All members of a generation
    /// of the Cache must use the same value: see [`Reader::first_revision`].
    #[must_use]
    pub fn with_first_revision(self, first_revision: u64) -> Self {
        Self { first_revision, ..self }
    }

    /// The applied position and the totals as of the last commit.
    pub fn applied(&self) -> &Applied {
        &self.applied
    }

    /// The revision of a scope before its first write.
    pub fn first_revision(&self) -> u64 {
        self.first_revision
    }

    /// The position of the last applied entry: its index, plus the first revision. So positions also grow from one
    /// generation of the Cache to the next.
    pub fn position(&self) -> u64 {
        self.first_revision + self.applied.position.map_or(0, |position| position.index)
    }

    /// Begins one engine transaction for any number of entries.
    pub fn begin(&mut self) -> Applying<'_, E> {
        Applying::new(self.shared.engine.begin(), self.first_revision, &self.shared, &mut self.applied)
    }

    /// As [`StateMachine::begin`], with the rows that [`Shared::prefetch_durable`] has prefetched.
    pub fn begin_with(&mut self, ahead: Prefetched<E::View>) -> Applying<'_, E> {
        let transaction = self.shared.engine.begin_with(ahead);
        Applying::new(transaction, self.first_revision, &self.shared, &mut self.applied)
    }

    /// Replaces the whole state by a snapshot's, whose bytes come in pieces of any size. After an error the state is
    /// as before. A durable engine returns when the new state is durable.
    pub fn install(&mut self, pieces: impl Iterator<Item = std::io::Result<Vec<u8>>>) -> Result<(), snapshot::Error> {
        let installed = self.shared.install(pieces)?;
        self.adopt(installed);
        Ok(())
    }

    /// Continues from the snapshot that [`Shared::install`] has put into the engine. Nothing may be applied in between.
    pub fn adopt(&mut self, installed: Installed) {
        self.applied = installed.0;
        self.shared.derived.control_version.fetch_add(1, Ordering::Release);
        self.shared.derived.scripts_version.fetch_add(1, Ordering::Release);
    }

    /// A reader of the newest commit.
    pub fn reader(&self) -> Reader<E::View> {
        self.shared.reader()
    }

    /// A reader of the last checkpoint, which is the state that a restart would find.
    pub fn checkpointed(&self) -> Reader<E::View> {
        self.shared.reader_of(self.shared.engine.checkpointed())
    }

    /// The engine, for its checkpoints.
    pub fn engine(&self) -> &Arc<E> {
        &self.shared.engine
    }

    /// Has `pace` called after every few hundred rows that a transaction changes or a reader skips, so that the caller notices long work while it runs.
    /// Earlier [handles](StateMachine::shared) do not call it.
    pub fn pace(&mut self, pace: fn()) {
        self.shared.pace = pace;
    }

    /// A handle for readers on other threads.
    pub fn shared(&self) -> Shared<E> {
        self.shared.clone()
    }
}

impl<E: Engine> Shared<E> {
    /// A reader of the newest commit. It waits for no transaction.
    pub fn reader(&self) -> Reader<E::View> {
        let (view, may_have_flushed) = self.derived.view(|| self.engine.view());
        Reader::new(view, self.store, may_have_flushed, self.derived.twins(), self.pace)
    }

    /// A reader of a view of this state's engine.
    pub fn reader_of(&self, view: E::View) -> Reader<E::View> {
        Reader::new(view, self.store, true, Twins::ANY, self.pace)
    }

    /// Prefetches up to `bytes_max` of the rows that `batches` write, from the last checkpoint. It can run on another
    /// thread while earlier entries are applied.
    pub fn prefetch_durable<'a>(
        &self,
        batches: impl Iterator<Item = &'a Batch>,
        bytes_max: usize,
    ) -> Result<Prefetched<E::View>, Fault> {
        Ok(Prefetched::look_up(
            self.engine.checkpointed(),
            written_rows(self.store, self.derived.twins(), batches),
            bytes_max,
        )?)
    }

    /// Runs the slow part of [`StateMachine::install`], on a thread that may block. It replaces the engine's content.
    /// The state machine must then [adopt](StateMachine::adopt) the result before it applies another entry.
    pub fn install(
        &self,
        pieces: impl Iterator<Item = std::io::Result<Vec<u8>>>,
    ) -> Result<Installed, snapshot::Error> {
        self.install_if(pieces, |_| true)
    }

    fn install_if(
        &self,
        pieces: impl Iterator<Item = std::io::Result<Vec<u8>>>,
        wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<Installed, snapshot::Error> {
        self.replace_content(|engine| snapshot::install(engine, self.store, pieces, wanted))
    }

    /// Builds the rows of a snapshot beside the present state while its bytes arrive, so that the bytes are never kept.
    pub fn stage(
        &self,
        pieces: impl Iterator<Item = std::io::Result<Vec<u8>>>,
    ) -> Result<snapshot::Staged, snapshot::Error> {
        snapshot::stage(&*self.engine, self.store, pieces)
    }

    /// Removes all scopes' data, to make space for a snapshot. The rest stays, so that the log still continues from the applied row. The
    /// state then [says so](Reader::is_discarded), and takes no command until a snapshot is installed. Nothing may be applied meanwhile.
    pub fn discard(&self) -> storage::Result<()> {
        let view = self.engine.view();
        let marker = (layout::row::DISCARDED.key().as_slice().into(), [].as_slice().into());
        self.engine.replace(layout::row::all_but_data().flat_map(|range| view.scan(range)).chain([Ok(marker)]))?;
        self.derived.held_bytes.store(0, Ordering::Release);
        Ok(())
    }

    /// As [`Shared::install`], for a [staged](Shared::stage) snapshot.
    pub fn install_staged(
        &self,
        snapshot::Staged(applied, rows): snapshot::Staged,
    ) -> Result<Installed, snapshot::Error> {
        self.replace_content(|engine| Ok(engine.adopt(rows).map(|()| *applied)?))
    }

    fn replace_content(
        &self,
        replace: impl FnOnce(&E) -> Result<Applied, snapshot::Error>,
    ) -> Result<Installed, snapshot::Error> {
        let twins = self.derived.twins();
        self.derived.set_twins(Twins::ANY);
        self.derived.set_may_have_flushed(true);
        self.derived.replaced_bytes.fetch_add(self.footprint().memory_bytes, Ordering::Relaxed);
        let applied = replace(&self.engine)?;
        self.derived.set_twins(Twins(twins.0 | Twins::of(&self.engine.view())?.0));
        self.derived.held_bytes.store(applied.totals.bytes, Ordering::Release);
        Ok(Installed(applied))
    }

    /// The bytes of the newest commit's [`Reader::totals`], without a lookup.
    pub fn held_bytes(&self) -> u64 {
        self.derived.held_bytes.load(Ordering::Acquire)
    }

    /// The engine, for its memory.
    pub fn engine(&self) -> &E {
        &self.engine
    }

    /// The present footprint.
    pub fn footprint(&self) -> Footprint {
        let memory_bytes = self.engine.memory_bytes();
        Footprint { memory_bytes, replaced_bytes: self.derived.replaced_bytes.load(Ordering::Relaxed) }
    }

    /// A counter for caches of API keys, aliases and limits. It is raised before the commit of a change to them
    /// returns, and when a snapshot is adopted. Read the counter before the state, so that a cached entry is never
    /// older than its version.
    pub fn control_version(&self) -> u64 {
        self.derived.control_version.load(Ordering::Acquire)
    }

    /// As [`Shared::control_version`], for the removal of any script.
    pub fn scripts_version(&self) -> u64 {
        self.derived.scripts_version.load(Ordering::Acquire)
    }
}

// A derived `Clone` would require `E: Clone`.
impl<E: Engine> Clone for Shared<E> {
    fn clone(&self) -> Self {
        Self { engine: Arc::clone(&self.engine), derived: Arc::clone(&self.derived), ..*self }
    }
}

/// The content of one log entry.
#[derive(Clone, Copy, Debug)]
pub enum Payload<'a> {
    /// Nothing: a new leader's first entry.
    Blank,
    /// A membership, as the consensus layer encodes it.
    Membership(&'a [u8]),
    /// Commands.
    Batch(&'a Batch),
}

/// Entries being applied, in one engine transaction. Dropping it discards them.
pub struct Applying<'a, E: Engine> {
    rows: Rows<E::Transaction<'a>>,
    next: Applied,
    first_revision: u64,
    control_changed: bool,
    derived: &'a Derived,
    applied: &'a mut Applied,
}

impl<'a, E: Engine> Applying<'a, E> {
    fn new(
        transaction: E::Transaction<'a>,
        first_revision: u64,
        Shared { derived, pace, .. }: &'a Shared<E>,
        applied: &'a mut Applied,
    ) -> Self {
        let mut rows = Rows::new(transaction, applied);
        (rows.may_have_flushed, rows.twins, rows.pace) = (derived.may_have_flushed(), derived.twins(), *pace);
        Self { first_revision, rows, next: applied.clone(), control_changed: false, derived, applied }
    }

    /// Records the changes of the watched scopes, for [`Applying::commit`] to return.
    pub fn record(&mut self, is_watched: Option<IsWatched>) {
        self.rows.recorder.is_watched = is_watched;
    }

    /// Prefetches up to `bytes_max` of the rows that `batches` write.
    pub fn prefetch<'b>(&mut self, batches: impl Iterator<Item = &'b Batch>, bytes_max: usize) -> Result<(), Fault> {
        self.rows.prefetch(written_rows(self.next.store, self.rows.twins, batches), bytes_max)
    }

    /// Applies one entry, and returns the outcomes of its commands in order. After a fault, drop this and stop the
    /// node.
    pub fn apply(&mut self, position: Position, payload: Payload<'_>) -> Result<Vec<Outcome>, Fault> {
        if let Some(applied) = self.next.position
            && (position.index <= applied.index || position.term < applied.term)
        {
            return Err(Fault::OutOfOrder { applied: applied.index, found: position.index });
        }
        self.next.position = Some(position);
        match payload {
            Payload::Blank => Ok(Vec::new()),
            Payload::Membership(bytes) => {
                self.next.membership = Some(Membership { position, bytes: bytes.into() });
                Ok(Vec::new())
            }
            Payload::Batch(batch) => {
                // A new leader's clock may be behind the last one's: time stands still until it has caught up.
                self.next.time_unix_ms = self.next.time_unix_ms.max(batch.time_unix_ms);
                self.commands(&batch.commands)
            }
        }
    }

    fn commands(&mut self, commands: &[Command]) -> Result<Vec<Outcome>, Fault> {
        let mut outcomes = Vec::with_capacity(commands.len());
        let mut open: Option<OpenScope> = None;
        self.rows.entry = self.next.point();
        for command in commands {
            let writes = command.writes().filter(|writes| {
                Rules::at(self.next.feature_level).has_databases || data::is_for_group(writes, self.next.store)
            });
            if let Some(ended) = open.take_if(|open| writes.is_none_or(|writes| writes.scope != open.scope())) {
                ended.close(&mut self.rows)?;
                accounts::store_summaries(&mut self.rows)?;
            }
            outcomes.push(match writes {
                Some(writes) => {
                    let open = match &mut open {
                        Some(open) => open,
                        None => {
                            open.insert(OpenScope::open(&self.rows, &self.next, writes.scope, self.first_revision)?)
                        }
                    };
                    Outcome::Writes(open.apply(&mut self.rows, writes)?)
                }
                None => self.command(command)?,
            });
        }
        open.map_or(Ok(()), |open| open.close(&mut self.rows))?;
        accounts::store_summaries(&mut self.rows)?;
        Ok(outcomes)
    }

    /// Applies a command other than a tenant's writes to this group.
    fn command(&mut self, command: &Command) -> Result<Outcome, Fault> {
        let (store, rows) = (self.next.store, &mut self.rows);
        let decided = match command {
            Command::Writes(_) => Err(Rejection::WrongGroup.into()),
            Command::Declare(_) | Command::NoteBackup(_) if store != Store::Values => Err(Rejection::WrongGroup.into()),
            Command::Declare(declare) => {
                let declared: Declarations = rows.load(&row::DECLARATIONS.key())?.unwrap_or_default();
                rows.store(&row::DECLARATIONS.key(), &declared.with((**declare).clone()))?;
                Ok(Done::Accepted)
            }
            Command::NoteBackup(last) => {
                rows.store(&row::LAST_BACKUP.key(), last).map(|()| Done::Accepted).map_err(Abort::from)
            }
            Command::Accessed(accessed) => cursor_eviction::count_accesses(rows, store, accessed),
            Command::Evict(evict) => cursor_eviction::apply(rows, store, self.next.time_unix_ms, evict),
            Command::Reclaim(reclaim) => cursor_eviction::reclaim(rows, store, self.next.time_unix_ms, reclaim),
            Command::EvictKeys(step) => evict::apply(rows, store, self.next.time_unix_ms, step),
            Command::Flush(flush) => flush::apply(rows, &self.next, *flush, flush::at_once),
            Command::FlushLazily(flush) => flush::apply(rows, &self.next, *flush, flush::lazily),
            Command::Fence(fence) => fence::apply(rows, store, *fence),
            Command::Admin(admin) => {
                let done = admin::apply(rows, store, admin, self.next.time_unix_ms);
                self.control_changed |= done.is_ok();
                done
            }
            Command::AdminOnce(once) => {
                let done = admin_once::apply(rows, store, once, self.next.time_unix_ms);
                self.control_changed |= !matches!(done, Err(_) | Ok(Done::Repeated(_)));
                done
            }
            Command::Move(step) => {
                let done = moves::apply(rows, &self.next, self.first_revision, step);
                self.control_changed |= done.is_ok() && !matches!(**step, Move::Receive(Chunk { handover: None, .. }));
                done
            }
            Command::History(step) => history::apply(rows, &self.next, step),
            Command::Restore(step) => {
                self.control_changed |= restore::changes_control(step);
                restore::apply(rows, &self.next, self.first_revision, step)
            }
            Command::Cleanup(cleanup) => cleanup::apply(rows, store, cleanup),
            Command::Registry(change) => registry::apply(rows, &self.next, change),
            Command::RaiseLevel(raise) => {
                level::apply(&mut self.next, *raise).inspect(|_| rows.level = self.next.feature_level)
            }
            Command::Expire(step) => expire::apply(rows, store, self.next.time_unix_ms, *step),
        };
        if let (Command::Flush(flush) | Command::FlushLazily(flush), Ok(_)) = (command, &decided) {
            let (channel, position) = (Message::flush_channel(), self.first_revision + rows.entry.index);
            rows.recorder
                .recorded
                .messages
                .push((flush.scope, Message { channel, payload: Value::default(), position, after: 0 }));
        }
        accounts::store_summaries(rows)?;
        outcome(decided)
    }

    /// The state's hash after the entries applied so far.
    pub fn state_hash(&self) -> StateHash {
        self.rows.hash()
    }

    /// Makes everything visible at once, with the position of the last entry. The engine makes it durable at its next
    /// checkpoint.
    pub fn commit(mut self) -> Result<Recorded, Fault> {
        accounts::store_summaries(&mut self.rows)?;
        self.next.state_hash = self.rows.hash();
        self.next.totals = self.rows.totals();
        let Rows { may_have_flushed, has_forgotten_scripts, replaced_bytes, .. } = self.rows;
        let has_flushed = may_have_flushed && !Flushed::all(self.rows.read())?.is_empty();
        self.derived.set_may_have_flushed(may_have_flushed);
        self.derived.set_twins(self.rows.twins);
        let recorded = self.rows.commit(&layout::encode(&self.next))?;
        self.derived.set_may_have_flushed(has_flushed);
        self.derived.replaced_bytes.fetch_add(replaced_bytes, Ordering::Relaxed);
        self.derived.held_bytes.store(self.next.totals.bytes, Ordering::Release);
        *self.applied = self.next;
        if self.control_changed {
            self.derived.control_version.fetch_add(1, Ordering::Release);
        }
        if has_forgotten_scripts {
            self.derived.scripts_version.fetch_add(1, Ordering::Release);
        }
        Ok(recorded)
    }
}

/// The keys of the rows that tenants write in `batches`.
fn written_rows<'a>(
    store: Store,
    twins: Twins,
    batches: impl Iterator<Item = &'a Batch>,
) -> impl Iterator<Item = Vec<u8>> {
    batches
        .flat_map(|batch| &batch.commands)
        .filter_map(Command::writes)
        .flat_map(move |Writes { scope, writes, .. }| {
            let ids = [Some(*scope), twins.may_have(*scope).then(|| scope.twin())].into_iter().flatten();
            ids.flat_map(|id| writes.iter().map(move |write| (id, write.key())))
        })
        .map(move |(scope, key)| layout::value_key(store, scope, key.stored()).into_vec())
}

fn outcome(decided: Result<Done, Abort>) -> Result<Outcome, Fault> {
    match decided {
        Ok(done) => Ok(Outcome::Done(done)),
        Err(Abort::Refused(rejection)) => Ok(Outcome::Refused(rejection)),
        Err(Abort::Failed(fault)) => Err(fault),
    }
}
