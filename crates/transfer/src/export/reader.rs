//! Reads the keys of a store as records.

use std::collections::BTreeSet;

use insidb_client::{
    Client, Error, Keyspace, Reply, Store,
    many::{Entry, Iterate},
};
use terminal::failure::{Exit, Failure};
use terminal::output::Output;

use super::versions::Versions;
use crate::members::{PAGE_BYTES, Pages, SMALL_MEMBERS, read_together};
use crate::records::{NAMED_MAX, Printer, Record, Type, unix_ms};
use crate::reply::{complaint, is_retyped};
use crate::retries::read;
use crate::routes::Layout;
use crate::{
    deadlines::{self, Expiring},
    listing::Listing,
};

/// The most collections whose first lines are read with one request. A small node must have memory for their bytes.
const GROUP_KEYS: usize = 16;
const GROUP_BYTES: u64 = 2 * PAGE_BYTES;
/// The most small streams that are read together, and the size of each.
const GROUP_STREAMS: usize = 200;
const SMALL_STREAM_BYTES: u64 = 64 << 10;

/// Where the records go.
pub(super) trait Sink {
    async fn put(&mut self, record: Record, out: &mut Output) -> Result<(), Failure>;
    /// Ends the last collection, which is complete.
    async fn end_key(&mut self, out: &mut Output) -> Result<(), Failure>;
    /// Takes the last collection back, because it was deleted while it was read.
    fn retract(&mut self, out: &mut Output) -> Result<(), Failure>;
}

impl Sink for Printer {
    async fn put(&mut self, record: Record, out: &mut Output) -> Result<(), Failure> {
        Ok(self.print(record, out)?)
    }

    async fn end_key(&mut self, out: &mut Output) -> Result<(), Failure> {
        Ok(Self::end_key(self, out)?)
    }

    fn retract(&mut self, out: &mut Output) -> Result<(), Failure> {
        Ok(Self::retract(self, out)?)
    }
}

/// A collection as it was listed.
#[derive(Clone)]
struct Listed {
    record: Record,
    revision: u64,
    /// About the size of its first page.
    first_bytes: u64,
    pages: Pages,
    expiring: Expiring,
}

pub(super) async fn send<S: Keyspace>(
    prefix: &str,
    store: &Store<S>,
    sink: &mut impl Sink,
    out: &mut Output,
) -> Result<Versions, Failure> {
    let mut reader = Reader { store, sink, out, changed: 0 };
    let (mut listing, mut versions) = (Listing::of_keys(prefix).with_values(true), Versions::new());
    while let (place, Some(entries)) = (listing.clone(), versions.list(&mut listing, store).await?) {
        reader.page(entries, place.with_values(false)).await?;
    }
    versions.torn = reader.changed;
    Ok(versions)
}

pub(super) async fn has_keys<S: Keyspace>(prefix: &str, store: &Store<S>) -> Result<bool, Error> {
    let mut listing = Listing::of_keys(prefix);
    Ok(listing.next(store).await?.is_some_and(|entries| !entries.is_empty()) || !listing.has_ended())
}

/// The databases with keys, other than the Value Store itself.
pub(super) async fn further_databases<S: Keyspace>(
    prefix: &str,
    client: &Client,
    values: &Store<S>,
) -> Result<Vec<Store<S>>, Failure> {
    let mut stores = Vec::new();
    for route in Layout::of(client, true).await?.all(values) {
        if (route.database != 0 || route.is_volatile) && has_keys(prefix, &route.store).await? {
            stores.push(route.store);
        }
    }
    Ok(stores)
}

struct Reader<'a, S, K> {
    store: &'a Store<S>,
    sink: &'a mut K,
    out: &'a mut Output,
    /// The number of collections that have changed while they were read.
    changed: u64,
}

