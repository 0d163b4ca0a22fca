//! Reads the archive's progress, the restores and the scrub.

use std::ops::RangeInclusive;

use storage::{KeyRange, View};

use super::Reader;
use crate::{
    history::{Activity, Base, Deleted, FormerSizes, History, Lineage, Moment, Mount, Point, Scrub},
    ids::ScopeId,
    layout::{self, CachePause, Record, activity_key, all, row, twins::Spare},
    outcome::Fault,
    restore::Job,
    usage::{Account, Usage},
};

impl<V: View> Reader<V> {
    /// The progress of the archive, once it has begun.
    pub fn history(&self) -> Result<Option<History>, Fault> {
        self.load(&row::HISTORY.key())
    }

    /// The lines of the archive that lead to this state.
    pub fn lineage(&self) -> Result<Lineage, Fault> {
        Ok(self.load(&row::LINEAGE.key())?.unwrap_or_default())
    }

    /// Where the newest piece was stored, if that is known.
    pub fn mount(&self) -> Result<Option<Mount>, Fault> {
        self.load(&row::MOUNT.key())
    }

    /// The highest revision of any scope. It reads a row for each.
    pub fn revision_max(&self) -> Result<u64, Fault> {
        let mut rows = self.view().scan(row::ACCOUNT.all());
        rows.try_fold(0, |max, row| Ok(layout::decode::<Account>(&row?.1)?.usage.revision.max(max)))
    }

    /// Estimates a tenant's usage at a moment: what it had just before its next flush, restore or deletion, or else what it has now.
    pub fn usage_near(&self, scope: ScopeId, at: Moment) -> Result<Usage, Fault> {
        let FormerSizes(sizes) = self.load(&row::FORMER_SIZES.key(scope))?.unwrap_or_default();
        sizes
            .into_iter()
            .find(|(point, _)| !at.includes(*point))
            .map_or_else(|| self.usage(scope), |(_, usage)| Ok(usage))
    }

    /// The backups of the archive, oldest first.
    pub fn bases(&self) -> Result<Vec<Base>, Fault> {
        self.all(row::BASE.all())
    }

    /// The last of [`Reader::bases`].
    pub fn newest_base(&self) -> Result<Option<Base>, Fault> {
        let key = self.view().keys(row::BASE.all(), 0).last().transpose()?;
        key.map_or(Ok(None), |key| self.load(&key))
    }

    /// The entry at which a scope was created or has arrived, unless that was before the archive's window.
    pub fn created(&self, scope: ScopeId) -> Result<Option<Point>, Fault> {
        self.load(&row::CREATED.key(scope))
    }

    /// The deleted tenants that the archive may hold.
    pub fn deleted_tenants(&self) -> Result<Vec<Deleted>, Fault> {
        self.all(row::DELETED.all())
    }

    /// A tenant's archived activity in these hours since the Unix epoch. It costs a lookup for each hour.
    pub fn activity(&self, scope: ScopeId, unix_hours: RangeInclusive<u64>) -> Result<Vec<Activity>, Fault> {
        unix_hours.filter_map(|hour| self.load(&activity_key(hour, scope)).transpose()).collect()
    }

    /// The newest job of each scope that has had one within the archive's window.
    pub fn jobs(&self) -> Result<Vec<Job>, Fault> {
        self.all(row::JOB.all())
    }

    /// The newest job of a scope.
    pub fn job(&self, scope: ScopeId) -> Result<Option<Job>, Fault> {
        self.load(&row::JOB.key(scope))
    }

    /// The request of a scope's job, if that concerns absent keys.
    pub fn missing(&self, job: &Job) -> Result<Option<crate::restore::missing::Missing>, Fault> {
        if job.order.kind.is_of_missing() { self.load(&row::MISSING.key(job.scope)) } else { Ok(None) }
    }

    /// Whether a job has paused its scope's writes in this generation of the Cache.
    pub fn is_paused_by(&self, job: &Job) -> Result<bool, Fault> {
        Ok(self.load(&row::CACHE_PAUSE.key(job.scope))? == Some(CachePause { job: job.id(), lasts: true }))
    }

    /// Whether the scope has a spare, in any state.
    pub fn has_spare(&self, scope: ScopeId) -> Result<bool, Fault> {
        layout::contains(self.view(), &row::SPARE.key(scope))
    }

    /// The scopes whose spare is to be removed.
    pub fn stale_spares(&self) -> Result<Vec<ScopeId>, Fault> {
        let mut scopes = Vec::new();
        for row in self.view().scan(row::SPARE.all()) {
            let (key, row) = row?;
            if let Spare::Stale(_) = layout::decode(&row)? {
                scopes.push(ScopeId(layout::row_id(&key)?));
            }
        }
        Ok(scopes)
    }

    /// The newest scrub.
    pub fn scrub(&self) -> Result<Option<Scrub>, Fault> {
        self.load(&row::SCRUB.key())
    }

    fn all<R: Record>(&self, range: KeyRange) -> Result<Vec<R>, Fault> {
        Ok(all(self.view(), range)?.into_iter().map(|(_, record)| record).collect())
    }
}
