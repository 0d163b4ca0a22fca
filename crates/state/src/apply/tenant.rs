//! Finds, stores and removes the rows of a tenant's [record](crate::tenant).

use storage::Transaction;

use super::{accounts::Opened, secrets};
use crate::{
    bounds::ALIASES_MAX,
    command::KeyRef,
    databases::{Databases, Numbers},
    ids::{ApiKeyHash, ApiKeyId, ScopeId},
    layout::{
        self, AliasName, AliasRow, Credential, EntityRow, Flag, FormerSecret, Label, Labelled, LimitRow, labelled_key,
        row,
    },
    limits::{AutoQuotas, Limit, Limits},
    moves::Residence,
    outcome::{Fault, Rejection},
    query::moves::residence,
    revocation::{Revoked, Suspension},
    rights::Rights,
    rows::{Abort, Rows},
    tenant::{Alias, Tenant},
};

/// Stores a record for an existing account. Returns whether the tenant has got its label. The caller rolls a refusal back.
pub(super) fn store<T: Transaction>(rows: &mut Rows<T>, tenant: &Tenant, scope: ScopeId) -> Result<bool, Abort> {
    let Tenant {
        id,
        hash,
        name,
        label,
        expires_at_unix_ms,
        created_at_unix_ms,
        limits,
        rights,
        former,
        aliases,
        spent: _,
        standing,
    } = tenant.clone();
    let mut entity = EntityRow { scope, hash, name, expires_at_unix_ms, created_at_unix_ms, aliases: Vec::new() };
    check_unused(rows, id)?;
    secrets::add(rows, &hash, Credential { id, alias_of: None })?;
    rows.store(&row::ENTITY.key(id), &entity)?;
    set_rights(rows, id, &rights)?;
    set_limits(rows, (id, scope), limits)?;
    if let Some((hash, until_unix_ms)) = former {
        secrets::add(rows, &hash, Credential { id, alias_of: None })?;
        rows.store(&row::FORMER_SECRET.key(id), &FormerSecret { hash, until_unix_ms })?;
    }
    aliases.into_iter().try_for_each(|alias| add_alias(rows, (id, &mut entity), alias))?;
    secrets::inherit(rows, tenant)?;
    rows.set(&row::SUSPENSION.key(id), standing.suspension)?;
    rows.set(&row::GRANT.key(id), standing.grant)?;
    let Some(label) = label else { return Ok(false) };
    let is_free = !rows.contains(&row::LABEL.key(id))? && !rows.contains(&labelled_key(&label))?;
    if is_free {
        add_label(rows, (id, &hash), &label)?;
    }
    Ok(is_free)
}

/// Removes a record. Its account, its label and its spent secrets stay.
pub(super) fn forget<T: Transaction>(rows: &mut Rows<T>, id: ApiKeyId) -> Result<(), Abort> {
    let (_, entity) = find_any_entity(rows, &KeyRef::Id(id))?;
    entity.aliases.iter().try_for_each(|alias| forget_alias(rows, *alias))?;
    rows.discard(&row::CREDENTIAL.key(&entity.hash))?;
    if let Some(former) = rows.load::<FormerSecret>(&row::FORMER_SECRET.key(id))? {
        rows.discard(&row::CREDENTIAL.key(&former.hash))?;
    }
    Ok(row::of_api_key(id).try_for_each(|key| rows.discard(&key))?)
}

/// Changes those of these quotas that follow the nodes.
pub(super) fn fit_quotas<T: Transaction>(rows: &mut Rows<T>, id: ApiKeyId, quotas: &Limits) -> Result<(), Abort> {
    let (_, entity) = find_entity(rows, &KeyRef::Id(id))?;
    let auto = layout::limits::optional(rows.read(), id)?[Limit::AutoQuotas];
    let following = AutoQuotas::BITS.into_iter().filter(|(_, bit)| auto & bit != 0);
    let change = following.fold(Limits::default(), |change, (quota, _)| change.with(quota, quotas.get(quota)));
    Ok(set_limits(rows, (id, entity.scope), change.with(Limit::AutoQuotas, auto))?)
}

/// Changes the limits that are given. A quota that is given by itself no longer follows the nodes.
pub(super) fn set_limits<T: Transaction>(
    rows: &mut Rows<T>,
    (id, scope): (ApiKeyId, ScopeId),
    change: Limits,
) -> Result<(), Fault> {
    let (mut opened, before) = (account_of(rows, scope)?, layout::limits::optional(rows.read(), id)?);
    let auto = AutoQuotas::without(before[Limit::AutoQuotas], |quota| change.get(quota).is_some());
    let before = before.changed_by(Limits::default().with(Limit::AutoQuotas, auto));
    let limits = before.changed_by(opened.account.limits.unwrap_or_default().into()).changed_by(change);
    for (limit, kind) in layout::limits::OWN_ROWS {
        rows.set(&kind.key(id), limits.get(limit).map(LimitRow))?;
    }
    rows.set(&row::LATER_LIMITS.key(id), Some(layout::limits::later(limits)).filter(|it| *it != Limits::default()))?;
    if let chosen @ Some(_) = change.layout() {
        let databases = Databases { chosen, closed: Numbers::default(), ..databases_of(rows, id)? };
        rows.store(&row::DATABASES.key(id), &databases)?;
    }
    opened.account.limits = Some(limits.quotas());
    opened.store(rows)
}

pub(super) fn set_rights<T: Transaction>(rows: &mut Rows<T>, id: ApiKeyId, rights: &Rights) -> Result<(), Fault> {
    rows.set(&row::RIGHTS.key(id), (*rights != Rights::All).then(|| rights.clone()))
}

