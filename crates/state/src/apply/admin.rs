//! Applies changes to API keys, aliases and limits (`docs/api.md` sections 3 and 7). Only the `values` group stores
//! them.
//!
//! A command that names an API key means an entity key, and does not accept an alias's hash or id. A caller that has
//! only an alias resolves it with [`Reader::entity_by_alias`](crate::query::Reader::entity_by_alias) first. This
//! prevents deleting or changing a whole tenant when one of its aliases was meant.

use storage::Transaction;

use super::{
    accounts::Opened,
    history, labels, operators, restore, secrets,
    tenant::{
        self, credential, databases_of, find_any_entity, find_entity, forget_alias, revoke_alias, revoke_former_secret,
    },
};
use crate::{
    command::{Admin, KeyRef},
    databases::{Databases, Layout, Numbers},
    feature::Feature,
    ids::{ApiKeyHash, ApiKeyId, ScopeId, Store},
    layout::{self, AliasRow, Credential, Deletion, EntityRow, FenceRow, FormerSecret, Labelled, row},
    limits::Limit,
    moves::Residence,
    outcome::{Done, Rejection},
    query::moves::residence,
    revocation::{EndedAliases, Grant, Revoked},
    rows::{Abort, Rows},
    tenant::{Alias, Tenant},
    usage::Account,
};

pub(super) fn apply<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    admin: &Admin,
    now_unix_ms: u64,
) -> Result<Done, Abort> {
    if store != Store::Values {
        return Err(Rejection::WrongGroup.into());
    }
    match admin {
        Admin::CreateKey(tenant, scope) => create_key(rows, tenant, *scope, now_unix_ms)?,
        Admin::DeleteKey(key) => return delete_key(rows, key),
        Admin::SetLimits(key, limits, epoch) => {
            let (id, entity) = find_entity(rows, key)?;
            limits.layout().map_or(Ok(()), |layout| check_layout(rows, id, layout, *epoch))?;
            tenant::set_limits(rows, (id, entity.scope), **limits)?;
        }
        Admin::FitQuotas(id, quotas) => tenant::fit_quotas(rows, *id, quotas)?,
        Admin::FenceDatabases(key, numbers) => fence_databases(rows, key, *numbers)?,
        Admin::SetLabel { key, label, name } => labels::set(rows, key, label, name)?,
        Admin::DeclareAlias(alias) => labels::declare_alias(rows, alias)?,
        Admin::RenameAlias(id, alias) => labels::rename_alias(rows, *id, alias)?,
        Admin::CreateAlias(owner, alias) => create_alias(rows, owner, alias)?,
        Admin::DeleteAlias { owner, alias } => return delete_alias(rows, *owner, alias),
        Admin::SetRights(key, rights) => tenant::set_rights(rows, find_entity(rows, key)?.0, rights)?,
        Admin::RotateKey { key, hash, grace_until_unix_ms, ended_aliases } => {
            rotate_key(rows, key, *hash, *grace_until_unix_ms, *ended_aliases)?;
        }
        Admin::RotateAlias { owner, alias, hash } => rotate_alias(rows, *owner, *alias, *hash)?,
        Admin::CreateOperator(hash, operator) => operators::create(rows, hash, operator)?,
        Admin::DeleteOperator(name) => operators::delete(rows, name)?,
        Admin::SetExpiry(key, expires_at_unix_ms) => {
            let (id, entity) = find_entity(rows, key)?;
            rows.store(&row::ENTITY.key(id), &EntityRow { expires_at_unix_ms: *expires_at_unix_ms, ..entity })?;
            rows.discard(&row::SUSPENSION.key(id))?;
        }
        Admin::Suspend(key, at_unix_ms) => tenant::suspend(rows, find_entity(rows, key)?, *at_unix_ms)?,
        Admin::NoteGrant(id, grant) => rows.store(&row::GRANT.key(find_entity(rows, &KeyRef::Id(*id))?.0), &**grant)?,
        Admin::DrawSalt(salt) => secrets::draw_salt(rows, *salt)?,
        Admin::SaltPassword { from, to } => secrets::salt_password(rows, from, *to)?,
    }
    Ok(Done::Accepted)
}

