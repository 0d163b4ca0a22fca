//! Entries in replies, and their bounds.

use resp::reply::Sink;
use state::collection::stream::{self, Id};

use super::stream::Entry;
use crate::{
    error::{Abort, Done, Error},
    transaction::Transaction,
};

/// The most entries that one command delivers or claims.
const ENTRIES_MAX: usize = 10_000;
/// The bytes of a pending entry in the log beside the names of its group and consumer, rounded up.
const PENDING_BYTES: usize = 48;

/// What one command may still deliver. Its client comes back for the rest, so a backlog of any size can be read.
pub(super) struct Page {
    entries: usize,
    bytes: usize,
}

impl Page {
    /// `name_bytes` is the length of the group's and the consumer's names.
    pub(super) fn new(name_bytes: usize, tx: &Transaction<'_>) -> Self {
        let entries = (tx.value_bytes_max() / (PENDING_BYTES + name_bytes)).clamp(1, ENTRIES_MAX);
        Self { entries, bytes: tx.reply_bytes_max() / 4 }
    }

    /// What is left for the later streams of a command once this page is full, and how many entries each of `streams` gets.
    pub(super) fn spare(&self, streams: usize) -> (Self, usize) {
        (Self { entries: self.entries.div_ceil(4), bytes: self.bytes / 4 }, self.entries.div_ceil(4 * streams))
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries == 0 || self.bytes == 0
    }

    pub(super) fn count(&mut self, entry: &Entry) {
        (self.entries, self.bytes) = (self.entries.saturating_sub(1), self.bytes.saturating_sub(reply_bytes(entry)));
    }

    /// Reads entries until the page is full.
    pub(super) fn take(
        &mut self,
        mut entries: impl Iterator<Item = Result<Entry, Abort>>,
    ) -> Result<Vec<Entry>, Abort> {
        let mut taken = Vec::new();
        while !self.is_full()
            && let Some(entry) = entries.next()
        {
            self.count(taken.push_mut(entry?));
        }
        Ok(taken)
    }
}

/// Reads all entries, and fails as soon as they exceed the bound of a reply.
pub(super) fn collect(
    entries: impl Iterator<Item = Result<Entry, Abort>>,
    tx: &Transaction<'_>,
) -> Result<Vec<Entry>, Abort> {
    let mut page = Page { entries: usize::MAX, bytes: tx.reply_bytes_max() };
    let entries = page.take(entries)?;
    if page.is_full() {
        Err(Error::too_large("the reply would be over 16 MiB: ask for fewer entries").into())
    } else {
        Ok(entries)
    }
}

fn reply_bytes((_, packed): &Entry) -> usize {
    const FRAMING_BYTES: usize = 8;
    packed
        .iter()
        .flat_map(|packed| stream::fields(packed))
        .fold(6 * FRAMING_BYTES, |sum, it| sum + FRAMING_BYTES + it.len())
}

pub(super) fn write_id(id: Id, reply: &mut dyn Sink) {
    reply.bytes(id.to_string().as_bytes());
}

pub(super) fn write_entries(entries: &[Entry], tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
    reply.array(entries.len());
    entries.iter().try_for_each(|entry| write_entry(entry, tx, reply))
}

pub(super) fn write_entry((id, packed): &Entry, tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
    reply.array(2);
    write_id(*id, reply);
    match packed {
        Some(packed) => reply.array(stream::fields(packed).count()),
        None => reply.null_array(),
    }
    let mut fields = packed.iter().flat_map(|packed| stream::fields(packed));
    fields.try_for_each(|field| tx.context.work.item(field.len() / 2).map(|()| reply.bytes(field)))
}
