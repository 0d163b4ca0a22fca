//! Reads a tenant's scripts.

use storage::{Bytes, View};

use super::Reader;
use crate::{
    ids::ScopeId,
    layout::{
        row,
        scripts::{Scripts, text_key},
    },
    outcome::Fault,
};

impl<V: View> Reader<V> {
    /// The summary of a scope's scripts. Only the Value Store has any.
    pub fn scripts(&self, scope: ScopeId) -> Result<Scripts, Fault> {
        Ok(self.load(&row::SCRIPT.key(scope))?.unwrap_or_default())
    }

    /// The text of the script with this SHA-1 in hexadecimal.
    pub fn script(&self, scope: ScopeId, digest: &str) -> Result<Option<Bytes>, Fault> {
        Ok(self.view.get(&text_key(scope, digest.as_bytes()))?)
    }
}
