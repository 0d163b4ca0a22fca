//! `DEL`, `UNLINK` and `FLUSHDB` outside of a transaction.
//!
//! They read nothing first, so concurrent writes cannot make them run again. Up to [`DELETE_KEYS_MAX`] keys are deleted
//! by one log entry. More keys, or keys whose names exceed `DELETE_KEY_BYTES_MAX`, are deleted in small steps. That is
//! not atomic: other writes run between the steps, and a failure can leave some of the keys deleted.

use std::time::Duration;

use resp::reply::Writer;
use service::{AnyReader, Consistency};
use state::{
    applied::FEATURE_LEVEL_BULK,
    bounds::{DELETE_KEY_BYTES_MAX, DELETE_KEYS_MAX},
    command::{Atomic, Condition, Mode, Write},
    kv::{Key, Page, PageStart},
};
use tokio::{
    task::block_in_place,
    time::{Instant, sleep},
};

use super::{Args, Error, PAUSE, Pipeline};
use crate::{
    commands::{delete::check_flush, key},
    time_budget::delete_time,
};

/// The most keys of one step.
const STEP_KEYS_MAX: usize = 5_000;
/// Bytes of keys after which a step takes no further key.
const STEP_BYTES_MAX: usize = 512 * 1024;
/// How long one step may take. That is enough for an election, so a long delete outlasts a change of leader between steps.
const STEP_TIME_MAX: Duration = Duration::from_secs(10);

impl Pipeline<'_> {
    /// `DEL` and `UNLINK` of several keys.
    pub(super) async fn delete(&mut self, args: Args<'_>) -> Result<(), Error> {
        self.views.clear();
        let value_bytes_max = self.redis.service.bounds.value_bytes_max;
        let names = &args[1..];
        let mut keys = names.iter().map(|name| key(name, value_bytes_max));
        let bytes: usize = names.iter().map(|name| name.len()).sum();
        let count = if names.len() <= DELETE_KEYS_MAX && bytes <= DELETE_KEY_BYTES_MAX {
            let keys = keys.collect::<Result<Vec<_>, _>>()?;
            let deadline = self.budget.extend(delete_time(keys.len()));
            self.delete_keys(&keys, deadline).await?
        } else {
            // A command with an invalid key deletes none.
            block_in_place(|| keys.clone().try_for_each(|key| key.map(drop)))?;
            let (mut count, mut has_begun) = (0, false);
            while let Some(step) = next_step(&mut keys)? {
                count += self.delete_step(&step, has_begun).await?;
                has_begun = true;
            }
            count
        };
        Writer::new(&mut self.out, self.session.version).integer(i64::try_from(count).unwrap_or(i64::MAX));
        Ok(())
    }

    /// `FLUSHDB`
    pub(super) async fn flush(&mut self, args: Args<'_>) -> Result<(), Error> {
        check_flush(args)?;
        self.views.clear();
        match self.redis.service.await_level(FEATURE_LEVEL_BULK, self.budget.deadline()).await {
            Ok(()) if self.flush_at_once().await.map_err(|error| unfinished(error, false))? => {}
            Ok(()) | Err(service::Error::UpgradeUnfinished(_)) => self.flush_in_steps().await?,
            Err(error) => return Err(error.into()),
        }
        Writer::new(&mut self.out, self.session.version).simple("OK");
        Ok(())
    }

    /// Deletes all keys atomically. Returns false, with nothing done, if they are too many.
    async fn flush_at_once(&mut self) -> Result<bool, Error> {
        let keys = self.redis.service.local_usage(self.session.database, self.scope()?)?.keys;
        let deadline = self.budget.extend(delete_time(usize::try_from(keys).unwrap_or(usize::MAX)));
        loop {
            let service = &self.redis.service;
            match service.flush(self.request(self.session.database, deadline)?).await.map_err(Error::from) {
                Err(error) if error.is_transient() && Instant::now() + PAUSE < deadline => sleep(PAUSE).await,
                done => return done,
            }
        }
    }

    /// Deletes the keys that exist now. They come from one view, so this ends however fast others write.
    async fn flush_in_steps(&mut self) -> Result<(), Error> {
        let (service, deadline) = (&self.redis.service, self.budget.extend(delete_time(STEP_KEYS_MAX)));
        let reader = service.reader(self.session.database, Consistency::Linearizable, deadline).await?;
        let mut last: Option<Key> = None;
        loop {
            let step = self.list_step(&reader, last.as_ref()).await;
            let Some(mut step) = step.map_err(|error| unfinished(error, last.is_some()))? else { return Ok(()) };
            self.delete_step(&step, last.is_some()).await?;
            last = step.pop();
        }
    }

    /// The keys of the step that follows the key `after`.
    async fn list_step(&mut self, reader: &AnyReader, after: Option<&Key>) -> Result<Option<Vec<Key>>, Error> {
        let start = after.map_or(PageStart::Offset(0), |key| PageStart::After(key.as_bytes().to_vec()));
        let (scope, page) = (self.scope()?, Page::unbounded(Vec::new(), start, u32::MAX));
        let _permit = self.redis.service.in_flight.scans.acquire().await.expect("the semaphore is never closed");
        let (mut keys, mut bytes) = (Vec::new(), 0);
        block_in_place(|| {
            reader.visit_keys(scope, &page, |key| {
                bytes += key.len();
                keys.push(Key::new(key, usize::MAX).map_err(Error::from));
                !is_full(keys.len(), bytes)
            })
        })?;
        next_step(&mut keys.into_iter())
    }

    async fn delete_step(&mut self, keys: &[Key], has_begun: bool) -> Result<usize, Error> {
        let deadline = Instant::now() + STEP_TIME_MAX;
        self.delete_keys(keys, deadline).await.map_err(|error| unfinished(error, has_begun))
    }

    /// Deletes the keys atomically, and returns how many existed.
    async fn delete_keys(&mut self, keys: &[Key], deadline: Instant) -> Result<usize, Error> {
        let writes = keys.iter().map(|key| Write::Delete { key: key.clone(), condition: Condition::Always }).collect();
        let written = self.write_retrying(writes, Mode::Atomic(Atomic::default()), deadline).await?;
        Ok(written.results.iter().flatten().filter(|write| write.changed).count())
    }
}

/// Takes the keys of one step; none if no key is left.
fn next_step(keys: &mut impl Iterator<Item = Result<Key, Error>>) -> Result<Option<Vec<Key>>, Error> {
    let (mut step, mut bytes) = (Vec::new(), 0);
    while !is_full(step.len(), bytes)
        && let Some(key) = keys.next().transpose()?
    {
        bytes += key.as_bytes().len();
        step.push(key);
    }
    Ok(Some(step).filter(|step| !step.is_empty()))
}

fn is_full(keys: usize, bytes: usize) -> bool {
    keys >= STEP_KEYS_MAX || bytes >= STEP_BYTES_MAX
}

/// Once a step is done, no error may say that nothing was done.
fn unfinished(error: Error, has_begun: bool) -> Error {
    if has_begun || error.is_outcome_unknown() { Error::DeleteUnfinished(Box::new(error)) } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_of_the_first_step_says_that_nothing_was_done() {
        let no_leader = |has_begun| unfinished(service::Error::NoLeader.into(), has_begun).to_text();
        assert!(no_leader(false).starts_with("MASTERDOWN"));
        assert_eq!(
            no_leader(true),
            "ERR outcome unknown: keys may have been deleted (MASTERDOWN no leader is known); send the command again"
        );
    }
}
