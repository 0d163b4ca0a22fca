//! One file of the faulty disk: its visible content, its durable content, and the unsynced changes between them.

use std::collections::BTreeSet;

use super::{BLOCK_BYTES, Dice};

/// A disk writes a sector whole or not at all.
const SECTOR_BYTES: usize = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    content: Vec<u8>,
    synced: Vec<u8>,
    unsynced: Vec<Change>,
    unsynced_bytes: u64,
    /// Pages of `content` that a failed sync marked as clean. They are not on the disk, and no later sync writes them.
    stale_pages: BTreeSet<u64>,
    blocks: BTreeSet<u64>,
    /// The number of open handles.
    pub(super) handles: u64,
}

#[derive(Clone, Debug)]
enum Change {
    Write(u64, Vec<u8>),
    Len(u64),
}

impl Change {
    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Write(offset, data) => {
                let start = *offset as usize;
                let end = start + data.len();
                if content.len() < end {
                    content.resize(end, 0);
                }
                content[start..end].copy_from_slice(data);
            }
            Self::Len(len) => content.resize(*len as usize, 0),
        }
    }

    /// Applies a random subset of a write's sectors, or a change of length with probability one half.
    fn apply_torn(&self, content: &mut Vec<u8>, dice: &mut Dice) {
        match self {
            Self::Write(offset, data) => {
                let mut at = 0;
                while at < data.len() {
                    let sector_end = SECTOR_BYTES - (*offset as usize + at) % SECTOR_BYTES;
                    let end = (at + sector_end).min(data.len());
                    if dice.flip() {
                        Self::Write(offset + at as u64, data[at..end].to_vec()).apply(content);
                    }
                    at = end;
                }
            }
            Self::Len(_) => {
                if dice.flip() {
                    self.apply(content);
                }
            }
        }
    }
}

/// The pages that `length` bytes at `offset` touch.
pub(super) fn pages(offset: u64, length: usize) -> std::ops::Range<u64> {
    offset / BLOCK_BYTES..(offset + length as u64).div_ceil(BLOCK_BYTES)
}

impl Inode {
    pub(super) fn content(&self) -> &[u8] {
        &self.content
    }

    /// Writes `data`, and returns the number of bytes written since the last sync.
    pub(super) fn write(&mut self, data: &[u8], offset: u64) -> u64 {
        self.change(Change::Write(offset, data.to_vec()));
        for page in pages(offset, data.len()) {
            // The kernel writes whole pages, so the stale rest of this page is written together with the new data.
            if self.stale_pages.remove(&page) {
                self.unsynced.push(Change::Write(page * BLOCK_BYTES, self.page(page).to_vec()));
            }
        }
        self.unsynced_bytes += data.len() as u64;
        self.unsynced_bytes
    }

    pub(super) fn set_len(&mut self, len: u64) {
        self.change(Change::Len(len));
        self.blocks.retain(|block| block * BLOCK_BYTES < len);
    }

    pub(super) fn punch_hole(&mut self, offset: u64, bytes: u64) {
        let bytes = bytes.min((self.content.len() as u64).saturating_sub(offset));
        if bytes > 0 {
            self.change(Change::Write(offset, vec![0; bytes as usize]));
            self.blocks.retain(|block| !(offset..offset + bytes).contains(&(block * BLOCK_BYTES)));
        }
    }

    pub(super) fn sync(&mut self) {
        self.unsynced_bytes = 0;
        for change in self.unsynced.drain(..) {
            change.apply(&mut self.synced);
        }
    }

    /// Makes the blocks of one write durable, and leaves the other writes unsynced.
    pub(super) fn sync_blocks(&mut self, data: &[u8], offset: u64) {
        let blocks = pages(offset, data.len());
        self.unsynced.retain(|change| !matches!(change, Change::Write(at, _) if blocks.contains(&(at / BLOCK_BYTES))));
        self.stale_pages.retain(|page| !blocks.contains(page));
        self.unsynced_bytes = 0;
        Change::Write(offset, data.to_vec()).apply(&mut self.synced);
    }

    /// Marks the unsynced writes as clean without making them durable. Length changes stay pending, because the file
    /// system does not discard its own metadata.
    pub(super) fn fail_sync(&mut self) {
        self.unsynced_bytes = 0;
        for change in std::mem::take(&mut self.unsynced) {
            match change {
                Change::Write(offset, data) => self.stale_pages.extend(pages(offset, data.len())),
                Change::Len(_) => self.unsynced.push(change),
            }
        }
    }

    /// Evicts clean pages, so that reads return what is on the disk.
    pub(super) fn drop_clean_pages(&mut self) {
        if self.stale_pages.is_empty() {
            return;
        }
        self.stale_pages.clear();
        let length = self.content.len();
        self.content = self.synced.clone();
        self.unsynced.iter().for_each(|change| change.apply(&mut self.content));
        self.content.resize(length, 0);
    }

    /// Reverts to the synced content. With `dice`, a random part of the unsynced changes survives.
    pub(super) fn crash(&mut self, dice: Option<&mut Dice>) {
        let mut unsynced = std::mem::take(&mut self.unsynced);
        if let Some(dice) = dice {
            // Any sectors of a failed sync may also have reached the disk.
            let stale =
                self.stale_pages.iter().map(|page| Change::Write(page * BLOCK_BYTES, self.page(*page).to_vec()));
            unsynced.splice(..0, stale);
            // Half of the crashes keep the first changes whole, half keep any sectors of any change.
            let whole = if dice.flip() { dice.below(unsynced.len() as u64 + 1) as usize } else { 0 };
            for (place, change) in unsynced.iter().enumerate() {
                if place < whole {
                    change.apply(&mut self.synced);
                } else if whole == 0 {
                    change.apply_torn(&mut self.synced, dice);
                }
            }
        }
        self.stale_pages.clear();
        self.content = self.synced.clone();
        self.handles = 0;
        let len = self.content.len() as u64;
        self.blocks.retain(|block| block * BLOCK_BYTES < len);
    }

    pub(super) fn blocks(&self) -> u64 {
        self.blocks.len() as u64
    }

    pub(super) fn missing_blocks(&self, start: u64, end: u64) -> Vec<u64> {
        pages(start, (end - start) as usize).filter(|block| !self.blocks.contains(block)).collect()
    }

    pub(super) fn give_blocks(&mut self, blocks: Vec<u64>) {
        self.blocks.extend(blocks);
    }

    fn page(&self, page: u64) -> &[u8] {
        let begin = (page * BLOCK_BYTES) as usize;
        let end = (begin + BLOCK_BYTES as usize).min(self.content.len());
        self.content.get(begin..end).unwrap_or_default()
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.content);
        self.unsynced.push(change);
    }
}
