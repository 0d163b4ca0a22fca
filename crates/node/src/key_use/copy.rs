//! Copies the tables of another node page by page, so that a rolling restart does not make the cluster forget which keys are in use.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use peer::message::{Ask, Told, UsePage, UsePart};
use state::{feature::Feature, ids::ScopeId, kv::Fingerprint};
use tokio::time::{Instant, sleep};

use super::{KeyUse, table::UseTable};
use crate::{
    cluster::Cluster,
    feature_level,
    timing::{READY_POLL_INTERVAL, STEP_WAIT_MAX},
};

/// The most buckets of one page.
const PAGE_BUCKETS: usize = 2_048;
const PAGE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Waits until the node has the Cache's keys, and takes the tables of the first other node that has any.
pub(super) async fn copy_tables(cluster: &Cluster, key_use: &KeyUse) {
    while !has_cache(cluster).await {
        sleep(READY_POLL_INTERVAL).await;
    }
    let leader = cluster.cache.load().as_ref().and_then(|cache| cache.group.status().leader).map(|it| it.node);
    let mut others = cluster.values.members().members;
    others.retain(|member| member.id.node != cluster.node && Feature::Victims.is_in(feature_level::current(cluster)));
    others.sort_by_key(|member| Some(member.id.node) != leader);
    for member in others {
        if let Some(tables) = fetch(cluster, &cluster.address_of(&member)).await.filter(|tables| !tables.is_empty()) {
            key_use.tables.lock().extend(tables.into_iter().map(|(scope, table)| (scope, Arc::new(table.into()))));
            return;
        }
    }
}

async fn has_cache(cluster: &Cluster) -> bool {
    let Some(cache) = cluster.cache.load_full() else { return false };
    cache.group.read(Instant::now() + STEP_WAIT_MAX).await.is_ok()
}

async fn fetch(cluster: &Cluster, address: &str) -> Option<BTreeMap<ScopeId, UseTable>> {
    let (mut tables, mut next) = (BTreeMap::new(), Some((ScopeId::ROOT, Fingerprint::default())));
    while let Some(from) = next {
        let Ok(Told::UsePage(page)) = cluster.peers.ask(address, &Ask::UsePage(from), PAGE_WAIT_MAX).await else {
            return None;
        };
        for UsePart { scope, buckets, tick, entries } in page.parts {
            tables.entry(scope).or_insert_with(|| UseTable::new(buckets, tick)).extend(entries.into_iter());
        }
        next = page.next;
    }
    Some(tables)
}

impl KeyUse {
    /// Answers [`Ask::UsePage`].
    pub(crate) async fn page(&self, (first_scope, first_key): (ScopeId, Fingerprint)) -> UsePage {
        let tables = self
            .tables
            .lock()
            .range(first_scope..)
            .take(PAGE_BUCKETS + 1)
            .map(|(scope, table)| (*scope, table.clone()))
            .collect::<Vec<_>>();
        let (mut parts, mut buckets_left) = (Vec::new(), PAGE_BUCKETS);
        for (scope, table) in tables {
            let (table, from) =
                (table.lock().await, if scope == first_scope { first_key } else { Fingerprint::default() });
            let start = table.bucket_of(from);
            let end = table.buckets().min(start + buckets_left);
            let entries = table.entries(start..end).filter(|(key, _)| *key >= from).collect();
            parts.push(UsePart { scope, buckets: table.buckets(), tick: table.tick(), entries });
            if end < table.buckets() {
                // The table may be resized before the next page, so that page begins at a fingerprint.
                let key = Fingerprint(((end as u64) << u32::BITS).div_ceil(table.buckets() as u64) as u32);
                return UsePage { parts, next: Some((scope, key)) };
            }
            buckets_left -= end - start;
        }
        UsePage { parts, next: None }
    }
}

#[cfg(test)]
mod tests {
    use peer::message::Access;

    use super::*;

    #[tokio::test]
    async fn the_pages_have_every_entry_once() {
        let (key_use, mut expected) = (KeyUse::default(), Vec::new());
        for (id, buckets) in [(1, 3), (2, 5_000), (3, 2 * PAGE_BUCKETS - 907), (4, 1)] {
            let (scope, mut table) = (ScopeId(uuid::Uuid::from_u128(id)), UseTable::new(buckets, 0));
            (0..8 * buckets)
                .for_each(|number| table.record(Fingerprint::of_stored(&number.to_be_bytes()), Access::Write));
            expected.extend(table.entries(0..buckets).map(|entry| (scope, entry)));
            key_use.tables.lock().insert(scope, Arc::new(table.into()));
        }
        let (mut copied, mut next) = (Vec::new(), Some((ScopeId::ROOT, Fingerprint::default())));
        while let Some(from) = next {
            let page = key_use.page(from).await;
            copied.extend(page.parts.iter().flat_map(|part| part.entries.iter().map(|entry| (part.scope, *entry))));
            next = page.next;
        }
        assert!(copied == expected, "{} of {}", copied.len(), expected.len());
    }
}
