//! The numbers of a tenant's limits. [`api::limits`] has their table.

use std::{fmt, ops::Index};

pub use api::limits::{AutoQuotas, Limit};
use api::limits::{Spec, Unit};
use serde::{Deserialize, Serialize};

use crate::{
    bounds::{VALUE_BYTES_MAX_LIMIT, defaults},
    databases::{DATABASES_MAX, Layout, Numbers},
};

const _: () = assert!(*Limit::PatienceMs.spec().range.end() == timing::PATIENCE_MAX.as_millis() as u64);
const _: () = assert!(*Limit::MaxValueSize.spec().range.end() == VALUE_BYTES_MAX_LIMIT as u64);
const _: () = assert!(*Limit::Databases.spec().range.end() == DATABASES_MAX as u64);

/// The limits that a tenant has, or those that a change sets. Indexing gives 0 for an absent one.
///
/// They are encoded as pairs of id and number, so that a new limit needs no new command.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<(u8, u64)>", into = "Vec<(u8, u64)>")]
pub struct Limits([Option<u64>; Limit::ALL.len()]);

impl Limits {
    /// The number of a limit that is present.
    #[inline]
    pub fn get(&self, limit: Limit) -> Option<u64> {
        self.0[limit as usize]
    }

    /// The limits that are present.
    pub fn iter(&self) -> impl Iterator<Item = (Limit, u64)> {
        Limit::ALL.iter().filter_map(|limit| Some((*limit, self.get(*limit)?)))
    }

    /// The same, with one limit set or taken out.
    #[must_use]
    pub fn with(mut self, limit: Limit, number: impl Into<Option<u64>>) -> Self {
        self.0[limit as usize] = number.into();
        self
    }

    /// The limits that a tenant with these has after a change.
    #[must_use]
    pub fn changed_by(self, change: Self) -> Self {
        change.iter().fold(self, |all, (limit, number)| all.with(limit, limit.is_set_by(number).then_some(number)))
    }

    /// The two limits on databases. The log has them only together.
    pub fn layout(&self) -> Option<Layout> {
        Some(Layout { count: self.get(Limit::Databases)? as u8, in_cache: Numbers(self[Limit::CacheDatabases] as u16) })
    }

    /// The same, with these databases.
    #[must_use]
    pub fn with_layout(self, layout: Option<Layout>) -> Self {
        self.with(Limit::Databases, layout.map(|it| it.count.into()))
            .with(Limit::CacheDatabases, layout.map(|it| it.in_cache.0.into()))
    }

    /// Whether a write that would exceed the quota in the Cache evicts other keys of the tenant.
    #[inline]
    pub fn evicts(&self) -> bool {
        self[Limit::CacheWhenFull] != 0
    }

    /// The limits that every tenant has.
    pub fn quotas(&self) -> Quotas {
        Quotas {
            bytes_on_disk: self[Limit::BytesOnDisk],
            bytes_in_memory: self[Limit::BytesInMemory],
            rate_per_second: self[Limit::RatePerSecond],
        }
    }
}

impl Index<Limit> for Limits {
    type Output = u64;

    #[inline]
    fn index(&self, limit: Limit) -> &u64 {
        self.0[limit as usize].as_ref().unwrap_or(&0)
    }
}

impl TryFrom<Vec<(u8, u64)>> for Limits {
    type Error = &'static str;

    fn try_from(pairs: Vec<(u8, u64)>) -> Result<Self, Self::Error> {
        let add = |all: Self, (id, number): (u8, u64)| Some(all.with(*Limit::ALL.get(usize::from(id))?, number));
        pairs.into_iter().try_fold(Self::default(), add).ok_or("a limit of a later release")
    }
}

impl From<Limits> for Vec<(u8, u64)> {
    fn from(limits: Limits) -> Self {
        limits.iter().map(|(limit, number)| (limit as u8, number)).collect()
    }
}

impl fmt::Debug for Limits {
    /// The text of a change in the audit log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Limits");
        for (limit, number) in self.iter() {
            let Spec { field, unit, .. } = limit.spec();
            match unit {
                Unit::Word(words) => fields.field(field, &words.get(number as usize)),
                Unit::Databases => {
                    fields.field(field, &Vec::from_iter((0..DATABASES_MAX).filter(|it| number >> it & 1 == 1)))
                }
                _ => fields.field(field, &Some(number)),
            };
        }
        fields.finish()
    }
}

/// The limits that every tenant has. The order of fields is the format of its account, which each write reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quotas {
    /// See [`Limit::BytesOnDisk`].
    pub bytes_on_disk: u64,
    /// See [`Limit::BytesInMemory`].
    pub bytes_in_memory: u64,
    /// See [`Limit::RatePerSecond`].
    pub rate_per_second: u64,
}

impl Default for Quotas {
    fn default() -> Self {
        Self {
            bytes_on_disk: defaults::BYTES_ON_DISK,
            bytes_in_memory: defaults::BYTES_IN_MEMORY,
            rate_per_second: defaults::RATE_PER_SECOND,
        }
    }
}

impl From<Quotas> for Limits {
    fn from(quotas: Quotas) -> Self {
        Self::default()
            .with(Limit::BytesOnDisk, quotas.bytes_on_disk)
            .with(Limit::BytesInMemory, quotas.bytes_in_memory)
            .with(Limit::RatePerSecond, quotas.rate_per_second)
    }
}
