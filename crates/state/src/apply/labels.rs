//! Applies the commands that declare tenants and aliases. [`crate::labels`] explains them.

use storage::Transaction;

use super::{secrets, tenant};
use crate::{
    command::KeyRef,
    ids::{ApiKeyHash, ApiKeyId},
    labels::DeclaredAlias,
    layout::{self, AliasName, AliasRow, EntityRow, Flag, Label, Labelled, labelled_key, row},
    outcome::{Fault, Rejection},
    rows::{Abort, Rows},
    tenant::Alias,
};

pub(super) fn set<T: Transaction>(rows: &mut Rows<T>, key: &KeyRef, label: &str, name: &str) -> Result<(), Abort> {
    let (id, entity) = tenant::find_entity(rows, key)?;
    if let Some(Labelled(other)) = rows.load(&labelled_key(label))? {
        if other != id && rows.contains(&row::ENTITY.key(other))? {
            return Err(Rejection::NameInUse.into());
        }
        forget(rows, other)?;
    }
    forget(rows, id)?;
    tenant::add_label(rows, (id, &entity.hash), label)?;
    Ok(rows.store(&row::ENTITY.key(id), &EntityRow { name: name.to_owned(), ..entity })?)
}

pub(super) fn declare_alias<T: Transaction>(rows: &mut Rows<T>, alias: &DeclaredAlias) -> Result<(), Abort> {
    let DeclaredAlias { owner, name, rights, new } = alias;
    let (_, mut entity) = tenant::find_entity(rows, &KeyRef::Id(*owner))?;
    let id = match layout::alias_named(rows.read(), &entity.aliases, name)? {
        Some(id) => id,
        None => {
            let (id, hash) = new.ok_or(Rejection::NoSuchKey)?;
            check_unspent(rows, &hash)?;
            let alias = Alias { id, hash, name: Some(name.clone()), rights: rights.clone(), is_declared: true };
            tenant::add_alias(rows, (*owner, &mut entity), alias)?;
            id
        }
    };
    if let Some(AliasRow { hash, .. }) = rows.load(&row::ALIAS.key(id))? {
        secrets::spend(rows, *owner, &hash)?;
    }
    rows.store(&row::DECLARED_ALIAS.key(id), &Flag)?;
    Ok(tenant::set_rights(rows, id, rights)?)
}

pub(super) fn rename_alias<T: Transaction>(
    rows: &mut Rows<T>,
    id: ApiKeyId,
    alias: &DeclaredAlias,
) -> Result<(), Abort> {
    let (_, entity) = tenant::find_entity(rows, &KeyRef::Id(alias.owner))?;
    if !entity.aliases.contains(&id) {
        return Err(Rejection::NoSuchKey.into());
    }
    if layout::alias_named(rows.read(), &entity.aliases, &alias.name)?.is_some_and(|other| other != id) {
        return Err(Rejection::NameInUse.into());
    }
    rows.store(&row::ALIAS_NAME.key(id), &AliasName(alias.name.clone()))?;
    declare_alias(rows, alias)
}

/// Frees the label of an entity key.
pub(super) fn forget<T: Transaction>(rows: &mut Rows<T>, id: ApiKeyId) -> Result<(), Fault> {
    if let Some(Label(label)) = rows.load(&row::LABEL.key(id))? {
        rows.discard(&labelled_key(&label))?;
        rows.discard(&row::LABEL.key(id))?;
        rows.discard(&row::CARRIED_LABEL.key(id))?;
    }
    Ok(())
}

/// Refuses a hash that is spent, or that is an operator's. The creation itself refuses those of API keys and aliases.
pub(super) fn check_unspent<T: Transaction>(rows: &Rows<T>, hash: &ApiKeyHash) -> Result<(), Abort> {
    let is_spent = rows.contains(&row::SPENT.key(hash))? || rows.contains(&row::OPERATOR.key(hash))?;
    if is_spent { Err(Rejection::IdInUse.into()) } else { Ok(()) }
}
