//! Stores and removes the rows of secrets. Every credential of a tenant is stored here, so none that was
//! [revoked](crate::revocation) returns.

use storage::Transaction;

use super::tenant::{credential, find_any_entity};
use crate::{
    command::KeyRef,
    feature::Feature,
    ids::{ApiKeyHash, ApiKeyId},
    layout::{self, Credential, Flag, FormerSecret, Salted, SpentBy, row},
    outcome::{Fault, Rejection},
    revocation::Revoked,
    rows::{Abort, Rows},
    salts::{Salt, Salts},
    tenant::Tenant,
};

/// Refuses a secret that is in use, or was revoked.
pub(super) fn add<T: Transaction>(rows: &mut Rows<T>, hash: &ApiKeyHash, of: Credential) -> Result<(), Abort> {
    let key = row::CREDENTIAL.key(hash);
    if rows.contains(&key)? || rows.contains(&row::REVOKED.key(hash))? {
        return Err(Rejection::IdInUse.into());
    }
    Ok(rows.store(&key, &of)?)
}

/// Ends a tenant's secret for good.
pub(super) fn revoke<T: Transaction>(
    rows: &mut Rows<T>,
    tenant: ApiKeyId,
    hash: &ApiKeyHash,
    why: Revoked,
) -> Result<(), Fault> {
    if rows.has(Feature::Credentials) {
        rows.store(&row::REVOKED.key(hash), &why)?;
        spend(rows, tenant, hash)?;
    }
    rows.discard(&row::CREDENTIAL.key(hash))
}

/// Notes a spent secret. If two tenants have brought it, it is no longer known whose it is.
pub(super) fn spend<T: Transaction>(rows: &mut Rows<T>, tenant: ApiKeyId, hash: &ApiKeyHash) -> Result<(), Fault> {
    let (key, own) = (row::SPENT.key(hash), SpentBy(tenant));
    let is_known = rows.rules().has_records && rows.get(&key)?.is_none_or(|row| *row == layout::encode(&own));
    if is_known { rows.store(&key, &own) } else { rows.store(&key, &Flag) }
}

/// Notes the spent secrets that a record brings. Those that work nowhere have been revoked.
pub(super) fn inherit<T: Transaction>(rows: &mut Rows<T>, tenant: &Tenant) -> Result<(), Fault> {
    for hash in &tenant.spent {
        spend(rows, tenant.id, hash)?;
        if tenant.secrets().all(|own| own != *hash) && !rows.contains(&row::CREDENTIAL.key(hash))? {
            revoke(rows, tenant.id, hash, Revoked::Alone)?;
        }
    }
    change_salts(rows, |salts| salts.with(tenant.standing.salts.iter().copied()))
}

pub(super) fn draw_salt<T: Transaction>(rows: &mut Rows<T>, salt: Salt) -> Result<(), Fault> {
    change_salts(rows, |salts| Salts { own: salts.own.or(Some(salt)), ..salts })
}

fn change_salts<T: Transaction>(rows: &mut Rows<T>, change: impl FnOnce(Salts) -> Salts) -> Result<(), Fault> {
    let salts = change(rows.load(&row::SALTS.key())?.unwrap_or_default());
    rows.set(&row::SALTS.key(), Some(salts).filter(|it| *it != Salts::default()))
}

pub(super) fn salt_password<T: Transaction>(
    rows: &mut Rows<T>,
    from: &ApiKeyHash,
    to: ApiKeyHash,
) -> Result<(), Abort> {
    let (id, mut entity) = find_any_entity(rows, &KeyRef::Hash(*from))?;
    add(rows, &to, credential(rows, from)?)?;
    rows.discard(&row::CREDENTIAL.key(from))?;
    rows.discard(&row::SPENT.key(from))?;
    spend(rows, id, &to)?;
    rows.store(&row::SALTED.key(id), &Salted(to))?;
    match rows.load::<FormerSecret>(&row::FORMER_SECRET.key(id))?.filter(|former| former.hash == *from) {
        Some(former) => rows.store(&row::FORMER_SECRET.key(id), &FormerSecret { hash: to, ..former })?,
        None => entity.hash = to,
    }
    Ok(rows.store(&row::ENTITY.key(id), &entity)?)
}
