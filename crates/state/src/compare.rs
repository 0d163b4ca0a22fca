//! Compares a tenant's past with its present, key by key, for the dry run of a restore.

pub mod walk;

use std::cmp::Ordering;

use storage::{Bytes, KeyRange, Row, View};

use crate::{
    hash::StateHash,
    ids::{ScopeId, Store},
    layout::{self, Head, members::Collection},
    outcome::Fault,
    query::Reader,
    restore::{Difference, Keys},
    space::Space,
};

/// The most keys that one page compares.
pub(crate) const PAGE_KEYS: usize = 4_096;
/// How many keys of each kind are named, and by how many bytes.
pub(crate) const NAMED_KEYS_MAX: usize = 10;
const NAME_BYTES_MAX: usize = 200;

/// A comparison in pages, so that it needs no view of the present for long.
#[derive(Default)]
pub struct Comparison {
    /// The result so far.
    pub difference: Difference,
    /// The key at which the next page begins.
    next: Vec<u8>,
}

impl Comparison {
    /// Compares the next keys of a scope. Keys that have expired at `now_ms` count as absent. Returns whether they were the last.
    pub fn page(
        &mut self,
        (past, present): (&Reader<impl View>, &Reader<impl View>),
        scope: ScopeId,
        now_ms: u64,
    ) -> Result<bool, Fault> {
        let (past, present) = (Side::of(past, scope, now_ms)?, Side::of(present, scope, now_ms)?);
        let (mut earlier, mut later) = (past.rows(&self.next)?, present.rows(&self.next)?);
        let (mut old, mut new) = (earlier.next().transpose()?, later.next().transpose()?);
        for compared in 0.. {
            let (order, key) = match (&old, &new) {
                (None, None) => break,
                (Some((old, _)), None) => (Ordering::Less, old),
                (None, Some((new, _))) => (Ordering::Greater, new),
                (Some((old, _)), Some((new, _))) => (old.cmp(new), old.min(new)),
            };
            if compared == PAGE_KEYS {
                self.next = key.to_vec();
                return Ok(false);
            }
            match (order, &old, &new) {
                (Ordering::Less, ..) => self.difference.returning.count(key, NAMED_KEYS_MAX),
                (Ordering::Equal, Some((_, old)), Some((_, new))) if past.equals(old, &present, new)? => {}
                (Ordering::Equal, ..) => self.difference.changing.count(key, NAMED_KEYS_MAX),
                (Ordering::Greater, ..) => self.difference.going.count(key, NAMED_KEYS_MAX),
            }
            if order.is_le() {
                old = earlier.next().transpose()?;
            }
            if order.is_ge() {
                new = later.next().transpose()?;
            }
        }
        Ok(true)
    }
}

impl Keys {
    pub(crate) fn count(&mut self, stored: &[u8], named_max: usize) {
        self.count += 1;
        if self.first.len() < named_max {
            let (space, name) = Space::split(stored);
            self.first
                .push((space.and_then(Space::number).unwrap_or(0), name[..name.len().min(NAME_BYTES_MAX)].to_vec()));
        }
    }

    pub(crate) fn add(&mut self, more: &Self, named_max: usize) {
        self.count = self.count.saturating_add(more.count);
        self.first.extend(more.first.iter().take(named_max.saturating_sub(self.first.len())).cloned());
    }
}

pub(crate) struct Side<'a, V: View> {
    reader: &'a Reader<V>,
    live: ScopeId,
    now_ms: u64,
}

impl<'a, V: View> Side<'a, V> {
    pub(crate) fn of(reader: &'a Reader<V>, scope: ScopeId, now_ms: u64) -> Result<Self, Fault> {
        Ok(Self { reader, live: reader.live(scope)?, now_ms })
    }

    /// The unexpired keys from `start` on, each in its stored form and with its row.
    pub(crate) fn rows(&self, start: &[u8]) -> Result<impl Iterator<Item = Result<Row, Fault>> + use<'a, V>, Fault> {
        let (start, now_ms) = (layout::value_key(Store::Values, self.live, start)[..].into(), self.now_ms);
        let range = KeyRange { start, ..KeyRange::prefix(&layout::values(Store::Values).key(self.live)) };
        let unexpired = move |row: storage::Result<Row>| {
            let (key, row) = row?;
            let has_expired = layout::decode_value(&row)?.has_expired(now_ms);
            Ok((!has_expired).then_some((Bytes::from(layout::client_key(&key)?), row)))
        };
        Ok(self
            .reader
            .horizon(self.live)?
            .scan(self.reader.view(), range)
            .filter_map(move |row| unexpired(row).transpose()))
    }

    /// The row of a stored key, unless it is absent or has expired.
    pub(crate) fn row(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let (row, horizon) = (
            self.reader.view().get(&layout::value_key(Store::Values, self.live, key))?,
            self.reader.horizon(self.live)?,
        );
        let Some(row) = row.filter(|row| !horizon.hides(row)) else { return Ok(None) };
        Ok((!layout::decode_value(&row)?.has_expired(self.now_ms)).then_some(row))
    }

    pub(crate) fn equals(&self, row: &[u8], other: &Side<'_, impl View>, other_row: &[u8]) -> Result<bool, Fault> {
        let (one, two) = (layout::decode_value(row)?, layout::decode_value(other_row)?);
        if (one.expires_at_ms, one.summary(), one.size_bytes(&[]))
            != (two.expires_at_ms, two.summary(), two.size_bytes(&[]))
        {
            return Ok(false);
        }
        // A revision is never given to two writes.
        Ok(one.revision == two.revision || self.hash(one)? == other.hash(two)?)
    }

    /// A hash of the content that does not depend on how it is stored.
    fn hash(&self, stored: layout::StoredValue<'_>) -> Result<StateHash, Fault> {
        let (mut hash, view) = (StateHash::default(), self.reader.view());
        if !stored.is_collection {
            stored.with_value(view, self.live, |value| hash.insert(&[], value))?;
            return Ok(hash);
        }
        let head = Head::decode(stored.value)?;
        head.inline().for_each(|(name, value)| hash.insert(name, value));
        if let Some(expiring) = head.expiring_hash(self.live) {
            for field in layout::fields::in_order(self.reader, expiring, false)? {
                let field = field?;
                hash.insert(&field.value, &field.name);
            }
        }
        if let Some(id) = head.id {
            let collection = Collection { scope: self.live, id, kind: head.summary.kind };
            for row in view.scan(collection.named_from(&[])) {
                let (key, value) = row?;
                let member = collection.member(&key, &value)?;
                hash.insert(&head.gaps.dense_name(&member.name), &member.value);
            }
        }
        Ok(hash)
    }
}
