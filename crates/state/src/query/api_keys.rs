//! Reading API keys, aliases and operators.

use std::collections::BTreeSet;

use storage::{KeyRange, View};

use super::Reader;
use crate::{
    api_keys::{Caller, Entity, Operator},
    command::KeyRef,
    databases::Databases,
    ids::{ApiKeyHash, ApiKeyId, ScopeId},
    layout::{self, AliasRow, Credential, EntityRow, FormerSecret, row},
    limits::{Limit, Limits},
    moves::Residence,
    outcome::Fault,
    revocation::Suspension,
    rights::Rights,
    salts::Salts,
    tenant::{Alias, Standing, Tenant},
};

impl<V: View> Reader<V> {
    /// Finds the entity key or alias whose secret hashes to `hash`, even if it has expired.
    pub fn caller(&self, hash: &ApiKeyHash) -> Result<Option<Caller>, Fault> {
        let Some(Credential { id, alias_of }) = self.load(&row::CREDENTIAL.key(hash))? else { return Ok(None) };
        let Some(entity) = self.entity_by_id(alias_of.unwrap_or(id))? else { return Ok(None) };
        let is_alias = alias_of.is_some();
        let rights = if is_alias { self.rights(id)?.within(&entity.rights) } else { entity.rights.clone() };
        let former: Option<FormerSecret> = self.load(&row::FORMER_SECRET.key(id))?;
        let grace_until_unix_ms = former.filter(|former| former.hash == *hash).map(|former| former.until_unix_ms);
        let absence = self.residence(entity.scope)?.and_then(Residence::absence);
        Ok(Some(Caller { id, is_alias, entity, rights, grace_until_unix_ms, absence }))
    }

    /// Finds an entity key. Returns `None` for an alias.
    pub fn entity(&self, key: &KeyRef) -> Result<Option<Entity>, Fault> {
        match key {
            KeyRef::Id(id) => self.entity_by_id(*id),
            KeyRef::Hash(hash) => Ok(self.caller(hash)?.filter(|caller| !caller.is_alias).map(|caller| caller.entity)),
        }
    }

    /// Finds the entity key that owns `alias`. Returns `None` if `alias` is itself an entity key.
    pub fn entity_by_alias(&self, alias: &KeyRef) -> Result<Option<Entity>, Fault> {
        match alias {
            KeyRef::Id(id) => match self.load::<AliasRow>(&row::ALIAS.key(*id))? {
                Some(AliasRow { owner, .. }) => self.entity_by_id(owner),
                None => Ok(None),
            },
            KeyRef::Hash(hash) => Ok(self.caller(hash)?.filter(|caller| caller.is_alias).map(|caller| caller.entity)),
        }
    }

    /// Returns up to `limit` entity keys in the order of their ids, after skipping `offset`. The cost grows with the
    /// offset.
    pub fn entities(&self, offset: u64, limit: u32) -> Result<Vec<Entity>, Fault> {
        let keys = self.view.keys(row::ENTITY.all(), offset);
        keys.take(limit as usize)
            .map(|key| {
                let key = key?;
                let row = self
                    .load(&key)?
                    .ok_or_else(|| layout::damaged("an API key's row", "a scan finds it, and a look-up does not"))?;
                self.entity_of(ApiKeyId(layout::row_id(&key)?), row)
            })
            .collect()
    }

    /// Returns the ids of up to `limit` entity keys with this name, in ascending order. Scans all entity keys.
    pub fn entities_named(&self, name: &str, limit: usize) -> Result<Vec<ApiKeyId>, Fault> {
        let mut found = Vec::new();
        for row in self.view.scan(row::ENTITY.all()) {
            let (key, row) = row?;
            if layout::decode::<EntityRow>(&row)?.name == name {
                found.push(ApiKeyId(layout::row_id(&key)?));
            }
            if found.len() >= limit {
                break;
            }
        }
        Ok(found)
    }

    /// The scope, id and name of every entity key. Reads one row for each.
    pub fn entity_names(&self) -> Result<Vec<(ScopeId, ApiKeyId, String)>, Fault> {
        let rows = self.view.scan(row::ENTITY.all());
        rows.map(|row| {
            let (key, row) = row?;
            let EntityRow { scope, name, .. } = layout::decode(&row)?;
            Ok((scope, ApiKeyId(layout::row_id(&key)?), name))
        })
        .collect()
    }

    /// The scopes whose keys in the Cache may be evicted. Reads two rows for each.
    pub fn evicting_scopes(&self) -> Result<Vec<ScopeId>, Fault> {
        let mut scopes = Vec::new();
        for row in self.view.scan(row::CACHE_POLICY.all()) {
            let entity: Option<EntityRow> = self.load(&row::ENTITY.key(ApiKeyId(layout::row_id(&row?.0)?)))?;
            scopes.extend(entity.map(|entity| entity.scope));
        }
        Ok(scopes)
    }

    /// Whether any tenant has a password.
    pub fn has_password(&self) -> Result<bool, Fault> {
        self.has_password_row(row::CREDENTIAL.prefix())
    }

    /// Whether any tenant has a password, or has had one.
    pub fn has_had_password(&self) -> Result<bool, Fault> {
        Ok(self.has_password()? || self.has_password_row(row::SPENT.prefix())?)
    }

    /// The tenants that have a password.
    pub fn with_passwords(&self) -> Result<Vec<ApiKeyId>, Fault> {
        let range = KeyRange::prefix(&[&row::CREDENTIAL.prefix()[..], &ApiKeyHash::OF_PASSWORD].concat());
        let ids = BTreeSet::from_iter(layout::all::<Credential>(&self.view, range)?.into_iter().map(|(_, it)| it.id));
        Ok(Vec::from_iter(ids))
    }

