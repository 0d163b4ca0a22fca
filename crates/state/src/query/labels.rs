//! Reading [labels](crate::labels).

use storage::View;

use super::Reader;
use crate::{
    ids::{ApiKeyHash, ApiKeyId},
    labels::Carried,
    layout::{self, Credential, Flag, Label, Labelled, SpentBy, labelled_key, row},
    outcome::Fault,
    revocation::Grant,
};

impl<V: View> Reader<V> {
    /// The label of an entity key.
    pub fn label(&self, id: ApiKeyId) -> Result<Option<String>, Fault> {
        Ok(layout::load(self.view(), &row::LABEL.key(id))?.map(|Label(label)| label))
    }

    /// The entity key that has this label, or had it when it moved away.
    pub fn labelled(&self, label: &str) -> Result<Option<ApiKeyId>, Fault> {
        Ok(layout::load(self.view(), &labelled_key(label))?.map(|Labelled(id)| id))
    }

    /// The labels of the tenants that have moved away and were then deleted here. Scans all labels.
    pub fn departed_labels(&self) -> Result<Vec<String>, Fault> {
        let mut labels = Vec::new();
        for row in self.view().scan(row::LABELLED.all()) {
            let Labelled(id) = layout::decode(&row?.1)?;
            if !layout::contains(self.view(), &row::ENTITY.key(id))? {
                labels.extend(self.label(id)?);
            }
        }
        Ok(labels)
    }

    /// Whether a hash is spent, or belongs to an API key, an alias or an operator. Such a hash cannot be declared.
    pub fn is_hash_used(&self, hash: &ApiKeyHash) -> Result<bool, Fault> {
        let has = |key: &[u8]| layout::contains(self.view(), key);
        Ok(has(&row::SPENT.key(hash))? || has(&row::CREDENTIAL.key(hash))? || has(&row::OPERATOR.key(hash))?)
    }

    /// The tenant that has or has had a secret, if that is known.
    pub fn tenant_of(&self, hash: &ApiKeyHash) -> Result<Option<ApiKeyId>, Fault> {
        if let Some(Credential { id, alias_of }) = self.load(&row::CREDENTIAL.key(hash))? {
            return Ok(Some(alias_of.unwrap_or(id)));
        }
        let row = self.view().get(&row::SPENT.key(hash))?.filter(|row| **row != layout::encode(&Flag));
        Ok(row.map(|row| layout::decode(&row)).transpose()?.map(|SpentBy(id)| id))
    }

    /// What the tenant's entry in a file granted when it was last applied.
    pub fn grant(&self, id: ApiKeyId) -> Result<Option<Grant>, Fault> {
        self.load(&row::GRANT.key(id))
    }

    /// The spent secrets of a tenant. A secret whose tenant is not known, and that no other tenant uses, may have been that of any
    /// tenant that `is_declared`.
    pub(super) fn spent(&self, id: ApiKeyId, is_declared: bool) -> Result<Vec<ApiKeyHash>, Fault> {
        let (mut spent, own, unknown) = (Vec::new(), layout::encode(&SpentBy(id)), layout::encode(&Flag));
        let is_own = |it: Credential| it.alias_of.unwrap_or(it.id) == id;
        for row in self.view().scan(row::SPENT.all()) {
            let (key, row) = row?;
            let hash = layout::row_hash(&key)?;
            if *row == own || (*row == unknown && self.load(&row::CREDENTIAL.key(&hash))?.map_or(is_declared, is_own)) {
                spent.push(hash);
            }
        }
        Ok(spent)
    }

    /// How an entity key's label has come with a move, unless it was set since.
    pub fn carried(&self, id: ApiKeyId) -> Result<Option<Carried>, Fault> {
        self.load(&row::CARRIED_LABEL.key(id))
    }

    /// Whether an admin has declared this alias.
    pub fn is_declared_alias(&self, id: ApiKeyId) -> Result<bool, Fault> {
        layout::contains(self.view(), &row::DECLARED_ALIAS.key(id))
    }
}
