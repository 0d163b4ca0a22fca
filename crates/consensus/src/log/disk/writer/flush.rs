//! Makes the sync thread's batches durable, and publishes them in order.

use std::{io, mem, sync::Arc, time::Duration};

use storage::fs::is_full;

use super::{Batch, SMALL_BATCH_BYTES, Writer};
use crate::log::disk::{
    overlap::{Completed, Pages},
    segment::{PAGE_BYTES, Segment},
    shared::Live,
    slot::EntryState,
};

/// The capacity that the buffer keeps after a large batch.
const BUFFER_BYTES_KEPT: usize = 4 << 20;

impl Writer {
    /// Writes and syncs the buffer after the writes in flight, then notifies the waiters.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.await_writes()?;
        self.pad();
        let (bytes, took) = (self.buffer.len(), self.write_and_sync(&self.buffer, self.page)?);
        if bytes <= SMALL_BATCH_BYTES {
            self.overlap.pace.note_lone(took);
        }
        let batch = self.end_batch();
        self.publish(batch, took, bytes);
        Ok(())
    }

    pub(super) fn begin_direct_write(&mut self) {
        self.pad();
        let pages = Pages { file: Arc::clone(&self.active.file), offset: self.page, bytes: self.buffer.clone() };
        let batch = self.end_batch();
        self.overlap.begin(pages, batch, self.env.monotonic());
        self.overlap.since().into_iter().for_each(|since| self.shared.busy.begin(since));
    }

    /// Fills the buffer's last page with zeros, so that the kernel never has to read a page in order to modify it.
    fn pad(&mut self) {
        self.batch.end = self.end();
        self.buffer.resize(self.buffer.len().next_multiple_of(PAGE_BYTES as usize), 0);
    }

    /// Takes the batch, and leaves only the records of its last page in the buffer.
    fn end_batch(&mut self) -> Batch {
        let (end, last_page) = (self.batch.end, self.batch.end - self.batch.end % PAGE_BYTES);
        self.buffer.truncate((end - self.page) as usize);
        self.buffer.drain(..(last_page - self.page) as usize);
        self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        self.page = last_page;
        mem::take(&mut self.batch)
    }

    /// Waits until all writes in flight are published.
    pub(super) fn await_writes(&mut self) -> io::Result<()> {
        loop {
            self.publish_completed()?;
            if self.overlap.since().is_none() {
                return Ok(());
            }
            self.shared.live().failure().map_or(Ok(()), Err)?;
            self.shared.work.wait(None);
        }
    }

    /// Publishes the direct writes that have completed, up to the first that has not.
    pub(super) fn publish_completed(&mut self) -> io::Result<()> {
        while let Some((Completed { pages, result, took }, batch)) = self.overlap.take_oldest() {
            let written = match result {
                Ok(()) => Ok(took),
                Err(error) if is_full(&error) || error.kind() == io::ErrorKind::Unsupported => {
                    self.write_and_sync(&pages.bytes, pages.offset)
                }
                Err(error) => Err(self.named("write to", &error)),
            };
            match written {
                Ok(took) => self.publish(batch, took, pages.bytes.len()),
                Err(error) => return Err(batch.fail(error)),
            }
        }
        Ok(())
    }

    /// Makes pages of the active segment durable through the page cache, and returns the time of the attempt that succeeded.
    fn write_and_sync(&self, pages: &[u8], offset: u64) -> io::Result<Duration> {
        loop {
            let began = self.env.monotonic();
            self.shared.busy.begin(began);
            match self.write_pages(pages, offset) {
                Ok(()) => {
                    self.shared.files.clear_starved();
                    return Ok(self.env.monotonic().saturating_sub(began));
                }
                Err(error) if is_full(&error) => self.shared.files.await_disk_space(&error)?,
                Err(error) => return Err(error),
            }
        }
    }

    fn write_pages(&self, pages: &[u8], offset: u64) -> io::Result<()> {
        self.active.file.write_all_at(pages, offset).map_err(|error| self.named("write to", &error))?;
        self.active.file.sync_data().map_err(|error| self.named("sync", &error))
    }

    fn named(&self, what: &str, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("{what} {}: {error}", self.active.path.display()))
    }

    /// Publishes a batch to readers and waiters, once it and all earlier ones are durable.
    fn publish(&mut self, batch: Batch, took: Duration, bytes: usize) {
        self.overlap.since().map_or_else(|| self.shared.busy.end(), |since| self.shared.busy.begin(since));
        self.observer.synced(took, bytes, batch.records);
        self.marked = self.marked.max(batch.mark.unwrap_or_default());
        self.unmarked = batch.records > 0 || self.marked < self.synced;
        self.synced.offset = batch.end;
        let shared = Arc::clone(&self.shared);
        let (retired, old_entries) = {
            let mut live = shared.live();
            self.overlap.pace.note_arrivals(live.queue.urgent || self.overlap.since().is_some());
            live.queued_bytes -= batch.queued_bytes;
            live.free_bytes = self.active.bytes - self.synced.offset;
            let Live { span, cache, .. } = &mut *live;
            let new = batch.entries.first().map(|(index, ..)| *index);
            for (index, ticket, location) in batch.entries {
                if let Some(slot) = span.get_mut(index).filter(|slot| slot.state == EntryState::Queued(ticket)) {
                    slot.state = EntryState::Written(location);
                }
            }
            let old_entries = cache.shrink(span, new);
            (self.retire(&mut live), old_entries)
        };
        if !retired.is_empty() {
            shared.files.retire(retired);
        }
        if let Some(keep) = batch.keep {
            self.purge = Some((self.synced, keep));
        }
        for waiting in batch.waiting {
            waiting.tell(Ok(()));
        }
        drop(old_entries); // Freeing is slow, so it comes after the waiters are notified.
    }

    /// Removes and returns the fully purged segments, once a durable sync mark covers the purge.
    ///
    /// The entries in memory cannot tell which those are: they reflect later purges and truncations, which a crash may undo.
    fn retire(&mut self, live: &mut Live) -> Vec<Arc<Segment>> {
        let Some((_, keep)) = self.purge.take_if(|(purge, _)| *purge <= self.marked) else { return Vec::new() };
        let kept = live.segments.split_off(&keep);
        mem::replace(&mut live.segments, kept).into_values().collect()
    }
}
