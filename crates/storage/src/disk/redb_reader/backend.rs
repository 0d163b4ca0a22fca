//! A redb backend that never modifies the file. redb writes while it opens and closes a database, and these writes stay
//! in memory.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
    },
};

use crate::fs::File;

/// redb's page size. Its writes always start at a page boundary.
const PAGE_BYTES: usize = 4096;

#[derive(Debug)]
pub(super) struct Backend {
    file: Arc<dyn File>,
    file_bytes: AtomicU64,
    /// The bytes that redb wrote to each page, by the page's offset.
    written: RwLock<BTreeMap<u64, Vec<u8>>>,
}

impl Backend {
    pub(super) fn new(file: Arc<dyn File>) -> io::Result<Self> {
        let file_bytes = AtomicU64::new(file.len()?);
        Ok(Self { file, file_bytes, written: RwLock::default() })
    }
}

impl redb::StorageBackend for Backend {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file_bytes.load(Ordering::Acquire))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let written = self.written.read().unwrap_or_else(PoisonError::into_inner);
        let pages = written.range(offset..offset + out.len() as u64);
        let covered_bytes: usize = pages.clone().map(|(_, page)| page.len()).sum();
        if covered_bytes < out.len() {
            self.file.read_exact_at(out, offset)?;
        }
        for (at, page) in pages {
            let place = &mut out[(at - offset) as usize..];
            let bytes = page.len().min(place.len());
            place[..bytes].copy_from_slice(&page[..bytes]);
        }
        Ok(())
    }

    fn set_len(&self, file_bytes: u64) -> io::Result<()> {
        self.file_bytes.store(file_bytes, Ordering::Release);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut written = self.written.write().unwrap_or_else(PoisonError::into_inner);
        for (at, piece) in (offset..).step_by(PAGE_BYTES).zip(data.chunks(PAGE_BYTES)) {
            let page = written.entry(at).or_default();
            page.resize(page.len().max(piece.len()), 0);
            page[..piece.len()].copy_from_slice(piece);
        }
        Ok(())
    }
}
