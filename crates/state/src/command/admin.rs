//! Changes of API keys, aliases, limits and operators. `legacy/admin.rs` has their bytes.

use serde::{Deserialize, Serialize};

use super::Once;
use crate::{
    api_keys::{Operator, Seed},
    databases::Numbers,
    ids::{ApiKeyHash, ApiKeyId, ScopeId},
    labels::DeclaredAlias,
    limits::Limits,
    revocation::{EndedAliases, Grant},
    rights::Rights,
    salts::Salt,
    tenant::{Alias, Tenant},
};

/// Identifies an API key in an admin command. Commands that expect an entity key do not match aliases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyRef {
    /// By the hash of its secret.
    Hash(ApiKeyHash),
    /// By its public id.
    Id(ApiKeyId),
}

/// A change of API keys, aliases or limits. The proposer generates all random values (ids, hashes of secrets), so
/// applying it is deterministic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admin {
    /// Creates a tenant, whose id and scope were never used. Changes nothing if a tenant has its label.
    CreateKey(Box<Tenant>, ScopeId),
    /// Deletes an API key and all its aliases, and marks its scope for removal.
    DeleteKey(KeyRef),
    /// Changes the limits that are given. Databases need the [epoch](crate::databases::Databases::epoch) in which the numbers that
    /// they change were found empty, and open all numbers.
    SetLimits(KeyRef, Box<Limits>, u64),
    /// Creates an alias of an entity key. A hash must be that of the key's current secret, so that a leaked secret cannot create an
    /// alias after a rotation.
    CreateAlias(KeyRef, Box<Alias>),
    /// Deletes an alias, if it belongs to `owner`.
    DeleteAlias {
        /// The entity key that requests the deletion.
        owner: ApiKeyId,
        /// The alias.
        alias: KeyRef,
    },
    /// Sets the rights of an entity key. They also restrict its aliases.
    SetRights(KeyRef, Rights),
    /// Gives an entity key a new secret. Revokes any secret that is still in the grace period of an earlier rotation.
    RotateKey {
        /// The entity key.
        key: KeyRef,
        /// The hash of the new secret.
        hash: ApiKeyHash,
        /// The end of the current secret's grace period, in milliseconds since the Unix epoch. `None` revokes it
        /// immediately.
        grace_until_unix_ms: Option<u64>,
        /// The aliases that are deleted too.
        ended_aliases: EndedAliases,
    },
    /// Creates an operator, given the hash of its secret.
    CreateOperator(ApiKeyHash, Operator),
    /// Deletes the operator with this name.
    DeleteOperator(String),
    /// Sets when an entity key expires, in wall-clock milliseconds since the Unix epoch. `None` means never. Ends a suspension.
    SetExpiry(KeyRef, Option<u64>),
    /// Closes these [databases](crate::databases) for a change, and opens all others.
    FenceDatabases(KeyRef, Numbers),
    /// Gives an entity key a label and a name, in place of those that it had.
    SetLabel {
        /// The entity key.
        key: KeyRef,
        /// A label that no other entity key has.
        label: String,
        /// Its name.
        name: String,
    },
    /// Creates a named alias without its owner's secret, or changes the rights of the alias that has the name.
    DeclareAlias(Box<DeclaredAlias>),
    /// Gives the alias with this id the declared name and rights. It keeps its secret.
    RenameAlias(ApiKeyId, Box<DeclaredAlias>),
    /// Changes those of the given quotas that [follow the nodes](crate::limits::Limit::AutoQuotas). So it never undoes an admin's change.
    FitQuotas(ApiKeyId, Box<Limits>),
    /// Gives an entity key this expiry, which has passed, and remembers its own.
    Suspend(KeyRef, u64),
    /// Remembers what the tenant's entry in a file grants.
    NoteGrant(ApiKeyId, Box<Grant>),
    /// Gives an alias a new secret, and revokes its present one.
    RotateAlias {
        /// The entity key.
        owner: ApiKeyId,
        /// The alias.
        alias: ApiKeyId,
        /// The hash of the new secret.
        hash: ApiKeyHash,
    },
    /// Gives the cluster its salt, unless it has one.
    DrawSalt(Salt),
    /// Replaces the hash of a password that has no salt. It leaves no trace of that hash, and revokes nothing.
    SaltPassword {
        /// Its hash without a salt.
        from: ApiKeyHash,
        /// Its hash under the cluster's salt.
        to: ApiKeyHash,
    },
}

/// A change that issues a secret, with the idempotency key of its request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminOnce {
    /// The request's idempotency key and fingerprint.
    pub once: Once,
    /// The seed that `admin` was built from. A repeated request is answered with the seed of the first.
    pub seed: Seed,
    /// The change.
    pub admin: Admin,
}

impl Admin {
    /// As [`Command::weight_bytes`](super::Command::weight_bytes).
    pub(super) fn weight_bytes(&self) -> usize {
        postcard::experimental::serialized_size(self).expect("a change holds nothing that postcard refuses")
    }
}
