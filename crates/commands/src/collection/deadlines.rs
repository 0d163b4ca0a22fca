//! Hides the fields of a hash that have expired and are not removed yet.
//!
//! A field follows the two rules of a key. It is reported as gone only once its time is in the log, so no later leader shows it again. And a
//! transaction that has found it alive commits only until its deadline. Counts and listings are as of the moment at which they run.

use std::sync::Arc;

use state::{
    collection::{Gap, Score},
    ids::{Slot, Store},
};

use super::Collection;
use crate::{
    error::{Abort, Done},
    views::Views,
};

/// The moment at which a hash with deadlines is read, in its store's time.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    store: Store,
    now_ms: u64,
    logged_ms: u64,
    /// The number of fields that are hidden.
    pub(super) expired: u64,
}

impl Moment {
    fn unlogged(self) -> Abort {
        Abort::HasExpired(self.store, Slot::of(self.now_ms))
    }
}

impl Collection<'_> {
    /// Hides the fields that have expired at the time of the store's view.
    pub(crate) fn hide_expired(&mut self, views: &Views, store: Store) -> Done {
        let now_ms = views.now_ms(store)?;
        let expired = self.count_before(now_ms)?;
        let logged_ms = if expired == 0 { now_ms } else { views.logged_ms(store)? };
        self.moment = Some(Moment { store, now_ms, logged_ms, expired });
        Ok(())
    }

    /// Prepares a command that counts or lists all fields.
    pub(crate) fn check_logged(&self) -> Done {
        match self.moment {
            Some(moment) if self.count_before(moment.logged_ms)? < moment.expired => Err(moment.unlogged()),
            Some(_) | None => Ok(()),
        }
    }

    fn count_before(&self, time_ms: u64) -> Result<u64, Abort> {
        if self.members.first_deadline().is_none_or(|first_ms| first_ms >= time_ms) {
            return Ok(0);
        }
        Ok(self.members.ranks(self.source)?.map_or(Ok(0), |ranks| ranks.of(Gap::Before(Score(time_ms), b"")))?)
    }

    /// The earliest deadline that has not passed.
    pub(crate) fn next_deadline(&self) -> Result<Option<u64>, Abort> {
        self.check_logged()?;
        let (Some(moment), Some(ranks)) = (self.moment, self.members.ranks(self.source)?) else { return Ok(None) };
        Ok(ranks.members(Gap::Rank(moment.expired), false)?.next().transpose()?.map(|field| field.score().0))
    }

    /// Whether a listing leaves this field out.
    pub(crate) fn hides(&self, name: &[u8]) -> Result<bool, Abort> {
        let Some(moment) = self.moment.filter(|moment| moment.expired > 0) else { return Ok(false) };
        Ok(self.deadline(name)?.is_some_and(|at_ms| at_ms < moment.now_ms))
    }

    /// Whether a field that the command names has expired.
    pub(super) fn has_expired(&self, moment: Moment, name: &[u8]) -> Result<bool, Abort> {
        match self.deadline(name)? {
            None => Ok(false),
            Some(at_ms) if at_ms >= moment.now_ms => {
                self.work.validity.rely_on(moment.store, name, at_ms);
                Ok(false)
            }
            Some(at_ms) if at_ms < moment.logged_ms => Ok(true),
            Some(_) => Err(moment.unlogged()),
        }
    }

    /// The deadline of a field, which may have passed.
    pub(crate) fn deadline(&self, name: &[u8]) -> Result<Option<u64>, Abort> {
        Ok(self.members.deadline(self.source, name)?)
    }

    /// Gives an existing field a deadline that has not passed, or none.
    pub(crate) fn set_deadline(&mut self, name: &[u8], at_ms: Option<u64>) -> Done {
        if self.deadline(name)? == at_ms {
            return Ok(());
        }
        self.count_change(2 * name.len())?;
        at_ms.into_iter().for_each(|at_ms| self.work.validity.exempt(name, at_ms));
        Ok(Arc::make_mut(&mut self.members).change_deadline(self.source, &mut self.edit, name, at_ms)?)
    }

    /// Sets a field, which keeps its deadline.
    pub(crate) fn update(&mut self, name: &[u8], value: &[u8]) -> Done {
        let deadline = self.deadline(name)?;
        if self.set(name, value)? { Ok(()) } else { self.set_deadline(name, deadline) }
    }
}
