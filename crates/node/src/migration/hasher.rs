//! Completes the summaries of each scope from an earlier feature level, so that a flush need not read its keys.
//!
//! A new scope has its summaries at once. So one pass over the accounts is enough. Each process makes that pass when it first leads the store.

use std::time::Duration;

use consensus::{Group, Rest, env};
use state::{command::Command, feature::Feature, ids::ScopeId};
use storage::Engine;

use crate::stepper::{Job, submit};

/// The rows that are read at a time. The node can stop between two reads.
const PAGE_BYTES: usize = 4 << 20;

#[derive(Clone)]
pub(crate) struct Hasher {
    /// Where the pass goes on, unless it has ended.
    next: Option<ScopeId>,
}

impl Default for Hasher {
    fn default() -> Self {
        Self { next: Some(ScopeId::ROOT) }
    }
}

impl Job for Hasher {
    const POLL_INTERVAL: Duration = Duration::from_secs(1);

    async fn step<E: Engine>(&mut self, group: &Group<E>) -> anyhow::Result<Option<Rest>> {
        let (Some(first), mut reader) = (self.next, group.local()) else { return Ok(Some(Rest::UntilEvent)) };
        if !reader.applied()?.has(Feature::Volume) {
            return Ok(Some(Rest::UntilEvent));
        }
        let scan = reader.incomplete_summaries(first)?;
        self.next = scan.as_ref().map(|scan| scan.scope);
        let Some(mut scan) = scan else { return Ok(None) };
        loop {
            let read = move || (scan.step(&reader, PAGE_BYTES), scan, reader);
            let found;
            (found, scan, reader) = env::blocking(&**group.env(), read).await;
            if let Some(step) = found? {
                drop(reader);
                return submit(group, Command::Cleanup(step)).await.map(|_| None);
            }
        }
    }
}
