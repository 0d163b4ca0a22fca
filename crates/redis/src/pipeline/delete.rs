//! `DEL` and `UNLINK` of very many keys, `FLUSHDB` and `FLUSHALL`, outside of a transaction.
//!
//! They read nothing first, so concurrent writes cannot make them run again. Up to [`DELETE_KEYS_MAX`] keys are deleted
//! by one log entry. More keys, or keys whose names exceed `DELETE_KEY_BYTES_MAX`, are deleted in small steps. That is
//! not atomic: other writes run between the steps, and a failure can leave some of the keys deleted. A flush needs such steps only at
//! feature level 10.

use std::sync::Arc;

use commands::{Args, BULK_KEYS_MIN, Sizes, delete_time, deletes};
use consensus::deadline::Delay;
use executor::{Attempt, Client, Error, Flush, Policy, Time, Writes};
use service::{AnyReader, Consistency, audit::Delete, ledger::Held};
use state::{
    bounds::{DELETE_KEY_BYTES_MAX, DELETE_KEYS_MAX},
    command::{Atomic, Mode, Write},
    ids::Store,
    kv::{Page, PageStart},
    usage::Usage,
};

use super::Pipeline;

/// A `DEL` whose keys have more bytes than this is not gathered with its neighbours.
const GATHERED_KEY_BYTES_MAX: usize = 1 << 20;
/// The most keys of one step.
const STEP_KEYS_MAX: usize = 5_000;
/// The most keys of one step while other tenants use the node, whose writes wait for it.
const SHARED_STEP_KEYS_MAX: usize = 400;
/// The memory of a delete and its result, besides the key.
const WRITE_BYTES: usize = 256;
/// Bytes of keys after which a step takes no further key.
const STEP_BYTES_MAX: usize = 512 * 1024;

/// Whether a delete of these keys is too large to be gathered.
pub(super) fn is_bulk(names: Args<'_>) -> bool {
    names.len() >= BULK_KEYS_MIN || (names.len() > 1 && bytes_of(names) > GATHERED_KEY_BYTES_MAX)
}

/// Whether these keys can be deleted atomically.
pub(super) fn fits_one_entry(names: Args<'_>) -> bool {
    names.len() <= DELETE_KEYS_MAX && bytes_of(names) <= DELETE_KEY_BYTES_MAX
}

