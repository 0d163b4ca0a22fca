//! Lists and counts keys, including the changes of the transaction.

use std::ops::Bound;

use state::{
    kv::{Key, Page, PageStart},
    listing::Range,
};

use super::{Base, Change, Row, Transaction};
use crate::{
    error::{Abort, Done},
    views::KeyPage,
};

impl Transaction<'_> {
    /// The number of keys, including this transaction's changes. Expired keys count until they are removed.
    pub(crate) fn count(&mut self) -> Result<u64, Abort> {
        self.begin_listing(b"")?;
        self.listed().note_count();
        let (views, place) = (self.context.views, (self.database.store(), self.scope()));
        let mut count = views.usage(place.0, place.1)?.keys;
        for (key, row) in self.rows().iter_mut().filter(|(_, row)| row.change != Change::None) {
            if matches!(row.base, Base::Unread) {
                // The count now depends on what a blind write has replaced.
                Row { base: row.base, before: row.before, .. } = Row::find(views, None, place, key)?;
            }
            count = count.saturating_add(row.entry.is_some().into()).saturating_sub(row.before.is_some().into());
        }
        Ok(count)
    }

    /// Checks that the keys with this prefix may be listed now. A listing is a condition on the state before the
    /// batch's first write, so its transaction must be the first that writes.
    fn begin_listing(&mut self, prefix: &[u8]) -> Done {
        self.permit_read(prefix)?;
        self.check_order(None)?;
        if self.context.batch.is_some_and(|batch| !batch.is_new()) { Err(Abort::NeedsOwnBatch) } else { Ok(()) }
    }

    /// Lists the keys with this prefix after `start`. Scans at most `keys_max` keys.
    pub(crate) fn keys(&mut self, prefix: &[u8], start: PageStart, keys_max: u32) -> Result<KeyPage, Abort> {
        self.begin_listing(prefix)?;
        let after = if let PageStart::After(after) = &start { after.clone() } else { Vec::new() };
        let page = Page::unbounded(prefix, start, keys_max);
        let (mut keys, last) =
            self.context.views.keys(self.database.store(), self.scope(), &page, self.context.work)?;
        let first = Key::new(prefix.max(&after), usize::MAX).map_or(Bound::Unbounded, Bound::Included);
        let is_here = |key: &[u8]| key.starts_with(prefix) && last.as_ref().is_none_or(|last| key <= &last[..]);
        let here = self.rows().range((first, Bound::Unbounded)).take_while(|(key, _)| is_here(key.as_bytes()));
        let changed = here.filter(|(key, row)| row.change != Change::None && key.as_bytes() > &after[..]);
        let changed: Vec<(Vec<u8>, bool)> =
            changed.map(|(key, row)| (key.as_bytes().to_vec(), row.entry.is_some())).collect();
        for (key, exists) in changed {
            match (keys.binary_search(&key), exists) {
                (Err(at), true) => keys.insert(at, key),
                (Ok(at), false) => drop(keys.remove(at)),
                (Ok(_), true) | (Err(_), false) => {}
            }
        }
        self.listed().note_page(Range { prefix: prefix.to_vec(), after, last: last.clone() });
        Ok((keys, last))
    }
}
