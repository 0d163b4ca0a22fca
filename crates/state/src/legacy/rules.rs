//! The rules of `apply` that differ among the levels up to [`BASE_LEVEL`](crate::feature::BASE_LEVEL). An entry is always applied by
//! the rules of the level at which it was logged.

/// The rules in force at one feature level. At the base level, all of them are.
#[derive(Clone, Copy)]
pub(crate) struct Rules {
    /// Each generation of the Cache is told the level.
    pub(crate) has_cache_level: bool,
    /// An extended expiry keeps its row in the deadline index.
    pub(crate) has_lazy_deadlines: bool,
    /// Sorted sets have trees of ranks.
    pub(crate) has_rank_trees: bool,
    /// A stream's pending entries are indexed by consumer.
    pub(crate) has_pending_index: bool,
    /// Each producer has one receipt.
    pub(crate) has_producers: bool,
    /// Long values have rows of their own.
    pub(crate) has_bodies: bool,
    /// Databases are numbered, and have their fence in the Value Store.
    pub(crate) has_databases: bool,
    /// The Value Store has a grace beyond the quota.
    pub(crate) has_quota_grace: bool,
    /// The Cache counts the memory of each scope's idempotency records.
    pub(crate) has_record_bytes: bool,
    /// A restore can make a scope skip revisions.
    pub(crate) has_revision_gaps: bool,
    /// A move carries the tenant's label, and a spent secret names its tenant.
    pub(crate) has_records: bool,
    /// Each scope counts what has expired.
    pub(crate) has_expiry_counts: bool,
}

impl Rules {
    #[inline]
    pub(crate) const fn at(level: u32) -> Self {
        Self {
            has_cache_level: level >= 6,
            has_lazy_deadlines: level >= 6,
            has_rank_trees: level >= 7,
            has_pending_index: level >= 8,
            has_producers: level >= 8,
            has_bodies: level >= 8,
            has_databases: level >= 8,
            has_quota_grace: level >= 8,
            has_record_bytes: level >= 8,
            has_revision_gaps: level >= 8,
            has_records: level >= 9,
            has_expiry_counts: level >= 9,
        }
    }
}
