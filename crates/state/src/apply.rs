//! From the log into the engine: the same on every node.
//!
//! 1. The caller, which has committed entries at hand, [begins](StateMachine::begin) one engine transaction for all of
//!    them.
//! 2. It hands over each entry with its position. An entry's commands are decided one after another, each by one
//!    function, and each answers one [`Outcome`]. A refusal changes nothing; a [`Fault`] means that the state is not
//!    known to be right: the transaction must be dropped and the node must stop.
//! 3. [Commit](Applying::commit) writes the applied row into the same transaction and makes it all visible at once. So
//!    an engine never holds an entry's change without its position, whatever it loses in a crash.

mod admin;
mod admin_once;
mod cleanup;
mod data;
mod evict;
mod execute;
mod expire;
mod fence;
mod flush;
mod level;
mod operators;
mod precheck;
mod recover;
mod registry;
mod requests;
mod writer;
mod writes;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use storage::{Engine, KeyRange, Prefetched, Read};

use self::data::Request;
pub(crate) use self::evict::SIGHTINGS_MAX;
use crate::{
    applied::{Applied, Membership},
    command::{Batch, Command},
    hash::StateHash,
    ids::{Keyspace, Position},
    layout::{self, damaged},
    outcome::{Done, Fault, Outcome, Rejection},
    query::Reader,
    rows::{Rows, Stop},
    snapshot,
};

/// One group's state machine: the only writer of its engine.
pub struct StateMachine<E: Engine> {
    shared: Shared<E>,
    applied: Applied,
    first_revision: u64,
}

/// What a snapshot has made of the engine; the state machine does not know of it yet.
#[derive(Debug)]
#[must_use = "a state machine that goes on without it applies to the state of before"]
pub struct Installed(Applied);

/// What readers on other threads hold of a state machine: cheap to clone.
pub struct Shared<E: Engine> {
    engine: Arc<E>,
    keyspace: Keyspace,
    control_version: Arc<AtomicU64>,
}

impl<E: Engine> StateMachine<E> {
    /// Takes over an engine. An empty one becomes a new state of `keyspace`, of which the engine holds nothing before
    /// the first commit. Fails when the engine holds something else, or a format of a later version.
    pub fn open(engine: Arc<E>, keyspace: Keyspace) -> Result<Self, Fault> {
        let view = engine.view();
        let applied = match layout::load::<Applied>(&view, &layout::APPLIED_KEY)? {
            Some(applied) if applied.keyspace == keyspace => applied,
            Some(_) => return Err(damaged("the applied row", "it is the other store's")),
            None if view.scan(KeyRange::prefix(&[])).next().is_some() => {
                return Err(damaged("the applied row", "it is missing, and the engine is not empty"));
            }
            None => Applied::new(keyspace),
        };
        let shared = Shared { engine, keyspace, control_version: Arc::default() };
        Ok(Self { shared, applied, first_revision: 0 })
    }

    /// Lets scopes count their writes from here on, where the first write makes their account. All members of a generation of
    /// the Cache must have the same: see [`Reader::first_revision`].
    #[must_use]
    pub fn with_first_revision(self, first_revision: u64) -> Self {
        Self { first_revision, ..self }
    }

    /// How far the last commit came.
    pub fn applied(&self) -> &Applied {
        &self.applied
    }

    /// Begins one engine transaction for as many entries as the caller has at hand.
    pub fn begin(&mut self) -> Applying<'_, E> {
        Applying::new(self.shared.engine.begin(), self.first_revision, &self.shared.control_version, &mut self.applied)
    }

    /// As [`StateMachine::begin`], with what [`Shared::look_ahead`] has found.
    pub fn begin_with(&mut self, ahead: Prefetched<E::View>) -> Applying<'_, E> {
        let transaction = self.shared.engine.begin_with(ahead);
        Applying::new(transaction, self.first_revision, &self.shared.control_version, &mut self.applied)
    }

    /// Replaces the whole state by a snapshot's, whose bytes come in pieces of any size. After an error the state is
    /// as before. A durable engine returns when the new state is durable.
    pub fn install(&mut self, pieces: impl Iterator<Item = std::io::Result<Vec<u8>>>) -> Result<(), snapshot::Error> {
        let installed = self.shared.install(pieces)?;
        self.adopt(installed);
        Ok(())
    }

    /// Goes on from what [`Shared::install`] has put into the engine. Nothing may be applied in between.
    pub fn adopt(&mut self, installed: Installed) {
        self.applied = installed.0;
        self.shared.control_version.fetch_add(1, Ordering::Release);
    }

    /// A reader of the newest commit.
    pub fn reader(&self) -> Reader<E::View> {
        self.shared.reader()
    }

    /// A reader of what the last checkpoint made durable: what a restart would find.
    pub fn checkpointed(&self) -> Reader<E::View> {
        Reader::new(self.shared.engine.checkpointed(), self.shared.keyspace)
    }

    /// The engine, for its checkpoints.
    pub fn engine(&self) -> &Arc<E> {
        &self.shared.engine
    }

    /// What readers on other threads hold.
    pub fn shared(&self) -> Shared<E> {
        self.shared.clone()
    }
}

