//! Takes a cluster back to an earlier moment without taking back its [revocations](crate::revocation).
//!
//! Each tenant and operator of the earlier state keeps only the access that it has in both states. The one thing that it gains is the
//! secret that has replaced its own.

use storage::{Engine, Transaction, View};

use super::{StateMachine, tenant};
use crate::{
    api_keys::Operator,
    command::KeyRef,
    ids::{ApiKeyHash, ApiKeyId},
    layout::{self, AliasRow, Credential, EntityRow, FormerSecret, row},
    limits::{Limit, Limits},
    moves::Residence,
    outcome::Fault,
    query::{Reader, moves::residence},
    revocation::{Grant, Revoked, SUSPENDED_AT_UNIX_MS},
    rows::Rows,
    salts::Salts,
};

/// What the later state has changed, by name.
#[derive(Debug, Default)]
pub struct KeptRevocations {
    /// The tenants that have their later secrets, or less access.
    pub narrowed: Vec<String>,
    /// The tenants that were deleted or have moved away since. They are suspended.
    pub returned: Vec<String>,
    /// The operators that were deleted since.
    pub operators: Vec<String>,
}

impl<E: Engine> StateMachine<E> {
    /// Applies the revocations of a `later` state of the same cluster, outside the log.
    pub fn keep_revocations(&mut self, later: &Reader<impl View>) -> Result<KeptRevocations, Fault> {
        let (mut transaction, mut kept) = (self.begin(), KeptRevocations::default());
        let rows = &mut transaction.rows;
        for (key, operator) in layout::all::<Operator>(rows.read(), row::OPERATOR.all())? {
            if !layout::contains(later.view(), &key)? {
                rows.discard(&key)?;
                kept.operators.push(operator.name);
            }
        }
        for (key, entity) in layout::all::<EntityRow>(rows.read(), row::ENTITY.all())? {
            let (id, name, before) = (ApiKeyId(layout::row_id(&key)?), entity.name.clone(), rows.hash());
            if matches!(residence(rows.read(), entity.scope)?, Some(Residence::Moved(..))) {
                continue;
            }
            let is_served = match layout::load::<EntityRow>(later.view(), &key)? {
                Some(now) => {
                    narrow(rows, (id, entity), &now, later)?;
                    !matches!(later.residence(now.scope)?, Some(Residence::Moved(..)))
                }
                None => drop_revoked(rows, (id, entity), later).map(|()| false)?,
            };
            if !is_served {
                let entity = rows.load(&key)?.ok_or_else(|| layout::damaged("an API key's row", "it has vanished"))?;
                tenant::suspend(rows, (id, entity), SUSPENDED_AT_UNIX_MS)?;
                kept.returned.push(name);
            } else if rows.hash() != before {
                kept.narrowed.push(name);
            }
            // Otherwise a file that was widened since would look changed, and undo what was narrowed after that.
            rows.set(&row::GRANT.key(id), layout::load::<Grant>(later.view(), &row::GRANT.key(id))?)?;
        }
        copy_ended_secrets(rows, later)?;
        transaction.commit().map(|_| kept)
    }
}

/// Gives a tenant that is in both states its later secrets, and the lesser of its expiries, rights and aliases.
fn narrow<T: Transaction>(
    rows: &mut Rows<T>,
    (id, mut entity): (ApiKeyId, EntityRow),
    now: &EntityRow,
    later: &Reader<impl View>,
) -> Result<(), Fault> {
    let former = layout::load::<FormerSecret>(later.view(), &row::FORMER_SECRET.key(id))?;
    set_secrets(rows, (id, &mut entity), now.hash, former)?;
    for alias in std::mem::take(&mut entity.aliases) {
        let key = row::ALIAS.key(alias);
        let (Some(AliasRow { hash, .. }), Some(new)) =
            (rows.load(&key)?, layout::load::<AliasRow>(later.view(), &key)?)
        else {
            tenant::forget_alias(rows, alias)?;
            continue;
        };
        rows.discard(&row::CREDENTIAL.key(&hash))?;
        rows.store(&row::CREDENTIAL.key(&new.hash), &Credential { id: alias, alias_of: Some(id) })?;
        rows.store(&key, &new)?;
        entity.aliases.push(alias);
    }
    for &holder in [id].iter().chain(&entity.aliases) {
        let (then, now) = (rows.load(&row::RIGHTS.key(holder))?.unwrap_or_default(), later.rights(holder)?);
        if !now.covers(&then) {
            tenant::set_rights(rows, holder, &now.within(&then))?;
        }
    }
    let scripts = later.entity(&KeyRef::Id(id))?.and_then(|now| now.limits.get(Limit::Scripts));
    if scripts.is_some() {
        tenant::set_limits(rows, (id, entity.scope), Limits::default().with(Limit::Scripts, scripts))?;
    }
    match now.expires_at_unix_ms.filter(|at| entity.expires_at_unix_ms.is_none_or(|then| *at < then)) {
        Some(at) if later.suspension(id)?.is_some() => tenant::suspend(rows, (id, entity), at),
        at => rows
            .store(&row::ENTITY.key(id), &EntityRow { expires_at_unix_ms: at.or(entity.expires_at_unix_ms), ..entity }),
    }
}