fn create_key<T: Transaction>(rows: &mut Rows<T>, new: &Tenant, scope: ScopeId, now_ms: u64) -> Result<(), Abort> {
    if let Some(label) = &new.label {
        if let Some(Labelled(first)) = rows.load(&layout::labelled_key(label))? {
            return if rows.contains(&row::ENTITY.key(first))? { Ok(()) } else { Err(Rejection::NotServed.into()) };
        }
        labels::check_unspent(rows, &new.hash)?;
    }
    let savepoint = rows.savepoint();
    open_scope(rows, scope)?;
    let mut new = Tenant { created_at_unix_ms: now_ms, ..new.clone() };
    new.standing.grant = (new.label.is_some() && rows.has(Feature::Credentials)).then(|| Grant {
        expires_at_unix_ms: new.expires_at_unix_ms,
        rights: new.rights.clone(),
        has_scripts: new.limits[Limit::Scripts] == 0,
    });
    let stored = tenant::store(rows, &new, scope);
    stored.map(drop).inspect_err(|_| rows.rollback(savepoint))
}

fn create_alias<T: Transaction>(rows: &mut Rows<T>, owner: &KeyRef, alias: &Alias) -> Result<(), Abort> {
    let (id, mut entity) = find_entity(rows, owner)?;
    match (&alias.name, owner) {
        (Some(name), _) if layout::alias_named(rows.read(), &entity.aliases, name)?.is_some() => {
            Err(Rejection::NameInUse.into())
        }
        (_, KeyRef::Hash(hash)) if *hash != entity.hash => Err(Rejection::KeyGone.into()),
        _ => tenant::add_alias(rows, (id, &mut entity), alias.clone()),
    }
}

/// Creates the account of a new entity key. No release draws the id of a twin, so refusing one needs no feature level.
pub(super) fn open_scope<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId) -> Result<(), Abort> {
    if scope == ScopeId::ROOT
        || scope != scope.owner()
        || rows.contains(&row::ACCOUNT.key(scope))?
        || rows.contains(&row::DELETION.key(scope))?
    {
        return Err(Rejection::IdInUse.into());
    }
    Opened::new(scope, Account::default()).store(rows)?;
    rows.count_entity_made();
    Ok(history::note_created(rows, scope)?)
}

/// Revokes an API key and its aliases immediately. `cleanup.rs` removes the tenant's data in later steps.
pub(super) fn delete_key<T: Transaction>(rows: &mut Rows<T>, key: &KeyRef) -> Result<Done, Abort> {
    let (id, entity) = find_any_entity(rows, key)?;
    match residence(rows.read(), entity.scope)? {
        // The target of the move may be about to serve the API key, which the deletion would not prevent.
        Some(Residence::Frozen(_)) => return Err(Rejection::NotServed.into()),
        Some(Residence::Moved(..) | Residence::Arriving(_)) => {}
        Some(Residence::Leaving(_)) | None => {
            labels::forget(rows, id)?;
            revoke_former_secret(rows, id)?;
            secrets::revoke(rows, id, &entity.hash, Revoked::WithTenant)?;
            entity.aliases.iter().try_for_each(|alias| revoke_alias(rows, *alias, Revoked::WithTenant))?;
        }
    }
    tenant::forget(rows, id)?;
    history::note_deleted(rows, id, &entity)?;
    restore::abandon(rows, entity.scope)?;
    rows.discard(&row::RESIDENCE.key(entity.scope))?;
    rows.discard(&row::FENCE.key(entity.scope))?;
    rows.discard(&row::RELAY.key(id))?;
    rows.discard(&row::ADMITTED_RELAY.key(id))?;
    rows.count_entity_ended(entity.scope)?;
    tenant::set_closed(rows, entity.scope, true)?;
    rows.store(&row::DELETION.key(entity.scope), &Deletion::default())?;
    Ok(Done::KeyDeleted { scope: entity.scope })
}

