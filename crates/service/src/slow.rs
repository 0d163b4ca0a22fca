//! Adds a slow request to its caller's journal, with the causes of its waits.
//!
//! A request knows why it was refused and tried again. It does not know what has held up its commit or its read, which may have happened in
//! another task or on another node. So the store is asked what has hindered it during the request.

use std::{cmp::Reverse, time::Duration};

use fair::Lap;
use state::ids::Store;

use crate::{Service, admission::callers::KnownCaller, journal::Excerpt};

impl Service {
    /// Records a request to `store` that ends now. `batch` has its time, and the number of commands that have shared it.
    pub fn add_slow(
        &self,
        (known, store): (&KnownCaller, Store),
        command: &str,
        batch: (Lap, usize),
        excerpt: Excerpt,
    ) {
        let (mut lap, batch_size) = batch;
        let mut hindrances = match (store, self.cache()) {
            (Store::Cache, Some(cache)) => cache.group.hindrances(),
            (Store::Cache | Store::Values, _) => self.values.hindrances(),
        };
        hindrances.sort_by_key(|(_, age)| Reverse(*age));
        for (cause, age) in hindrances {
            let until_its_end = Duration::from_nanos(lap.total_ns()).saturating_sub(age.unwrap_or(Duration::MAX));
            known.meter.count_wait(cause, lap.blame(cause, until_its_end.saturating_sub(lap.blamed())));
        }
        known.journal.add_slow(self.env.unix_ms(), command, (lap, batch_size), excerpt);
    }
}
