//! The forms of [`Admin`].

use serde::{Deserialize, Serialize};

use super::{Allowances, Basics};
use crate::{
    api_keys::Operator,
    command::{Admin, KeyRef},
    databases::Numbers,
    feature::{BASE_LEVEL, Feature},
    ids::{ApiKeyHash, ApiKeyId, ScopeId},
    labels::DeclaredAlias,
    limits::{Limit, Limits, Quotas},
    revocation::{EndedAliases, Grant},
    rights::Rights,
    salts::Salt,
    tenant::{Alias, Tenant},
};

const QUOTAS: [Limit; 3] = [Limit::BytesOnDisk, Limit::BytesInMemory, Limit::RatePerSecond];

/// A change of the [`QUOTAS`].
type Patch = [Option<u64>; 3];
/// The id, scope, hash and name of a new tenant.
type New = (ApiKeyId, ScopeId, ApiKeyHash, String);

#[derive(Clone, Serialize, Deserialize)]
enum Form {
    CreateKey(New, Quotas, Option<u64>),
    DeleteKey(KeyRef),
    SetQuotas(KeyRef, Patch),
    CreateAlias(ApiKeyId, ApiKeyId, ApiKeyHash),
    DeleteAlias { owner: ApiKeyId, alias: KeyRef },
    SetCachePolicy(KeyRef, Patch, bool),
    GrantAlias(ApiKeyHash, ApiKeyId, ApiKeyHash, Rights),
    SetRights(KeyRef, Rights),
    RotateKey { key: KeyRef, hash: ApiKeyHash, grace_until_unix_ms: Option<u64>, deletes_aliases: bool },
    CreateOperator(ApiKeyHash, Operator),
    DeleteOperator(String),
    SetExpiry(KeyRef, Option<u64>),
    GrantNamedAlias(ApiKeyHash, ApiKeyId, ApiKeyHash, Rights, String),
    SetConnections(KeyRef, Patch, Option<bool>, u64),
    SetAllowances(KeyRef, Patch, Option<bool>, Option<u64>, Allowances),
    FenceDatabases(KeyRef, Numbers),
    DeclareKey(String, New, Option<u64>, Rights, Basics, Option<u64>, Allowances),
    SetLabel { key: KeyRef, label: String, name: String },
    DeclareAlias(Box<DeclaredAlias>),
    RenameAlias(ApiKeyId, Box<DeclaredAlias>),
    Tenant(Box<Tenant>, ScopeId),
    Limits(KeyRef, Box<Limits>, u64),
    Alias(KeyRef, Box<Alias>),
    FitQuotas(ApiKeyId, Box<Limits>),
    RotateLeakedKey { key: KeyRef, hash: ApiKeyHash, grace_until_unix_ms: Option<u64> },
    Suspend(KeyRef, u64),
    NoteGrant(ApiKeyId, Box<Grant>),
    RotateAlias { owner: ApiKeyId, alias: ApiKeyId, hash: ApiKeyHash },
    DrawSalt(Salt),
    SaltPassword { from: ApiKeyHash, to: ApiKeyHash },
}

encoded_as!(Admin, Form);

impl Admin {
    /// The feature level that the cluster needs for this change.
    pub fn feature_level(&self) -> u32 {
        match self {
            Self::RotateKey { ended_aliases: EndedAliases::Undeclared, .. }
            | Self::RotateAlias { .. }
            | Self::Suspend(..)
            | Self::NoteGrant(..)
            | Self::DrawSalt(_)
            | Self::SaltPassword { .. } => Feature::Credentials.level(),
            Self::CreateKey(..) | Self::DeleteKey(_) | Self::RotateKey { .. } | Self::SetExpiry(..) => BASE_LEVEL,
            Self::SetLimits(..) | Self::FitQuotas(..) | Self::FenceDatabases(..) | Self::SetRights(..) => BASE_LEVEL,
            Self::CreateAlias(..) | Self::DeleteAlias { .. } | Self::DeclareAlias(_) | Self::RenameAlias(..) => {
                BASE_LEVEL
            }
            Self::CreateOperator(..) | Self::DeleteOperator(_) | Self::SetLabel { .. } => BASE_LEVEL,
        }
    }
}

impl From<&Admin> for Form {
    fn from(admin: &Admin) -> Self {
        match admin.clone() {
            Admin::CreateKey(tenant, scope) => Self::Tenant(tenant, scope),
            Admin::SetLimits(key, it, epoch) => Self::Limits(key, it, epoch),
            Admin::CreateAlias(owner, alias) => Self::Alias(owner, alias),
            Admin::DeleteKey(key) => Self::DeleteKey(key),
            Admin::DeleteAlias { owner, alias } => Self::DeleteAlias { owner, alias },
            Admin::SetRights(key, rights) => Self::SetRights(key, rights),
            Admin::RotateKey { key, hash, grace_until_unix_ms, ended_aliases: EndedAliases::Undeclared } => {
                Self::RotateLeakedKey { key, hash, grace_until_unix_ms }
            }
            Admin::RotateKey { key, hash, grace_until_unix_ms, ended_aliases } => {
                Self::RotateKey { key, hash, grace_until_unix_ms, deletes_aliases: ended_aliases == EndedAliases::All }
            }
            Admin::CreateOperator(hash, operator) => Self::CreateOperator(hash, operator),
            Admin::DeleteOperator(name) => Self::DeleteOperator(name),
            Admin::SetExpiry(key, at) => Self::SetExpiry(key, at),
            Admin::FenceDatabases(key, numbers) => Self::FenceDatabases(key, numbers),
            Admin::SetLabel { key, label, name } => Self::SetLabel { key, label, name },
            Admin::DeclareAlias(alias) => Self::DeclareAlias(alias),
            Admin::RenameAlias(id, alias) => Self::RenameAlias(id, alias),
            Admin::FitQuotas(id, quotas) => Self::FitQuotas(id, quotas),
            Admin::Suspend(key, at) => Self::Suspend(key, at),
            Admin::NoteGrant(id, grant) => Self::NoteGrant(id, grant),
            Admin::RotateAlias { owner, alias, hash } => Self::RotateAlias { owner, alias, hash },
            Admin::DrawSalt(salt) => Self::DrawSalt(salt),
            Admin::SaltPassword { from, to } => Self::SaltPassword { from, to },
        }
    }
}