/// Leaves a tenant that was deleted since only the secrets that still worked at its deletion. An earlier release has not noted those.
fn drop_revoked<T: Transaction>(
    rows: &mut Rows<T>,
    (id, mut entity): (ApiKeyId, EntityRow),
    later: &Reader<impl View>,
) -> Result<(), Fault> {
    let revoked = |hash| layout::load::<Revoked>(later.view(), &row::REVOKED.key(&hash));
    let why = revoked(entity.hash)?;
    // A password that was replaced or salted since has no such row, so a password returns only with a row that says it may.
    let has_ended = why == Some(Revoked::Alone) || (why.is_none() && entity.hash.is_of_password());
    let hash = if has_ended { ApiKeyHash::of_no_secret(id) } else { entity.hash };
    set_secrets(rows, (id, &mut entity), hash, None)?;
    for alias in std::mem::take(&mut entity.aliases) {
        let Some(AliasRow { hash, .. }) = rows.load(&row::ALIAS.key(alias))? else { continue };
        if why.is_none() || revoked(hash)? == Some(Revoked::WithTenant) {
            entity.aliases.push(alias);
        } else {
            tenant::forget_alias(rows, alias)?;
        }
    }
    rows.store(&row::ENTITY.key(id), &entity)
}

/// Replaces an entity key's secret, and the one in its grace period. The caller stores the entity.
fn set_secrets<T: Transaction>(
    rows: &mut Rows<T>,
    (id, entity): (ApiKeyId, &mut EntityRow),
    hash: ApiKeyHash,
    former: Option<FormerSecret>,
) -> Result<(), Fault> {
    let hashes = |hash, former: Option<FormerSecret>| [hash].into_iter().chain(former.map(|it| it.hash));
    for old in hashes(entity.hash, rows.load(&row::FORMER_SECRET.key(id))?) {
        // A password may have passed to a tenant that has got its later secret already.
        if rows.load::<Credential>(&row::CREDENTIAL.key(&old))?.is_some_and(|holder| holder.id == id) {
            rows.discard(&row::CREDENTIAL.key(&old))?;
        }
        if hashes(hash, former).all(|new| new != old) {
            // The later state has this row too, unless it is that of a password before its salt.
            rows.discard(&row::SPENT.key(&old))?;
        }
    }
    for new in hashes(hash, former) {
        rows.store(&row::CREDENTIAL.key(&new), &Credential { id, alias_of: None })?;
    }
    entity.hash = hash;
    rows.set(&row::FORMER_SECRET.key(id), former)
}

/// Copies the later state's rows on spent and revoked secrets, and its salts. A secret of a later tenant or alias stays unspent, so that
/// its file can declare it again. One that has returned with its tenant is not revoked.
fn copy_ended_secrets<T: Transaction>(rows: &mut Rows<T>, later: &Reader<impl View>) -> Result<(), Fault> {
    for kind in [row::SPENT, row::REVOKED] {
        for found in later.view().scan(kind.all()) {
            let (key, value) = found?;
            let credential = row::CREDENTIAL.key(&layout::row_hash(&key)?);
            let (works, works_later) = (rows.contains(&credential)?, layout::contains(later.view(), &credential)?);
            if works == works_later {
                let old = rows.get(&key)?;
                rows.replace(&key, old.as_deref(), &value);
            }
        }
    }
    rows.set(&row::SALTS.key(), layout::load::<Salts>(later.view(), &row::SALTS.key())?)
}
