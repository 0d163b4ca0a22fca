//! Lists the keys that one step of a clear deletes.

use state::{
    command::Write,
    ids::ScopeId,
    kv::{Key, Page, PageStart},
};

use super::{AnyReader, Error};

/// The most keys that a step deletes.
const STEP_KEYS_MAX: usize = 1_000;
/// Bytes of keys after which a step takes no further one.
const STEP_BYTES_MAX: usize = 1 << 20;

/// The deletes of one step.
pub struct ClearStep {
    /// One delete for each key. It keeps a key that was written after the listing.
    pub writes: Vec<Write>,
    /// Whether no further key is left to delete.
    pub is_last: bool,
}

impl AnyReader {
    /// The scope's revision.
    pub fn revision(&self, scope: ScopeId) -> Result<u64, Error> {
        Ok(self.usage(scope)?.revision)
    }

    /// The next keys under the prefix that were last written at `revision` or before. Blocks while the disk reads.
    pub fn clear_step(&self, scope: ScopeId, prefix: String, revision: u64) -> Result<ClearStep, Error> {
        let mut step = ClearStep { writes: Vec::new(), is_last: true };
        let mut bytes = 0;
        self.visit_entries(scope, &Page::unbounded(prefix, PageStart::Offset(0), u32::MAX), |key, stored| {
            if stored.revision() > revision {
                return Ok::<_, Error>(true);
            }
            if step.writes.len() >= STEP_KEYS_MAX || bytes >= STEP_BYTES_MAX {
                step.is_last = false;
                return Ok(false);
            }
            bytes += key.len();
            let key = Key::new(key, usize::MAX).map_err(|error| Error::Internal(error.to_string()))?;
            step.writes.push(Write::DeleteUpTo { key, revision });
            Ok(true)
        })?;
        Ok(step)
    }
}