impl From<Form> for Admin {
    fn from(form: Form) -> Self {
        let create = |(id, scope, hash, name): New, limits, expires_at_unix_ms, label, rights| {
            let tenant = Tenant { expires_at_unix_ms, label, rights, limits, ..Tenant::new(id, hash, name, limits) };
            Self::CreateKey(tenant.into(), scope)
        };
        let set = |key, patch: Patch, evicts: Option<bool>, connections: Option<u64>, more: Allowances| {
            let limits = QUOTAS.into_iter().zip(patch).fold(Limits::default(), |all, (limit, it)| all.with(limit, it));
            let limits = limits.with(Limit::CacheWhenFull, evicts.map(u64::from)).with(Limit::Connections, connections);
            Self::SetLimits(key, more.onto(limits).into(), more.epoch)
        };
        let grant = |owner, id, hash, rights, name| {
            Self::CreateAlias(owner, Alias { id, hash, name, rights, is_declared: false }.into())
        };
        match form {
            Form::Tenant(tenant, scope) => Self::CreateKey(tenant, scope),
            Form::CreateKey(new, quotas, expiry) => create(new, quotas.into(), expiry, None, Rights::All),
            Form::DeclareKey(label, new, expiry, rights, basics, max, more) => {
                let limits = more.onto(Limits::default().changed_by(basics.limits()));
                create(new, limits.with(Limit::Connections, max), expiry, Some(label), rights)
            }
            Form::Limits(key, limits, epoch) => Self::SetLimits(key, limits, epoch),
            Form::SetQuotas(key, patch) => set(key, patch, None, None, Allowances::default()),
            Form::SetCachePolicy(key, patch, evicts) => set(key, patch, Some(evicts), None, Allowances::default()),
            Form::SetConnections(key, patch, evicts, max) => set(key, patch, evicts, Some(max), Allowances::default()),
            Form::SetAllowances(key, patch, evicts, max, more) => set(key, patch, evicts, max, more),
            Form::Alias(owner, alias) => Self::CreateAlias(owner, alias),
            Form::CreateAlias(owner, id, hash) => grant(KeyRef::Id(owner), id, hash, Rights::All, None),
            Form::GrantAlias(by, id, hash, rights) => grant(KeyRef::Hash(by), id, hash, rights, None),
            Form::GrantNamedAlias(by, id, hash, rights, name) => grant(KeyRef::Hash(by), id, hash, rights, Some(name)),
            Form::DeleteKey(key) => Self::DeleteKey(key),
            Form::DeleteAlias { owner, alias } => Self::DeleteAlias { owner, alias },
            Form::SetRights(key, rights) => Self::SetRights(key, rights),
            Form::RotateKey { key, hash, grace_until_unix_ms, deletes_aliases } => {
                let ended_aliases = if deletes_aliases { EndedAliases::All } else { EndedAliases::None };
                Self::RotateKey { key, hash, grace_until_unix_ms, ended_aliases }
            }
            Form::RotateLeakedKey { key, hash, grace_until_unix_ms } => {
                Self::RotateKey { key, hash, grace_until_unix_ms, ended_aliases: EndedAliases::Undeclared }
            }
            Form::CreateOperator(hash, operator) => Self::CreateOperator(hash, operator),
            Form::DeleteOperator(name) => Self::DeleteOperator(name),
            Form::SetExpiry(key, at) => Self::SetExpiry(key, at),
            Form::FenceDatabases(key, numbers) => Self::FenceDatabases(key, numbers),
            Form::SetLabel { key, label, name } => Self::SetLabel { key, label, name },
            Form::DeclareAlias(alias) => Self::DeclareAlias(alias),
            Form::RenameAlias(id, alias) => Self::RenameAlias(id, alias),
            Form::FitQuotas(id, quotas) => Self::FitQuotas(id, quotas),
            Form::Suspend(key, at) => Self::Suspend(key, at),
            Form::NoteGrant(id, grant) => Self::NoteGrant(id, grant),
            Form::RotateAlias { owner, alias, hash } => Self::RotateAlias { owner, alias, hash },
            Form::DrawSalt(salt) => Self::DrawSalt(salt),
            Form::SaltPassword { from, to } => Self::SaltPassword { from, to },
        }
    }
}
