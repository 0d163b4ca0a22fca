//! Frees the disk space of replaced files, and of the merged start of trimmed ones, in small steps.
//!
//! A file system frees a deleted file all at once when its last handle is closed. If it also reports each freed block
//! to the device (`discard`), the log's syncs wait for that. So compaction keeps a handle of its own, and truncates the
//! file gradually once all readers have closed it.

use std::{
    collections::{BTreeMap, VecDeque},
    io::ErrorKind,
    path::PathBuf,
    sync::{Arc, Weak},
};

use crate::{
    disk::{lsm::Levels, pace::Pace},
    engine::Result,
    fs::{BLOCK_BYTES, FREED_BYTES_MAX, File, shorten},
};

/// A smaller hole waits until it has grown.
const HOLE_BYTES_MIN: u64 = 32 << 10;

/// The disk space that the durable manifest no longer needs.
#[derive(Debug, Default)]
pub(super) struct ReplacedFiles {
    /// Open files that it does not list.
    files: Vec<Arc<dyn File>>,
    /// For each step of a pass, the [readers](Levels::readers) of the versions before it, and the holes that wait for them.
    steps: VecDeque<(Weak<()>, Vec<Hole>)>,
    /// Where the hole at the start of each listed file ends, or will end.
    hole_ends: BTreeMap<PathBuf, u64>,
    lacks_holes: bool,
}

#[derive(Debug)]
struct Hole {
    file: Arc<dyn File>,
    start: u64,
    end: u64,
}

impl ReplacedFiles {
    /// The holes that the last process may not have made.
    pub(super) fn at_start(levels: &Levels) -> Self {
        let mut replaced = Self::default();
        replaced.add_holes(Weak::new(), levels, &[]);
        replaced
    }

    /// Adds what `former` needs and `durable` does not. `copied` has the offsets before which value files hold nothing any more.
    pub(super) fn add(&mut self, former: &Levels, durable: &Levels, copied: &[(u64, u64)]) {
        let needed = durable.files();
        let replaced = former.files().into_iter().filter(|(path, _)| !needed.contains_key(path));
        self.files.extend(replaced.map(|(_, file)| file.clone()));
        self.hole_ends.retain(|path, _| needed.contains_key(&**path));
        if !Arc::ptr_eq(&former.readers, &durable.readers) {
            self.add_holes(Arc::downgrade(&former.readers), durable, copied);
        }
    }

    fn add_holes(&mut self, readers: Weak<()>, levels: &Levels, copied: &[(u64, u64)]) {
        let runs = levels.trimmed_runs().map(|run| (&run.path, &run.file, run.trimmed_bytes.unwrap_or(0)));
        let values = copied.iter().filter_map(|(number, end)| Some((levels.long_values.get(number)?, *end)));
        let mut holes = Vec::new();
        for (path, file, end) in runs.chain(values.map(|(values, end)| (&values.path, &values.file, end))) {
            let (start, end) = (self.hole_ends.entry(path.clone()).or_default(), end / BLOCK_BYTES * BLOCK_BYTES);
            if end >= *start + HOLE_BYTES_MIN {
                holes.push(Hole { file: file.clone(), start: std::mem::replace(start, end), end });
            }
        }
        self.steps.push_back((readers, holes));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.steps.iter().all(|(_, holes)| holes.is_empty())
    }

    /// Whether the file system frees a part of a file, as far as is known.
    pub(super) fn has_holes(&self) -> bool {
        !self.lacks_holes
    }

    /// Frees what no reader needs, and files in steps of `step_bytes`. Returns the size of the rest.
    pub(super) fn free_unread(&mut self, step_bytes: u64, pace: &mut Pace<'_>) -> Result<u64> {
        while let Some((_, holes)) = self.steps.pop_front_if(|(readers, _)| readers.strong_count() == 0) {
            holes.iter().try_for_each(|hole| self.punch(hole, pace))?;
        }
        while let Some(at) = self.files.iter_mut().position(|file| Arc::get_mut(file).is_some()) {
            // After an error, closing the file frees the rest.
            while shorten(&*self.files[at], step_bytes).unwrap_or(false) {
                pace.step_done()?;
            }
            self.files.swap_remove(at);
        }
        let holes = self.steps.iter().flat_map(|(_, holes)| holes).map(|hole| hole.end - hole.start);
        Ok(self.files.iter().map(|file| file.allocated_bytes().unwrap_or(0)).chain(holes).sum())
    }

    /// After an error, the space is freed with the whole file.
    fn punch(&mut self, Hole { file, start, end }: &Hole, pace: &mut Pace<'_>) -> Result<()> {
        for offset in (*start..*end).step_by(FREED_BYTES_MAX as usize) {
            let punched = file.punch_hole(offset, FREED_BYTES_MAX.min(end - offset)).and_then(|()| file.sync_data());
            if let Err(error) = punched {
                self.lacks_holes |= error.kind() == ErrorKind::Unsupported;
                break;
            }
            pace.step_done()?;
        }
        Ok(())
    }
}
