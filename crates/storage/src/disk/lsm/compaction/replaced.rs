//! Frees the disk space of replaced files in small steps.
//!
//! A file system frees a deleted file all at once when its last handle is closed. If it also reports each freed block
//! to the device (`discard`), the log's syncs wait for that. So compaction keeps a handle of its own, and truncates the
//! file gradually once all readers have closed it.

use std::sync::Arc;

use crate::{
    disk::{lsm::Levels, pace::Pace},
    engine::Result,
    fs::{File, shorten},
};

/// Open files that the durable manifest no longer lists.
#[derive(Debug, Default)]
pub(super) struct ReplacedFiles(Vec<Arc<dyn File>>);

impl ReplacedFiles {
    /// Adds the files of `former` that `durable` does not need.
    pub(super) fn add(&mut self, former: &Levels, durable: &Levels) {
        let needed = durable.files();
        let replaced = former.files().into_iter().filter(|(path, _)| !needed.contains_key(path));
        self.0.extend(replaced.map(|(_, file)| file.clone()));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Frees the files that no reader has open.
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
