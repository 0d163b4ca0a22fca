//! Finds where a page at an offset begins, from the [rank](feed::Rank) of a key that an earlier page has ended with.
//!
//! The page is the same as if all earlier keys were counted. That is done if no rank is known, as for a first page on this node.

use std::{sync::Arc, time::Duration};

use feed::{History, Rank};
use state::{
    ids::{ScopeId, Store},
    kv::{Key, Page, PageStart},
};
use tokio::time::sleep;

use super::{AnyReader, Error, Service};

/// Smaller offsets are counted. Ranks need the scope's changes to be recorded, which costs its writes a little.
const OFFSET_MIN: u64 = 256;
/// The most ranks that one page tries.
const RANKS_TRIED_MAX: usize = 4;
/// A view shows a transaction a moment before the history does. So many pauses wait for that.
const PAUSES_MAX: usize = 10;
const PAUSE: Duration = Duration::from_millis(1);

/// The ranks of one scope in one store.
pub struct Offsets {
    history: Arc<History>,
    scope: ScopeId,
}

impl Service {
    /// The ranks for a page, if its offset is worth them. Call it before the page's view is taken.
    pub async fn offsets(&self, store: Store, scope: ScopeId, page: &Page) -> Option<Offsets> {
        matches!(page.start(), PageStart::Offset(OFFSET_MIN..)).then_some(())?;
        // The read that follows reports any error.
        Some(Offsets { history: self.local_history(store, scope).await.ok()?.1, scope })
    }
}

impl Offsets {
    /// A key of the page's listing, and the number of keys up to it that have not expired at `time_ms`. That is at most `offset`.
    pub async fn seek(
        &self,
        (reader, time_ms): (&AnyReader, u64),
        page: &Page,
        offset: u64,
    ) -> Result<Option<(Key, u64)>, Error> {
        let revision = reader.usage(self.scope)?.revision;
        let ranks = self.history.ranks.near(page, offset, revision);
        for _ in 0..PAUSES_MAX {
            if ranks.is_empty() || self.history.has_reached(revision) {
                break;
            }
            sleep(PAUSE).await;
        }
        for rank in ranks.into_iter().take(RANKS_TRIED_MAX) {
            fair::checkpoint();
            let Some(rank) = self.history.update_rank(rank, revision) else { continue };
            let Some(expired) = reader.count_expired(self.scope, time_ms, |key| rank.counts(key))? else { break };
            if rank.keys - expired <= offset {
                return Ok(Some((rank.key, rank.keys - expired)));
            }
        }
        Ok(None)
    }

    /// Remembers that the page's listing has so many `keys` up to and including `name`, without those that have expired at `time_ms`.
    pub fn note(&self, (reader, time_ms): (&AnyReader, u64), page: &Page, name: &[u8], keys: u64) -> Result<(), Error> {
        let Ok(key) = Key::within(page.space(), name, usize::MAX) else { return Ok(()) };
        let rank = Rank { key, prefix_bytes: page.prefix().len(), keys, revision: reader.usage(self.scope)?.revision };
        if let Some(expired) = reader.count_expired(self.scope, time_ms, |key| rank.counts(key))? {
            self.history.ranks.add(Rank { keys: keys + expired, ..rank });
        }
        Ok(())
    }
}
