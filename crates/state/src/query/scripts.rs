//! Reads a tenant's scripts.

use storage::{Bytes, View};

use super::Reader;
use crate::{
    ids::ScopeId,
    layout::scripts::{Queue, Scripts},
    outcome::Fault,
};

impl<V: View> Reader<V> {
    /// The summary of a scope's loaded scripts, or of its others. Only the Value Store has any.
    pub fn scripts(&self, scope: ScopeId, is_loaded: bool) -> Result<Scripts, Fault> {
        Ok(self.load(&Queue { scope, is_loaded }.key())?.unwrap_or_default())
    }

    /// The text of the script with this SHA-1 in hexadecimal, and whether it is loaded.
    pub fn script(&self, scope: ScopeId, digest: &str) -> Result<Option<(Bytes, bool)>, Fault> {
        for is_loaded in [true, false] {
            if let Some(text) = self.view.get(&Queue { scope, is_loaded }.text_key(digest.as_bytes()))? {
                return Ok(Some((text, is_loaded)));
            }
        }
        Ok(None)
    }
}
