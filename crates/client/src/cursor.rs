//! All keys under a prefix, one page at a time.

use std::collections::VecDeque;

use api::many::Iterate;

use crate::error::Error;
use crate::store::{Keyspace, Store};

/// The API's maximum page size.
const PAGE_KEYS_MAX: u64 = 1000;

/// Walks through keys in byte order. Each page starts after the last key of the previous page, so late pages cost
/// no more than early ones. A key that exists during the whole walk is never missed. Each page is a consistent snapshot,
/// but the whole walk is not.
pub struct Cursor<S> {
    store: Store<S>,
    prefix: Option<String>,
    page_keys: u64,
    after: Option<String>,
    page: VecDeque<String>,
    is_last_page: bool,
}

impl<S: Keyspace> Store<S> {
    /// All keys that begin with `prefix`, read page by page as they are asked for; with an empty prefix, all keys.
    #[must_use]
    pub fn keys(&self, prefix: &str) -> Cursor<S> {
        Cursor {
            store: self.clone(),
            prefix: (!prefix.is_empty()).then(|| prefix.to_owned()),
            page_keys: PAGE_KEYS_MAX,
            after: None,
            page: VecDeque::new(),
            is_last_page: false,
        }
    }
}

impl<S: Keyspace> Cursor<S> {
    /// Starts after `key`.
    #[must_use]
    pub fn after(self, key: impl Into<String>) -> Self {
        Self { after: Some(key.into()), ..self }
    }

    /// How many keys to ask for at once: 1..=1000, 1000 by default. Use fewer for long keys, because a whole page
    /// is held in memory.
    #[must_use]
    pub fn page_keys(self, keys: u64) -> Self {
        Self { page_keys: keys.clamp(1, PAGE_KEYS_MAX), ..self }
    }

    /// The next key; `None` after the last one. After an error, call it again to continue at the same key.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn next(&mut self) -> Result<Option<String>, Error> {
        if self.page.is_empty() {
            self.page = self.next_page().await?.into();
        }
        Ok(self.page.pop_front())
    }

    /// Returns the keys that [`Self::next`] has buffered, or else the next page. Empty after the last page.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn next_page(&mut self) -> Result<Vec<String>, Error> {
        if !self.page.is_empty() {
            return Ok(std::mem::take(&mut self.page).into());
        }
        if self.is_last_page {
            return Ok(Vec::new());
        }
        let mut page = Iterate::default();
        (page.prefix, page.limit, page.after) = (self.prefix.clone(), Some(self.page_keys), self.after.clone());
        let keys = self.store.iterate(&page).await?.value;
        // A full page may be followed by another; a short one is the end.
        self.is_last_page = (keys.len() as u64) < self.page_keys;
        if let Some(last) = keys.last() {
            self.after = Some(last.clone());
        }
        Ok(keys)
    }
}