impl<E: Engine> Shared<E> {
    /// A reader of the newest commit. Takes no lock.
    pub fn reader(&self) -> Reader<E::View> {
        self.reader_of(self.engine.view())
    }

    /// A reader of a view of this state's engine.
    pub fn reader_of(&self, view: E::View) -> Reader<E::View> {
        Reader::new(view, self.keyspace)
    }

    /// Looks up the rows that tenants' writes of `batches` are about, up to so many bytes, as the last checkpoint left them: for
    /// another thread than the one that applies what comes before.
    pub fn look_ahead<'a>(
        &self,
        batches: impl Iterator<Item = &'a Batch>,
        bytes_max: usize,
    ) -> Result<Prefetched<E::View>, Fault> {
        Ok(Prefetched::look_up(self.engine.checkpointed(), written_rows(self.keyspace, batches), bytes_max)?)
    }

    /// The part of [`StateMachine::install`] that takes long, for a thread that may block: the engine's content is
    /// replaced when it returns, and the state machine must [adopt](StateMachine::adopt) it before anything else.
    pub fn install(
        &self,
        pieces: impl Iterator<Item = std::io::Result<Vec<u8>>>,
    ) -> Result<Installed, snapshot::Error> {
        snapshot::install(self.engine.as_ref(), self.keyspace, pieces).map(Installed)
    }

    /// A counter that has grown when the commit of a change of keys, aliases or limits, or a replacement of the whole
    /// state, returns. Who keeps what he read of them compares it: read the counter first, then the reader, so that
    /// what is kept is never older than the counter kept with it.
    pub fn control_version(&self) -> u64 {
        self.control_version.load(Ordering::Acquire)
    }
}

// Derived, it would ask for an engine that can be cloned.
impl<E: Engine> Clone for Shared<E> {
    fn clone(&self) -> Self {
        Self {
            engine: Arc::clone(&self.engine),
            keyspace: self.keyspace,
            control_version: Arc::clone(&self.control_version),
        }
    }
}

/// What one entry of the log holds for the state machine.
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
    control_version: &'a AtomicU64,
    applied: &'a mut Applied,
}

impl<'a, E: Engine> Applying<'a, E> {
    fn new(
        transaction: E::Transaction<'a>,
        first_revision: u64,
        control_version: &'a AtomicU64,
        applied: &'a mut Applied,
    ) -> Self {
        Self {
            first_revision,
            rows: Rows::new(transaction, applied.state_hash, applied.totals),
            next: applied.clone(),
            control_changed: false,
            control_version,
            applied,
        }
    }

