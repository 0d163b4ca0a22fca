//! What a batch knows of its store's keys. Each is found and decoded once, however many of its transactions use it.
//!
//! A transaction changes only its own [rows](super::rows). They enter the table when it has succeeded.

use std::{cell::Cell, sync::Arc, thread::LocalKey};

use bytes::BytesMut;
use state::{
    collection::{Kind, Members, SHORT_BYTES_MAX},
    ids::{ScopeId, Store},
    kv::Key,
    query::Borrowed,
};

use super::{
    Base, Content, Entry,
    recycled::{KEYS_MAX, Map, Recycle},
};
use crate::{error::Abort, seen::Seen, views::Views};

/// The table takes no further unchanged key once it has this many.
const FOUND_MAX: usize = 4_096;
/// Values are copied into buffers of this size.
const BUFFER_BYTES: usize = 32 * 1024;
/// The most bytes of the copied values that are not short, and of long keys. Further values stay in the view.
const COPIED_BYTES_MAX: usize = 256 * 1024;
const SPARE_HEADS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Table {
    pub(super) known: Map<Known>,
    buffer: BytesMut,
    copied_bytes: usize,
    /// Collections that nobody uses any more.
    spare_heads: Vec<Arc<Members>>,
}

/// A key after the batch's writes so far.
pub(super) struct Known {
    pub(super) base: Base,
    pub(super) entry: Option<Entry>,
    /// The number of the batch's last commit that writes or checks the key.
    pub(super) commit: Option<u32>,
}

thread_local!(static SPARE: Cell<Option<Box<Table>>> = const { Cell::new(None) });

impl Recycle for Table {
    const SPARE: &'static LocalKey<Cell<Option<Box<Self>>>> = &SPARE;

    fn recycle(&mut self) -> bool {
        for known in self.known.values_mut() {
            if self.spare_heads.len() < SPARE_HEADS_MAX
                && let Some(Entry { content: Content::Collection(mut members), .. }) = known.entry.take()
                && let Some(unshared) = Arc::get_mut(&mut members)
            {
                unshared.clear();
                self.spare_heads.push(members);
            }
        }
        self.known.clear();
        self.copied_bytes = 0;
        // All slices of the buffer are gone, so the next batch has the whole of it.
        _ = self.buffer.try_reclaim(BUFFER_BYTES);
        self.known.capacity() <= KEYS_MAX
    }
}

impl Table {
    /// Looks a key up in the view.
    pub(super) fn read(
        &mut self,
        views: &Views,
        (store, scope): (Store, ScopeId),
        key: &Key,
    ) -> Result<(Base, Option<Entry>), Abort> {
        let (mut seen, mut entry, mut ends_at_ms) = (Seen::of(None), None, None);
        views.reader(store)?.visit(scope, key, &mut |row| {
            ends_at_ms = row.ends_at_ms();
            (seen, entry) =
                (Seen::of_row(&row), Some(Entry { expires_at_ms: row.expires_at_ms(), content: self.decode(row) }));
        })?;
        let now_ms = views.now_ms(store)?;
        let is_due = ends_at_ms.is_some_and(|at_ms| at_ms <= now_ms);
        Ok(if is_due && views.get(store, scope, key)?.is_none() {
            (Base::View(Seen::of(None)), None)
        } else {
            (Base::View(seen), entry)
        })
    }

    /// Keeps what was read from the view.
    pub(super) fn keep(&mut self, key: &Key, base: Base, entry: &Option<Entry>) {
        if self.known.len() < FOUND_MAX && self.may_copy(key.stored()) {
            self.known.insert(key.clone(), Known { base, entry: entry.clone(), commit: None });
        }
    }

    fn may_copy(&mut self, bytes: &[u8]) -> bool {
        if bytes.len() > SHORT_BYTES_MAX {
            self.copied_bytes += bytes.len();
        }
        bytes.len() <= SHORT_BYTES_MAX || (bytes.len() <= BUFFER_BYTES && self.copied_bytes <= COPIED_BYTES_MAX)
    }

    fn decode(&mut self, row: Borrowed<'_>) -> Content {
        match row.value() {
            Some(value) if self.may_copy(value) => {
                if self.buffer.capacity() < value.len() {
                    self.buffer = BytesMut::with_capacity(BUFFER_BYTES);
                }
                self.buffer.extend_from_slice(value);
                Content::Value(self.buffer.split().freeze().into())
            }
            Some(value) => Content::InView { bytes: value.len() },
            None if row.is_collection() => {
                let mut members = self.spare_heads.pop().unwrap_or_else(|| Arc::new(Members::new(Kind::Hash)));
                Arc::make_mut(&mut members).load(row);
                Content::Collection(members)
            }
            None => Content::Stored(row.to_stored()),
        }
    }
}