impl Pipeline<'_> {
    /// `DEL` and `UNLINK` of many keys.
    pub(super) async fn delete(&mut self, names: Args<'_>) -> Result<(), Error> {
        self.await_earlier().await?;
        let mut writes = deletes(names, self.session.database, self.session.sizes(&self.redis.service));
        let count = if fits_one_entry(names) {
            let (mut held, pool) = (Held::default(), &self.redis.service.in_flight.work_bytes);
            let bytes = names.len() * WRITE_BYTES + bytes_of(names);
            self.with_memory(|it| Ok(held.resize(pool, it.session.scope_in_flight(), bytes)?)).await?;
            self.delete_at_once(fair::apart(|| writes.collect::<Result<_, _>>())?).await?
        } else {
            // A command with an invalid key deletes none.
            fair::apart(|| writes.clone().try_for_each(|write| write.map(drop)))?;
            let (mut count, mut has_begun) = (0, false);
            while let Some(step) = next_step(&mut writes, self.step_keys()?)? {
                count += self.delete_step(step, has_begun).await?;
                has_begun = true;
            }
            count
        };
        self.reply().integer(count);
        Ok(())
    }

    /// Deletes keys atomically, and returns how many existed.
    async fn delete_at_once(&mut self, writes: Arc<[Write]>) -> Result<i64, Error> {
        let delay = Delay::Delete(delete_time(writes.len()));
        self.delete_with(writes, delay).await
    }

    /// `FLUSHDB`
    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        self.await_earlier().await?;
        self.flush_selected().await?;
        self.reply().simple("OK");
        Ok(())
    }

    /// `FLUSHALL`, which empties one database after the other.
    pub(super) async fn flush_all(&mut self) -> Result<(), Error> {
        self.await_earlier().await?;
        self.send_replies().await;
        let (selected, mut flushed) = (self.session.database, Ok(()));
        for database in self.session.caller()?.caller.entity.databases.layout().iter() {
            self.session.database = database;
            self.context.restart();
            flushed = self.flush_selected().await.map_err(|error| error.of_delete(database.number() > 0));
            if flushed.is_err() {
                break;
            }
        }
        self.session.database = selected;
        flushed.map(|()| self.reply().simple("OK"))
    }

    /// Empties the selected database.
    async fn flush_selected(&mut self) -> Result<(), Error> {
        let known = self.session.caller()?;
        known.caller.entity.databases.admit(self.session.database).map_err(commands::Error::from)?;
        self.views.clear();
        self.log_flush(self.session.database.store());
        let is_done = self.flush_at_once().await.map_err(|error| error.of_delete(false))?;
        if is_done { Ok(()) } else { self.flush_in_steps().await }
    }

    pub(super) fn log_flush(&self, store: Store) {
        if let Some(known) = &self.session.caller {
            self.redis.service.log_delete(known, self.session.client, Delete::Flush, store);
        }
    }

    /// Deletes all keys atomically. Returns false, with nothing done, if they are too many.
    async fn flush_at_once(&mut self) -> Result<bool, Error> {
        let keys = self.local_usage()?.keys;
        let time = Time::More(Delay::Delete(delete_time(usize::try_from(keys).unwrap_or(usize::MAX))));
        self.submit(&mut Flush(&self.redis.executor, self.session.database), Policy { time, ..self.policy() }).await
    }

    /// Whether the database is small enough for a flush in a transaction. The margin is wide, because this node may lag.
    pub(super) fn may_flush_in_transaction(&self) -> Result<bool, Error> {
        let usage = self.local_usage()?;
        Ok(usage.keys <= DELETE_KEYS_MAX as u64 / 2 && usage.bytes <= DELETE_KEY_BYTES_MAX as u64 / 2)
    }

    /// The usage of the selected database, as far as this node knows.
    fn local_usage(&self) -> Result<Usage, Error> {
        let (database, scope) = (self.session.database, self.session.caller()?.scope());
        let usage =
            self.redis.service.local_reader(database.store()).map(|reader| reader.usage_in(scope, database.space()));
        Ok(usage.transpose()?.unwrap_or_default())
    }

    /// Deletes the keys that exist now. They come from one view, so this ends however fast others write.
    async fn flush_in_steps(&mut self) -> Result<(), Error> {
        let (service, time) = (&self.redis.service, Time::More(Delay::Delete(delete_time(STEP_KEYS_MAX))));
        let (policy, scope) = (Policy { time, ..self.policy() }, self.session.caller()?.scope());
        let mut view =
            |attempt: &Attempt| service.reader(policy.store, scope, Consistency::Linearizable, attempt.deadline);
        let reader = self.submit(&mut view, policy).await?;
        let (mut start, mut has_begun) = (PageStart::Offset(0), false);
        loop {
            let step = self.list_step(&reader, start).map_err(|error| error.of_delete(has_begun))?;
            let Some(step) = step else { break };
            start = PageStart::After(step[step.len() - 1].key().as_bytes().to_vec());
            self.delete_step(step, has_begun).await?;
            has_begun = true;
        }
        self.delete_step([Write::flushed()].into(), has_begun).await.map(drop)
    }

    /// The deletes of the step that begins at `start`.
    fn list_step(&self, reader: &AnyReader, start: PageStart) -> Result<Option<Arc<[Write]>>, Error> {
        let (scope, database) = (self.session.caller()?.scope(), self.session.database);
        let page = Page::unbounded(Vec::new(), start, u32::MAX).within(database.space());
        let sizes = Sizes { key_bytes_max: usize::MAX, value_bytes_max: 0 };
        let (mut writes, mut bytes, keys_max) = (Vec::new(), 0, self.step_keys()?);
        reader.visit_keys(scope, &page, |key| {
            bytes += key.len();
            writes.extend(deletes(&[key], database, sizes));
            writes.len() < keys_max && bytes < STEP_BYTES_MAX
        })?;
        next_step(&mut writes.into_iter(), keys_max)
    }

    fn step_keys(&self) -> Result<usize, Error> {
        Ok(if self.session.caller()?.meter.share.is_alone() { STEP_KEYS_MAX } else { SHARED_STEP_KEYS_MAX })
    }

    async fn delete_step(&mut self, writes: Arc<[Write]>, has_begun: bool) -> Result<i64, Error> {
        self.context.next_turn();
        self.delete_with(writes, Delay::Step).await.map_err(|error| error.of_delete(has_begun))
    }

    async fn delete_with(&mut self, writes: Arc<[Write]>, delay: Delay) -> Result<i64, Error> {
        self.views.clear();
        let mut writes =
            Writes(&self.redis.executor, Some(self.session.database), writes, Mode::Atomic(Atomic::default()));
        let written = self.submit(&mut writes, Policy { time: Time::More(delay), ..self.policy() }).await?;
        // The results in a receipt may have been pushed out.
        if written.is_replay && written.results.is_empty() {
            return Err(service::Error::OutcomeUnknown.into());
        }
        Ok(written.results.iter().flatten().map(|write| i64::from(write.changed)).sum())
    }
}

fn bytes_of(names: Args<'_>) -> usize {
    names.iter().map(|name| name.len()).sum()
}

/// Takes the deletes of one step; none if no key is left.
fn next_step(
    writes: &mut impl Iterator<Item = Result<Write, commands::Error>>,
    keys_max: usize,
) -> Result<Option<Arc<[Write]>>, Error> {
    let (mut step, mut bytes) = (Vec::new(), 0);
    while step.len() < keys_max
        && bytes < STEP_BYTES_MAX
        && let Some(write) = writes.next().transpose()?
    {
        bytes += write.key().as_bytes().len();
        step.push(write);
    }
    Ok((!step.is_empty()).then(|| step.into()))
}
