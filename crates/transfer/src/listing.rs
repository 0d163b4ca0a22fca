//! Reads the entries of keys of all types: those with a prefix page by page, or the ones that are named.

use insidb_client::{
    Error, Keyspace, Store, Value,
    many::{Entry, Iterate, Page},
};

use crate::{records::Record, retries};

/// How many entries are asked for at once.
const PAGE_ENTRIES: u64 = 1_000;

#[derive(Clone)]
pub(crate) struct Listing {
    /// `None` after the last page.
    request: Option<Iterate>,
}

impl Listing {
    /// A listing without values.
    pub(crate) fn of_keys(prefix: &str) -> Self {
        let mut request = Iterate::default();
        (request.prefix, request.limit) = (Some(prefix.to_owned()), Some(PAGE_ENTRIES));
        (request.types, request.values) = (Some("all".to_owned()), Some(false));
        Self { request: Some(request) }
    }

    /// The same listing from its present place on, with values or without.
    pub(crate) fn with_values(mut self, has_values: bool) -> Self {
        self.request.iter_mut().for_each(|request| request.values = (!has_values).then_some(false));
        self
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.request.is_none()
    }

    pub(crate) async fn next<S: Keyspace>(&mut self, store: &Store<S>) -> Result<Option<Vec<Entry>>, Error> {
        let Some(mut request) = self.request.take() else { return Ok(None) };
        let Page { entries, next, next_base64, .. } = store.page(request.clone()).await?.value;
        if next.is_some() || next_base64.is_some() {
            (request.after, request.after_base64) = (next, next_base64);
            self.request = Some(request);
        }
        Ok(Some(entries))
    }
}

/// Reads keys with few requests, and returns what `keep` makes of the position and the entry of each that exists.
pub(crate) async fn read_entries<S: Keyspace, T>(
    store: &Store<S>,
    keys: &[&[u8]],
    keep: impl Fn(usize, Entry) -> T,
) -> Result<Vec<Option<T>>, Error> {
    let (mut kept, mut count_max) = (Vec::with_capacity(keys.len()), PAGE_ENTRIES as usize);
    while let Some(group) = keys[kept.len()..].chunks(count_max).next() {
        match retries::repeat(true, async || store.get_any(group).await).await {
            // The values are too large for one response.
            Err(Error::Refused(refusal)) if refusal.status == 400 && group.len() > 1 => count_max = group.len() / 2,
            read => {
                let mut entries = read?.value.entries.into_iter();
                let positions = kept.len()..kept.len() + group.len();
                kept.extend(positions.map(|at| entries.next().flatten().map(|entry| keep(at, entry))));
            }
        }
    }
    Ok(kept)
}

/// The name of a listed key.
pub(crate) fn key_of(Entry { key, key_base64, .. }: Entry) -> Value {
    Record { key, key_base64, ..Record::default() }.key().expect("a node sends valid base64")
}