fn rotate_key<T: Transaction>(
    rows: &mut Rows<T>,
    key: &KeyRef,
    hash: ApiKeyHash,
    grace_until_unix_ms: Option<u64>,
    ended_aliases: EndedAliases,
) -> Result<(), Abort> {
    let (id, entity) = find_entity(rows, key)?;
    secrets::add(rows, &hash, Credential { id, alias_of: None })?;
    if rows.contains(&row::LABEL.key(id))? {
        secrets::spend(rows, id, &hash)?;
    }
    revoke_former_secret(rows, id)?;
    match grace_until_unix_ms {
        Some(until_unix_ms) => {
            rows.store(&row::FORMER_SECRET.key(id), &FormerSecret { hash: entity.hash, until_unix_ms })?
        }
        None => secrets::revoke(rows, id, &entity.hash, Revoked::Alone)?,
    }
    let mut aliases = Vec::new();
    for &alias in &entity.aliases {
        let stays = match ended_aliases {
            EndedAliases::None => true,
            EndedAliases::Undeclared => rows.contains(&row::DECLARED_ALIAS.key(alias))?,
            EndedAliases::All => false,
        };
        if stays { aliases.push(alias) } else { revoke_alias(rows, alias, Revoked::Alone)? }
    }
    Ok(rows.store(&row::ENTITY.key(id), &EntityRow { hash, aliases, ..entity })?)
}

fn rotate_alias<T: Transaction>(
    rows: &mut Rows<T>,
    owner: ApiKeyId,
    id: ApiKeyId,
    hash: ApiKeyHash,
) -> Result<(), Abort> {
    find_entity(rows, &KeyRef::Id(owner))?;
    let alias =
        rows.load::<AliasRow>(&row::ALIAS.key(id))?.filter(|it| it.owner == owner).ok_or(Rejection::NoSuchKey)?;
    labels::check_unspent(rows, &hash)?;
    secrets::add(rows, &hash, Credential { id, alias_of: Some(owner) })?;
    secrets::spend(rows, owner, &hash)?;
    secrets::revoke(rows, owner, &alias.hash, Revoked::Alone)?;
    Ok(rows.store(&row::ALIAS.key(id), &AliasRow { hash, owner })?)
}

/// Refuses a layout if another change has come between its proposer's steps.
fn check_layout<T: Transaction>(rows: &Rows<T>, id: ApiKeyId, new: Layout, epoch: u64) -> Result<(), Abort> {
    let databases = databases_of(rows, id)?;
    let are_closed = databases.layout().changed_by(new).iter().all(|number| databases.closed.contains(number));
    if are_closed && epoch == databases.epoch { Ok(()) } else { Err(Rejection::NotReady.into()) }
}

fn fence_databases<T: Transaction>(rows: &mut Rows<T>, key: &KeyRef, closed: Numbers) -> Result<(), Abort> {
    let (id, entity) = find_entity(rows, key)?;
    restore::refuse_while_switching(rows, entity.scope)?;
    let before = databases_of(rows, id)?;
    let epoch = before.epoch + 1;
    rows.store(&row::DATABASES.key(id), &Databases { closed, epoch, ..before })?;
    Ok(rows.store(&row::FENCE.key(entity.scope), &FenceRow { control_index: epoch })?)
}

fn delete_alias<T: Transaction>(rows: &mut Rows<T>, owner: ApiKeyId, alias: &KeyRef) -> Result<Done, Abort> {
    let (_, mut entity) = find_entity(rows, &KeyRef::Id(owner))?;
    let id = match alias {
        KeyRef::Id(id) => *id,
        KeyRef::Hash(hash) => credential(rows, hash)?.id,
    };
    let alias: AliasRow = rows.load(&row::ALIAS.key(id))?.ok_or(Rejection::NoSuchKey)?;
    if alias.owner != owner {
        return Err(Rejection::NotItsAlias.into());
    }
    if rows.contains(&row::DECLARED_ALIAS.key(id))? {
        revoke_alias(rows, id, Revoked::Alone)?;
    } else {
        forget_alias(rows, id)?;
    }
    entity.aliases.retain(|listed| *listed != id);
    rows.store(&row::ENTITY.key(owner), &entity)?;
    Ok(Done::KeyDeleted { scope: entity.scope })
}
