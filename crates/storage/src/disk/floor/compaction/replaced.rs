//! Frees the room of replaced files in small steps.
//!
//! A file system frees a removed file when its last handle is closed, all at once. If it also tells the device of each freed
//! block (`discard`), the log's syncs wait for that. So compaction keeps a handle of its own, and shortens the file bit by bit
//! once all readers are gone.

use std::{io, sync::Arc};

use crate::{
    disk::{floor::Floor, pace::Pace},
    engine::Result,
    fs::File,
};

/// To free so much takes a disk about as long as a few syncs of the log.
const STEP_BYTES: u64 = 1 << 20;

/// Files that the durable manifest does not name any more.
#[derive(Debug, Default)]
pub(super) struct ReplacedFiles(Vec<Arc<dyn File>>);

impl ReplacedFiles {
    /// Adds the files of `former` that `durable` does not need.
    pub(super) fn add(&mut self, former: &Floor, durable: &Floor) {
        let needed = durable.files();
        let replaced = former.files().into_iter().filter(|(path, _)| !needed.contains_key(path));
        self.0.extend(replaced.map(|(_, file)| file.clone()));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Frees the files that nobody reads.
    pub(super) fn free_unread(&mut self, pace: &mut Pace<'_>) -> Result<()> {
        while let Some(at) = self.0.iter_mut().position(|file| Arc::get_mut(file).is_some()) {
            // After an error, closing the file frees the rest.
            while shorten(&*self.0[at]).unwrap_or(false) {
                pace.step_done()?;
            }
            self.0.swap_remove(at);
        }
        Ok(())
    }
}

/// Answers whether it has cut anything. A file that has another name stays whole: it is part of a copy made of hard links.
fn shorten(file: &dyn File) -> io::Result<bool> {
    let bytes = file.len()?;
    if bytes == 0 || file.has_name()? {
        return Ok(false);
    }
    file.set_len(bytes.saturating_sub(STEP_BYTES))?;
    // A journal would otherwise collect the steps, and free them together.
    file.sync_data()?;
    Ok(true)
}