    /// Lets the engine look up together the rows that tenants' writes of `batches` are about, up to so many bytes.
    pub fn prefetch<'b>(&mut self, batches: impl Iterator<Item = &'b Batch>, bytes_max: usize) -> Result<(), Fault> {
        self.rows.prefetch(written_rows(self.next.keyspace, batches), bytes_max)
    }

    /// Applies one entry, and answers one outcome a command, in order. After a fault, drop this and stop the node.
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
        let mut run: Option<data::Run> = None;
        for command in commands {
            let request = Request::of(self.next.keyspace, command);
            if let Some(ended) = run.take_if(|run| request.is_none_or(|request| request.data.scope != run.scope())) {
                ended.close(&mut self.rows)?;
            }
            outcomes.push(match request {
                Some(request) => {
                    let run = match &mut run {
                        Some(run) => run,
                        None => {
                            let (scope, first_revision) = (request.data.scope, self.first_revision);
                            run.insert(data::Run::open(&self.rows, &self.next, scope, first_revision)?)
                        }
                    };
                    run.apply(&mut self.rows, request)?
                }
                None => self.command(command)?,
            });
        }
        run.map_or(Ok(()), |run| run.close(&mut self.rows))?;
        Ok(outcomes)
    }

    /// Whatever is no write of a tenant.
    fn command(&mut self, command: &Command) -> Result<Outcome, Fault> {
        let (keyspace, rows) = (self.next.keyspace, &mut self.rows);
        let decided = match command {
            // Those that this group takes are a `Request`.
            Command::Data(_)
            | Command::Admitted(_)
            | Command::Transaction(_)
            | Command::Execute(_)
            | Command::Guarded(_)
            | Command::Pipeline(_) => Err(Rejection::WrongGroup.into()),
            Command::NoteBackup(_) if keyspace != Keyspace::Values => Err(Rejection::WrongGroup.into()),
            Command::NoteBackup(last) => {
                rows.store(&layout::LAST_BACKUP_KEY, last).map(|()| Done::Accepted).map_err(Stop::from)
            }
            Command::Sighted(sighted) => evict::sight_all(rows, keyspace, sighted),
            Command::Evict(evict) => evict::apply(rows, keyspace, self.next.time_unix_ms, evict),
            Command::Reclaim(reclaim) => evict::reclaim(rows, keyspace, self.next.time_unix_ms, reclaim),
            Command::Flush(flush) => flush::apply(rows, keyspace, self.next.time_unix_ms, *flush),
            Command::Fence(fence) => fence::apply(rows, keyspace, *fence),
            Command::Admin(admin) => {
                let done = admin::apply(rows, keyspace, admin, self.next.time_unix_ms);
                self.control_changed |= done.is_ok();
                done
            }
            Command::AdminOnce(once) => {
                let done = admin_once::apply(rows, keyspace, once, self.next.time_unix_ms);
                self.control_changed |= matches!(done, Ok(Done::Accepted));
                done
            }
            Command::Cleanup(cleanup) => cleanup::apply(rows, keyspace, cleanup),
            Command::Registry(change) => registry::apply(rows, &self.next, change),
            Command::RaiseLevel(raise) => level::apply(&mut self.next, *raise),
            Command::Expire(step) => expire::apply(rows, keyspace, self.next.time_unix_ms, *step),
        };
        outcome(decided)
    }

    /// The state's hash behind the entries applied so far.
    pub fn state_hash(&self) -> StateHash {
        self.rows.hash()
    }

    /// Makes everything visible at once, with the position of the last entry. Durability is the engine's own matter.
    pub fn commit(mut self) -> Result<(), Fault> {
        self.next.state_hash = self.rows.hash();
        self.next.totals = self.rows.totals();
        self.rows.commit(&layout::encode(&self.next))?;
        *self.applied = self.next;
        if self.control_changed {
            self.control_version.fetch_add(1, Ordering::Release);
        }
        Ok(())
    }
}

/// The keys of the rows that tenants' writes of `batches` are about.
fn written_rows<'a>(keyspace: Keyspace, batches: impl Iterator<Item = &'a Batch>) -> impl Iterator<Item = Vec<u8>> {
    batches
        .flat_map(|batch| &batch.commands)
        .filter_map(move |command| Request::of(keyspace, command))
        .flat_map(|Request { data, .. }| data.writes.iter().map(|write| (data.scope, write.key())))
        .map(move |(scope, key)| layout::value_key(keyspace, scope, key.as_bytes()))
}

/// What comes of a command that is refused for its condition alone, as `read` shows it; see [`Reader::refusal`].
pub(crate) fn refusal(
    read: &impl Read,
    keyspace: Keyspace,
    command: &Command,
    now_ms: impl FnOnce() -> u64,
) -> Result<Option<Outcome>, Fault> {
    let Some(request) = Request::of(keyspace, command).filter(|_| command.is_conditional()) else { return Ok(None) };
    Ok(precheck::refusal(read, keyspace, request, now_ms)?.map(Outcome::Data))
}

fn outcome(decided: Result<Done, Stop>) -> Result<Outcome, Fault> {
    match decided {
        Ok(done) => Ok(Outcome::Done(done)),
        Err(Stop::Refused(rejection)) => Ok(Outcome::Refused(rejection)),
        Err(Stop::Failed(fault)) => Err(fault),
    }
}
