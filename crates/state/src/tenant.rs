//! The record of a tenant: all that it is besides its data.
//!
//! [`Reader::tenant`](crate::query::Reader::tenant) reads a record, and `apply/tenant.rs` stores one. Each way of copying a tenant
//! carries all of it, with these exceptions:
//!
//! | way | left out | why |
//! | --- | --- | --- |
//! | a backup | nothing | |
//! | a move | the label, if the target has given it away, or still has a label for this tenant | Labels are unique in a cluster. |
//! | a move, and a restore as a new tenant | the limit `auto_quotas` | The tenant would take what other tenants are using. It keeps its present quotas. |
//! | a move to a cluster at level 10 | see [`Tenant::for_target`] | That release cannot decode more. |
//! | a rebuild at an earlier moment | what was [revoked](crate::revocation) since | |
//! | a restore in place | all: the present record stays | A revoked secret must stay revoked. |
//! | a restore as a new tenant | all but the limits: see [`Tenant::for_copy`] | |
//! | the file of tenants | secrets after the first, and aliases without a name | The file holds no secret, and finds aliases by name. |
//!
//! The order of fields is the format of the log.

use serde::{Deserialize, Serialize};

use crate::{
    feature::Feature,
    ids::{ApiKeyHash, ApiKeyId},
    limits::{Limit, Limits},
    revocation::{Grant, Suspension},
    rights::Rights,
    salts::Salt,
};

/// An entity key with all that belongs to it, except its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    /// Its public id.
    pub id: ApiKeyId,
    /// The hash of its secret.
    pub hash: ApiKeyHash,
    /// Its name, which need not be unique.
    pub name: String,
    /// Its [label](crate::labels).
    pub label: Option<String>,
    /// When it stops being valid, in milliseconds since the Unix epoch.
    pub expires_at_unix_ms: Option<u64>,
    /// The group's time at its creation, which the state machine fills in.
    pub created_at_unix_ms: u64,
    /// Its limits and databases.
    pub limits: Limits,
    /// Its rights, which also restrict its aliases.
    pub rights: Rights,
    /// The secret before the last rotation, and the end of its grace period.
    pub former: Option<(ApiKeyHash, u64)>,
    /// Its aliases, oldest first.
    pub aliases: Vec<Alias>,
    /// Its [spent](crate::labels) secrets, and those of its aliases.
    pub spent: Vec<ApiKeyHash>,
    /// The part that feature level 11 has added. A move puts it after the record.
    #[serde(skip)]
    pub standing: Standing,
}

/// What keeps a tenant's [revocations](crate::revocation) in force.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// Its suspension.
    pub suspension: Option<Suspension>,
    /// The grant of its entry in a file.
    pub grant: Option<Grant>,
    /// The salts that its spent passwords may have.
    pub salts: Vec<Salt>,
}

/// A further secret of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alias {
    /// Its public id.
    pub id: ApiKeyId,
    /// The hash of its secret.
    pub hash: ApiKeyHash,
    /// A name that no other alias of the tenant has.
    pub name: Option<String>,
    /// Its rights.
    pub rights: Rights,
    /// Whether an admin has declared it, so that a file may prune it.
    pub is_declared: bool,
}

impl Tenant {
    /// A new tenant that has all rights, and never expires.
    pub fn new(id: ApiKeyId, hash: ApiKeyHash, name: String, limits: Limits) -> Self {
        let (label, expires_at_unix_ms, created_at_unix_ms, rights, former, aliases, spent, standing) =
            Default::default();
        let limits = Limits::default().changed_by(limits);
        Self {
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
            standing,
        }
    }

    /// The hashes of its secrets and of its aliases' secrets.
    pub fn secrets(&self) -> impl Iterator<Item = ApiKeyHash> + '_ {
        [self.hash].into_iter().chain(self.former.map(|(hash, _)| hash)).chain(self.aliases.iter().map(|it| it.hash))
    }

    /// Gives a password another hash.
    pub fn rehash(&mut self, from: ApiKeyHash, to: ApiKeyHash) {
        let hashes =
            [&mut self.hash].into_iter().chain(self.former.as_mut().map(|(hash, _)| hash)).chain(&mut self.spent);
        hashes.filter(|hash| **hash == from).for_each(|hash| *hash = to);
    }

    /// The part that a move to a cluster of this feature level carries.
    #[must_use]
    pub fn for_target(mut self, level: u32) -> Self {
        self.limits = self.limits.with(Limit::AutoQuotas, None);
        if !Feature::Credentials.is_in(level) {
            self.standing = Standing::default();
        }
        self
    }

    /// The change that a new tenant gets together with this one's past.
    pub fn for_copy(&self, past_bytes: u64) -> Limits {
        let Self {
            limits,
            // The original may still exist, and keeps these.
            id: _,
            hash: _,
            name: _,
            label: _,
            created_at_unix_ms: _,
            former: _,
            aliases: _,
            spent: _,
            standing: _,
            // The admin who gets the new secret must be able to read all of the copy.
            expires_at_unix_ms: _,
            rights: _,
        } = self;
        limits
            .with(Limit::AutoQuotas, None)
            .with(Limit::BytesOnDisk, limits[Limit::BytesOnDisk].max(past_bytes))
            .with(Limit::CacheWhenFull, limits[Limit::CacheWhenFull])
    }
}
