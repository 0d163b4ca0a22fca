//! Selects the keys for the `clear` operation, which deletes all keys under a prefix in batches.

use state::{
    command::Write,
    ids::ScopeId,
    kv::{Key, Page, PageStart},
    space::Space,
};

use super::{AnyReader, Error};

/// The maximum number of keys in one batch.
const STEP_KEYS_MAX: usize = 1_000;
/// A batch is full once its keys total this many bytes.
const STEP_BYTES_MAX: usize = 1 << 20;

/// One batch of keys to delete.
pub struct ClearStep {
    /// One conditional delete per key. It leaves the key alone if the key was written after the `clear` began.
    pub writes: Vec<Write>,
    /// Whether no keys remain to be deleted after this batch.
    pub is_last: bool,
}

impl AnyReader {
    /// Returns the next batch of keys under `prefix` that were last written at or before `revision`. Blocks on disk
    /// reads.
    pub fn clear_step(
        &self,
        (scope, space): (ScopeId, Space),
        prefix: Vec<u8>,
        revision: u64,
    ) -> Result<ClearStep, Error> {
        let mut step = ClearStep { writes: Vec::new(), is_last: true };
        let mut bytes = 0;
        self.visit_entries(
            scope,
            &Page::unbounded(prefix, PageStart::Offset(0), u32::MAX).within(space),
            |key, stored| {
                if stored.revision() > revision {
                    return Ok::<_, Error>(true);
                }
                if step.writes.len() >= STEP_KEYS_MAX || bytes >= STEP_BYTES_MAX {
                    step.is_last = false;
                    return Ok(false);
                }
                bytes += key.len();
                let key = Key::within(space, key, usize::MAX).map_err(|error| Error::Internal(error.to_string()))?;
                step.writes.push(Write::DeleteUpTo { key, revision });
                Ok(true)
            },
        )?;
        Ok(step)
    }
}
