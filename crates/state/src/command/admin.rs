//! Changes of API keys, aliases, limits and operators. The order of variants and fields is the format of the log.

use serde::{Deserialize, Serialize};

use super::Once;
use crate::{
    api_keys::{Limits, LimitsPatch, Operator, WhenFull},
    applied::{FEATURE_LEVEL_ACCESS, FEATURE_LEVEL_BULK, FEATURE_LEVEL_FIRST, FEATURE_LEVEL_ONCE},
    ids::{ApiKeyHash, ApiKeyId, ScopeId},
    rights::Rights,
};

/// Which API key an admin command means. Where an entity key is meant, an alias is not found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyRef {
    /// The one whose secret hashes to this.
    Hash(ApiKeyHash),
    /// The one with this public id.
    Id(ApiKeyId),
}

/// A change of keys, aliases or limits. All randomness in it (ids, secrets' hashes) is the proposer's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Admin {
    /// Makes an API key with a scope of its own.
    CreateKey {
        /// Its public id, never used before.
        id: ApiKeyId,
        /// Its scope, never used before.
        scope: ScopeId,
        /// What its secret hashes to.
        hash: ApiKeyHash,
        /// Its name; need not be unique.
        name: String,
        /// Its limits.
        limits: Limits,
        /// When it stops being valid, in milliseconds since the Unix epoch.
        expires_at_unix_ms: Option<u64>,
    },
    /// Ends an API key with all its aliases at once, and marks its scope for removal.
    DeleteKey(KeyRef),
    /// Changes the limits that the patch names.
    SetLimits(KeyRef, LimitsPatch),
    /// Makes an alias of an entity key.
    CreateAlias {
        /// The entity key.
        owner: ApiKeyId,
        /// The alias's public id, never used before.
        id: ApiKeyId,
        /// What its secret hashes to.
        hash: ApiKeyHash,
    },
    /// Ends an alias, when it is one of the owner's.
    DeleteAlias {
        /// The entity key that asks.
        owner: ApiKeyId,
        /// The alias.
        alias: KeyRef,
    },
    /// As [`Admin::SetLimits`], and says what becomes of writes to the Cache that find the key's quota used up.
    SetCachePolicy(KeyRef, LimitsPatch, WhenFull),
    /// Makes an alias that may have fewer rights than its owner.
    GrantAlias {
        /// The secret that asks, which must be the owner's present one. So a leaked secret makes no alias after a rotation.
        asked_by: ApiKeyHash,
        /// The alias's public id, never used before.
        id: ApiKeyId,
        /// What its secret hashes to.
        hash: ApiKeyHash,
        /// What it may do, as far as its owner may.
        rights: Rights,
    },
    /// Says what an entity key may do. Its aliases may do no more.
    SetRights(KeyRef, Rights),
    /// Gives an entity key a new secret. A secret that an earlier rotation left valid ends.
    RotateKey {
        /// The entity key.
        key: KeyRef,
        /// What the new secret hashes to.
        hash: ApiKeyHash,
        /// Until when the present secret stays valid, in milliseconds since the Unix epoch; none ends it at once.
        grace_until_unix_ms: Option<u64>,
        /// Whether all aliases end too.
        deletes_aliases: bool,
    },
    /// Makes an operator whose secret hashes to this.
    CreateOperator(ApiKeyHash, Operator),
    /// Ends the operator of this name.
    DeleteOperator(String),
    /// Sets when an entity key expires, in wall-clock milliseconds since the Unix epoch. `None` means never.
    SetExpiry(KeyRef, Option<u64>),
    /// As [`Admin::GrantAlias`], and gives the alias a name.
    GrantNamedAlias {
        /// See [`Admin::GrantAlias`].
        asked_by: ApiKeyHash,
        /// The alias's public id, never used before.
        id: ApiKeyId,
        /// What its secret hashes to.
        hash: ApiKeyHash,
        /// What it may do, as far as its owner may.
        rights: Rights,
        /// Its name. The command is refused if another alias of the owner has it.
        name: String,
    },
}

/// A change that issues a secret, with the idempotency key of its request. Needs [`FEATURE_LEVEL_BULK`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminOnce {
    /// The request's idempotency key and fingerprint.
    pub once: Once,
    /// The seed that `admin` was built from. A repeated request is answered with the seed of the first.
    pub seed: Seed,
    /// The change.
    pub admin: Admin,
}

/// The random bytes and the time that a proposer built a change from.
///
/// A seed is not a secret: deriving the issued secret also takes the caller's own secret, which is stored nowhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    /// The random bytes.
    pub nonce: [u8; 32],
    /// The proposer's wall clock, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
}

impl Admin {
    /// The feature level that the cluster must have for it.
    pub fn feature_level(&self) -> u32 {
        match self {
            Self::CreateKey { .. }
            | Self::DeleteKey(_)
            | Self::SetLimits(..)
            | Self::CreateAlias { .. }
            | Self::DeleteAlias { .. } => FEATURE_LEVEL_FIRST,
            Self::SetCachePolicy(..) => FEATURE_LEVEL_ONCE,
            Self::GrantAlias { .. }
            | Self::SetRights(..)
            | Self::RotateKey { .. }
            | Self::CreateOperator(..)
            | Self::DeleteOperator(_) => FEATURE_LEVEL_ACCESS,
            Self::SetExpiry(..) | Self::GrantNamedAlias { .. } => FEATURE_LEVEL_BULK,
        }
    }

    /// The bytes of its names and prefixes.
    pub(super) fn weight_bytes(&self) -> usize {
        match self {
            Self::CreateKey { name, .. }
            | Self::CreateOperator(_, Operator { name, .. })
            | Self::DeleteOperator(name) => name.len(),
            Self::GrantAlias { rights, .. } | Self::SetRights(_, rights) => rights.weight_bytes(),
            Self::GrantNamedAlias { rights, name, .. } => rights.weight_bytes() + name.len(),
            Self::DeleteKey(_)
            | Self::SetLimits(..)
            | Self::CreateAlias { .. }
            | Self::DeleteAlias { .. }
            | Self::SetCachePolicy(..)
            | Self::RotateKey { .. }
            | Self::SetExpiry(..) => 0,
        }
    }
}