pub(super) fn add_alias<T: Transaction>(
    rows: &mut Rows<T>,
    (owner, entity): (ApiKeyId, &mut EntityRow),
    Alias { id, hash, name, rights, is_declared }: Alias,
) -> Result<(), Abort> {
    if entity.aliases.len() >= ALIASES_MAX {
        return Err(Rejection::TooManyAliases.into());
    }
    check_unused(rows, id)?;
    secrets::add(rows, &hash, Credential { id, alias_of: Some(owner) })?;
    entity.aliases.push(id);
    rows.store(&row::ENTITY.key(owner), entity)?;
    rows.store(&row::ALIAS.key(id), &AliasRow { hash, owner })?;
    rows.set(&row::ALIAS_NAME.key(id), name.map(AliasName))?;
    rows.set(&row::DECLARED_ALIAS.key(id), is_declared.then_some(Flag))?;
    Ok(set_rights(rows, id, &rights)?)
}

/// Gives an entity key without a label a free one, which spends its secret.
pub(super) fn add_label<T: Transaction>(
    rows: &mut Rows<T>,
    (id, hash): (ApiKeyId, &ApiKeyHash),
    label: &str,
) -> Result<(), Fault> {
    rows.store(&row::LABEL.key(id), &Label(label.to_owned()))?;
    rows.store(&labelled_key(label), &Labelled(id))?;
    secrets::spend(rows, id, hash)
}

fn check_unused<T: Transaction>(rows: &Rows<T>, id: ApiKeyId) -> Result<(), Abort> {
    let is_used = id == ApiKeyId::ROOT || rows.contains(&row::ENTITY.key(id))? || rows.contains(&row::ALIAS.key(id))?;
    if is_used { Err(Rejection::IdInUse.into()) } else { Ok(()) }
}

/// Gives an entity key this expiry in the past. A suspension that is repeated keeps the expiry from before the first.
pub(super) fn suspend<T: Transaction>(
    rows: &mut Rows<T>,
    (id, entity): (ApiKeyId, EntityRow),
    at_unix_ms: u64,
) -> Result<(), Fault> {
    if !rows.contains(&row::SUSPENSION.key(id))? {
        rows.store(&row::SUSPENSION.key(id), &Suspension { own_expiry_unix_ms: entity.expires_at_unix_ms })?;
    }
    rows.store(&row::ENTITY.key(id), &EntityRow { expires_at_unix_ms: Some(at_unix_ms), ..entity })
}

pub(super) fn revoke_former_secret<T: Transaction>(rows: &mut Rows<T>, id: ApiKeyId) -> Result<(), Fault> {
    if let Some(former) = rows.load::<FormerSecret>(&row::FORMER_SECRET.key(id))? {
        secrets::revoke(rows, id, &former.hash, Revoked::Alone)?;
        rows.discard(&row::FORMER_SECRET.key(id))?;
    }
    Ok(())
}

/// As [`forget_alias`], for good.
pub(super) fn revoke_alias<T: Transaction>(rows: &mut Rows<T>, id: ApiKeyId, why: Revoked) -> Result<(), Fault> {
    if let Some(AliasRow { hash, owner }) = rows.load(&row::ALIAS.key(id))? {
        secrets::revoke(rows, owner, &hash, why)?;
    }
    forget_alias(rows, id)
}

/// Removes an alias's rows. The caller must also remove the alias from its owner's list.
pub(super) fn forget_alias<T: Transaction>(rows: &mut Rows<T>, id: ApiKeyId) -> Result<(), Fault> {
    if let Some(alias) = rows.load::<AliasRow>(&row::ALIAS.key(id))? {
        rows.discard(&row::CREDENTIAL.key(&alias.hash))?;
        row::of_api_key(id).try_for_each(|key| rows.discard(&key))?;
    }
    Ok(())
}

/// Finds an entity key in order to change it. A change while the tenant is not served here would be lost.
pub(super) fn find_entity<T: Transaction>(rows: &Rows<T>, key: &KeyRef) -> Result<(ApiKeyId, EntityRow), Abort> {
    let (id, entity) = find_any_entity(rows, key)?;
    match residence(rows.read(), entity.scope)?.and_then(Residence::absence) {
        Some(_) => Err(Rejection::NotServed.into()),
        None => Ok((id, entity)),
    }
}

pub(super) fn find_any_entity<T: Transaction>(rows: &Rows<T>, key: &KeyRef) -> Result<(ApiKeyId, EntityRow), Abort> {
    let id = match key {
        KeyRef::Id(id) => *id,
        KeyRef::Hash(hash) => credential(rows, hash)?.id, // for an alias, the lookup below finds no entity
    };
    let entity = rows.load(&row::ENTITY.key(id))?.ok_or(Rejection::NoSuchKey)?;
    Ok((id, entity))
}

pub(super) fn credential<T: Transaction>(rows: &Rows<T>, hash: &ApiKeyHash) -> Result<Credential, Abort> {
    Ok(rows.load(&row::CREDENTIAL.key(hash))?.ok_or(Rejection::NoSuchKey)?)
}

pub(super) fn databases_of<T: Transaction>(rows: &Rows<T>, id: ApiKeyId) -> Result<Databases, Fault> {
    Ok(rows.load(&row::DATABASES.key(id))?.unwrap_or_default())
}

pub(super) fn set_closed<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, closed: bool) -> Result<(), Fault> {
    let mut opened = account_of(rows, scope)?;
    opened.account.closed = closed;
    opened.store(rows)
}

/// Loads the account of an entity's scope. The account exists as long as the entity does, so its absence is a fault.
pub(super) fn account_of<T: Transaction>(rows: &Rows<T>, scope: ScopeId) -> Result<Opened, Fault> {
    Opened::find(rows, rows.live(scope)?)?.ok_or(Fault::Unbalanced { scope })
}