impl<S: Keyspace, K: Sink> Reader<'_, S, K> {
    /// Sends the keys of one page. `place` lists that page again.
    async fn page(&mut self, entries: Vec<Entry>, mut place: Listing) -> Result<(), Failure> {
        let (now_ms, mut collections, mut streams) = (unix_ms(), Vec::new(), Vec::new());
        for Entry { key, key_base64, value, value_base64, kind, length, size, revision, ttl_ms, .. } in entries {
            let expires_at_ms = ttl_ms.map(|left_ms| now_ms.saturating_add(left_ms));
            let record = Record { key, key_base64, value, value_base64, expires_at_ms, ..Record::default() };
            let Some(kind) = kind else {
                self.sink.put(record, self.out).await?;
                continue;
            };
            let unknown = || failed(format!("a key has the type {kind}: export it with a newer insic"));
            let (kind, size, length) =
                (Type::named(&kind).ok_or_else(unknown)?, size.unwrap_or(0), length.unwrap_or(1));
            let pages = Pages::new(record.key().map_err(failed)?, kind, size / length.max(1));
            let is_small_stream = kind == Type::Stream && length <= SMALL_MEMBERS && size <= SMALL_STREAM_BYTES;
            if is_small_stream { &mut streams } else { &mut collections }.push(Listed {
                record,
                revision,
                first_bytes: size.min(PAGE_BYTES).max(size / length.max(1)),
                pages,
                expiring: Expiring::None,
            });
        }
        let hashes = Vec::from_iter(collections.iter_mut().filter(|listed| listed.pages.kind == Type::Hash));
        let have = deadlines::have_deadlines(&mut self.store, hashes.iter().map(|hash| &hash.record)).await?;
        hashes.into_iter().zip(have).filter(|(_, has)| *has).for_each(|(hash, _)| hash.expiring = Expiring::Any);
        let mut unverified = Vec::new();
        while let group @ [_, ..] = &take_group(&mut streams, GROUP_STREAMS)[..] {
            let mut pages = Vec::from_iter(group.iter().map(|stream| stream.pages.clone()));
            let all = read_together(&mut pages, async |commands| read(commands, self.store).await).await?;
            for (stream, members) in group.iter().zip(all) {
                match members {
                    Ok(Some(members)) if members.is_empty() => {}
                    Ok(members @ Some(_)) => {
                        self.sink
                            .put(Record { kind: Some(Type::Stream), members, ..stream.record.clone() }, self.out)
                            .await?;
                        self.sink.end_key(self.out).await?;
                        unverified.push(stream.clone());
                    }
                    Ok(None) | Err(_) => collections.push(stream.clone()),
                }
            }
        }
        if !unverified.is_empty() {
            let listed = place.next(self.store).await?.into_iter().flatten();
            let revisions = BTreeSet::from_iter(listed.map(|entry| (entry.key, entry.key_base64, entry.revision)));
            for Listed { record, revision, .. } in unverified {
                self.judge(&record, revisions.contains(&(record.key.clone(), record.key_base64.clone(), revision)))?;
            }
        }
        while let group @ [_, ..] = &mut take_group(&mut collections, GROUP_KEYS)[..] {
            let firsts = read(group.iter().filter_map(|listed| listed.pages.command()).collect(), self.store).await?;
            for (collection, first) in group.iter_mut().zip(firsts) {
                let is_consistent = self.collection(collection, first).await?;
                self.sink.end_key(self.out).await?;
                self.judge(&collection.record, is_consistent)?;
            }
        }
        Ok(self.out.flush()?)
    }

    fn judge(&mut self, record: &Record, is_consistent: bool) -> Result<(), Failure> {
        self.changed += u64::from(!is_consistent);
        if !is_consistent && self.changed <= NAMED_MAX {
            self.out.warn(&format!("{} changed while being read, and may lack or repeat members", record.name()))?;
        }
        Ok(())
    }

    /// Sends a record for each page. Returns false if they may not be one state of the collection. A collection that has been
    /// deleted since it was listed is left out, or taken back.
    async fn collection(
        &mut self,
        Listed { record, revision, pages, expiring, .. }: &mut Listed,
        mut reply: Reply,
    ) -> Result<bool, Failure> {
        let mut continues = false;
        while !is_retyped(&reply) {
            let ends = || failed(format!("the export ends at the {}: {}", record.name(), complaint(&reply)));
            let members = pages.advance(&reply).ok_or_else(ends)?;
            if !members.is_empty() {
                let (kind, members) = (Some(pages.kind), Some(members));
                let mut page = Record { kind, members, continues, ..record.clone() };
                deadlines::read(&mut self.store, [&mut page], *expiring).await?;
                self.sink.put(page, self.out).await?;
                continues = true;
            }
            match pages.command() {
                Some(command) => reply = read(vec![command], self.store).await?.remove(0),
                None if pages.read == 1 => return Ok(true),
                None => match present_revision(record, self.store).await? {
                    Some(present) => return Ok(present == *revision),
                    None => return self.sink.retract(self.out).map(|()| true),
                },
            }
        }
        self.sink.retract(self.out).map(|()| false)
    }
}

/// Takes the first collections, which are read together.
fn take_group(collections: &mut Vec<Listed>, count_max: usize) -> Vec<Listed> {
    let mut bytes = 0;
    let group = collections.iter().take(count_max).enumerate().take_while(|(at, listed)| {
        bytes += listed.first_bytes;
        *at == 0 || bytes <= GROUP_BYTES
    });
    let count = group.count();
    collections.drain(..count).collect()
}

/// The revision of the record's key, if it exists.
async fn present_revision<S: Keyspace>(record: &Record, store: &Store<S>) -> Result<Option<u64>, Failure> {
    let mut request = Iterate::default();
    request.types = Some("all".to_owned());
    request.prefix = record.key_base64.is_none().then(|| record.key.clone());
    (request.prefix_base64, request.limit, request.values) = (record.key_base64.clone(), Some(1), Some(false));
    let entries = store.page(request).await?.value.entries;
    let own = entries.first().filter(|entry| (&entry.key, &entry.key_base64) == (&record.key, &record.key_base64));
    Ok(own.map(|entry| entry.revision))
}

pub(super) fn failed(message: String) -> Failure {
    Failure::Unserved { message, hint: None, exit: Exit::Refused }
}
