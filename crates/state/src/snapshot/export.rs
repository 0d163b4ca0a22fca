//! The sending side of a snapshot.

use std::sync::Arc;

use storage::{Bytes, KeyRange, Snapshot, View};

use super::{CHECKSUM_BYTES, FRAME_BYTES, KIND_BYTES, Kind, LENGTH_BYTES, MAGIC, VERSION, checksum};
use crate::{
    applied::Applied,
    ids::Store,
    layout::{self, row},
    outcome::Fault,
    query::Reader,
};

impl<V: View> Reader<V> {
    /// Exports this view lazily, one frame at a time. The iterator holds the view until it is dropped, and ends after
    /// an error.
    pub fn export(&self) -> Export {
        Export::new(self.store(), Arc::new(self.view().clone()))
    }
}

/// A view's frames; see [`Reader::export`].
pub struct Export {
    source: Arc<dyn Snapshot>,
    next: Next,
    frames: u64,
    rows: u64,
}

/// Which frame comes next.
enum Next {
    Header(Store),
    /// Rows whose keys are greater than this.
    RowsAfter(Bytes),
    Trailer,
    Nothing,
}

impl Iterator for Export {
    type Item = Result<Vec<u8>, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        match std::mem::replace(&mut self.next, Next::Nothing) {
            Next::Header(store) => Some(applied(&*self.source, store).map(|applied| self.header(&applied))),
            Next::RowsAfter(last) => Some(self.rows_after(&last)),
            Next::Trailer => Some(Ok(self.frame(Kind::Trailer, &self.rows.to_le_bytes()))),
            Next::Nothing => None,
        }
    }
}

impl Export {
    /// The frames of the rows of a store.
    pub fn new(store: Store, source: Arc<dyn Snapshot>) -> Self {
        Self { source, next: Next::Header(store), frames: 0, rows: 0 }
    }

    fn header(&mut self, applied: &Applied) -> Vec<u8> {
        let applied = layout::encode(applied);
        self.next = Next::RowsAfter(row::APPLIED.key().as_slice().into());
        self.frame(Kind::Header, &[MAGIC.as_slice(), &[VERSION], &applied].concat())
    }

    fn rows_after(&mut self, last: &[u8]) -> Result<Vec<u8>, Fault> {
        let mut body = Vec::with_capacity(FRAME_BYTES);
        let mut next = Next::Trailer;
        self.source.visit_rows(KeyRange::prefix_after(&[], last), &mut |(key, value)| {
            body.extend_from_slice(&length(&key));
            body.extend_from_slice(&length(&value));
            body.extend_from_slice(&key);
            body.extend_from_slice(&value);
            self.rows += 1;
            if body.len() >= FRAME_BYTES {
                next = Next::RowsAfter(key);
            }
            body.len() < FRAME_BYTES
        })?;
        self.next = next;
        Ok(self.frame(Kind::Rows, &body))
    }

    fn frame(&mut self, kind: Kind, body: &[u8]) -> Vec<u8> {
        let mut frame = Vec::with_capacity(LENGTH_BYTES + KIND_BYTES + body.len() + CHECKSUM_BYTES);
        frame.extend_from_slice(&length(body));
        frame.push(kind as u8);
        frame.extend_from_slice(body);
        let checksum = checksum(self.frames, &frame);
        frame.extend_from_slice(&checksum);
        self.frames += 1;
        frame
    }
}

/// The applied row among the rows of a store.
///
/// # Errors
/// If it cannot be read.
pub fn applied(rows: &dyn Snapshot, store: Store) -> Result<Applied, Fault> {
    let mut applied = Ok(Applied::new(store));
    rows.visit_rows(KeyRange::prefix(&row::APPLIED.key()), &mut |(_, row)| {
        applied = layout::decode(&row);
        false
    })?;
    applied
}

fn length(bytes: &[u8]) -> [u8; LENGTH_BYTES] {
    u32::try_from(bytes.len()).expect("keys, values and frames stay far below 4 GiB").to_le_bytes()
}