    fn has_password_row(&self, tag: [u8; 1]) -> Result<bool, Fault> {
        let range = KeyRange::prefix(&[&tag[..], &ApiKeyHash::OF_PASSWORD].concat());
        Ok(self.view.keys(range, 0).next().transpose()?.is_some())
    }

    /// The salts of passwords.
    pub fn salts(&self) -> Result<Salts, Fault> {
        Ok(self.load(&row::SALTS.key())?.unwrap_or_default())
    }

    /// The hash that a tenant's password got when it was salted.
    pub fn salted(&self, id: ApiKeyId) -> Result<Option<ApiKeyHash>, Fault> {
        Ok(self.load(&row::SALTED.key(id))?.map(|layout::Salted(hash)| hash))
    }

    /// The hash of an entity key's secret.
    pub fn secret_hash(&self, id: ApiKeyId) -> Result<Option<ApiKeyHash>, Fault> {
        Ok(self.load::<EntityRow>(&row::ENTITY.key(id))?.map(|entity| entity.hash))
    }

    /// The suspension of an entity key.
    pub fn suspension(&self, id: ApiKeyId) -> Result<Option<Suspension>, Fault> {
        self.load(&row::SUSPENSION.key(id))
    }

    /// The tenants with a quota that follows the nodes, unless they are moving. Reads a row of each tenant with a recent limit.
    pub fn with_auto_quotas(&self) -> Result<Vec<Entity>, Fault> {
        let mut entities = Vec::new();
        for (key, limits) in layout::all::<Limits>(&self.view, row::LATER_LIMITS.all())? {
            if limits.get(Limit::AutoQuotas).is_some()
                && let Some(entity) = self.entity_by_id(ApiKeyId(layout::row_id(&key)?))?
                && self.residence(entity.scope)?.is_none()
            {
                entities.push(entity);
            }
        }
        Ok(entities)
    }

    /// The rights that an entity key or an alias was given.
    pub fn rights(&self, id: ApiKeyId) -> Result<Rights, Fault> {
        Ok(self.load(&row::RIGHTS.key(id))?.unwrap_or_default())
    }

    /// The name of an alias, if it has one.
    pub fn alias_name(&self, id: ApiKeyId) -> Result<Option<String>, Fault> {
        Ok(self.load::<layout::AliasName>(&row::ALIAS_NAME.key(id))?.map(|name| name.0))
    }

    /// The alias of `entity` that has this name.
    pub fn alias_named(&self, entity: &Entity, name: &str) -> Result<Option<ApiKeyId>, Fault> {
        layout::alias_named(&self.view, &entity.aliases, name)
    }

    /// The operator whose secret hashes to `hash`, expired or not.
    pub fn operator(&self, hash: &ApiKeyHash) -> Result<Option<Operator>, Fault> {
        self.load(&row::OPERATOR.key(hash))
    }

    /// All operators, in the order of their names.
    pub fn operators(&self) -> Result<Vec<Operator>, Fault> {
        let mut operators: Vec<_> = layout::all::<Operator>(&self.view, row::OPERATOR.all())?
            .into_iter()
            .map(|(_, operator)| operator)
            .collect();
        operators.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(operators)
    }

    fn entity_by_id(&self, id: ApiKeyId) -> Result<Option<Entity>, Fault> {
        let row: Option<EntityRow> = self.load(&row::ENTITY.key(id))?;
        row.map(|row| self.entity_of(id, row)).transpose()
    }

    /// Combines an entity's row with its limits and rights, which are stored in other rows.
    fn entity_of(&self, id: ApiKeyId, row: EntityRow) -> Result<Entity, Fault> {
        let EntityRow { scope, hash: _, name, expires_at_unix_ms, created_at_unix_ms, aliases } = row;
        let quotas = self.account(scope)?.and_then(|account| account.limits).ok_or(Fault::Unbalanced { scope })?;
        let (databases, rights): (Databases, _) =
            (self.load(&row::DATABASES.key(id))?.unwrap_or_default(), self.rights(id)?);
        let limits = layout::limits::optional(&self.view, id)?.changed_by(quotas.into()).with_layout(databases.chosen);
        Ok(Entity { id, scope, name, limits, databases, expires_at_unix_ms, created_at_unix_ms, aliases, rights })
    }

    /// The record of an entity key of this view. Scans all spent secrets.
    pub fn tenant(&self, entity: &Entity) -> Result<Tenant, Fault> {
        let Entity { id, scope, name, limits, databases: _, expires_at_unix_ms, created_at_unix_ms, aliases, rights } =
            entity.clone();
        let alias = |id| {
            let AliasRow { hash, .. } = self.load(&row::ALIAS.key(id))?.ok_or(Fault::Unbalanced { scope })?;
            let is_declared = self.is_declared_alias(id)?;
            Ok(Alias { id, hash, name: self.alias_name(id)?, rights: self.rights(id)?, is_declared })
        };
        let (label, aliases) = (self.label(id)?, aliases.into_iter().map(alias).collect::<Result<Vec<_>, Fault>>()?);
        let EntityRow { hash, .. } = self.load(&row::ENTITY.key(id))?.ok_or(Fault::Unbalanced { scope })?;
        let former = self.load(&row::FORMER_SECRET.key(id))?.map(|it: FormerSecret| (it.hash, it.until_unix_ms));
        let spent = self.spent(id, label.is_some() || aliases.iter().any(|alias| alias.is_declared))?;
        let has_had_password = spent.iter().any(ApiKeyHash::is_of_password);
        let salts = Vec::from_iter(self.salts()?.iter().filter(|_| has_had_password));
        Ok(Tenant {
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
            spent,
            standing: Standing { suspension: self.suspension(id)?, grant: self.grant(id)?, salts },
        })
    }
}
