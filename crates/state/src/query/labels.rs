//! Reading [labels](crate::labels).

use storage::{KeyRange, View};

use super::Reader;
use crate::{
    ids::{ApiKeyHash, ApiKeyId},
    layout::{
        self,
        labels::{LABELLED_PREFIX, Label, Labelled, declared_alias_key, label_key, labelled_key, spent_hash_key},
    },
    outcome::Fault,
};

impl<V: View> Reader<V> {
    /// The label of an entity key.
    pub fn label(&self, id: ApiKeyId) -> Result<Option<String>, Fault> {
        Ok(layout::load(self.view(), &label_key(id))?.map(|Label(label)| label))
    }

    /// The entity key that has this label, or had it when it moved away.
    pub fn labelled(&self, label: &str) -> Result<Option<ApiKeyId>, Fault> {
        Ok(layout::load(self.view(), &labelled_key(label))?.map(|Labelled(id)| id))
    }

    /// The labels of the tenants that have moved away and were then deleted here. Scans all labels.
    pub fn departed_labels(&self) -> Result<Vec<String>, Fault> {
        let mut labels = Vec::new();
        for row in self.view().scan(KeyRange::prefix(&LABELLED_PREFIX)) {
            let Labelled(id) = layout::decode(&row?.1)?;
            if !layout::contains(self.view(), &layout::entity_key(id))? {
                labels.extend(self.label(id)?);
            }
        }
        Ok(labels)
    }

    /// Whether a hash is spent, or belongs to an API key, an alias or an operator. Such a hash cannot be declared.
    pub fn is_hash_used(&self, hash: &ApiKeyHash) -> Result<bool, Fault> {
        let has = |key: &[u8]| layout::contains(self.view(), key);
        Ok(has(&spent_hash_key(hash))? || has(&layout::credential_key(hash))? || has(&layout::operator_key(hash))?)
    }

    /// Whether an admin has declared this alias.
    pub fn is_declared_alias(&self, id: ApiKeyId) -> Result<bool, Fault> {
        layout::contains(self.view(), &declared_alias_key(id))
    }
}
