//! The bodies for access control: rights, key rotation and operators.

use serde::{Deserialize, Serialize};

use crate::macros::{answer, request};

/// The default grace period of a rotated secret, in milliseconds: one hour.
pub const GRACE_MS_DEFAULT: u64 = 3_600_000;
/// The longest grace period, in milliseconds: a year.
pub const GRACE_MS_MAX: u64 = 365 * 86_400_000;

request! {
    /// Which keys of its scope an API key may use, in both stores. The empty prefix covers all keys. The default allows nothing.
    #[serde(default)]
    Rights {
        /// Prefixes of the keys that it may read.
        read: Vec<String>,
        /// Prefixes of the keys that it may read and write.
        write: Vec<String>,
    }
}

impl Rights {
    /// May read and write everything.
    #[must_use]
    pub fn all() -> Self {
        Self::default().write("")
    }

    /// May read everything, and write nothing.
    #[must_use]
    pub fn read_only() -> Self {
        Self::default().read("")
    }

    /// May also read the keys with this prefix.
    #[must_use]
    pub fn read(mut self, prefix: impl Into<String>) -> Self {
        self.read.push(prefix.into());
        self
    }

    /// May also read and write the keys with this prefix.
    #[must_use]
    pub fn write(mut self, prefix: impl Into<String>) -> Self {
        self.write.push(prefix.into());
        self
    }
}

/// What an operator may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Role {
    /// May view the cluster, its API keys and their usage.
    #[default]
    Observer,
    /// May also change the cluster and its API keys, and take backups.
    Admin,
}

request! {
    /// Creates an alias with the given [`Rights`].
    GrantAlias {
        /// A name that no other alias of the API key has, of 1 to 64 bytes.
        name?: String,
        /// Prefixes of the keys that it may read.
        #[serde(default)]
        read: Vec<String>,
        /// Prefixes of the keys that it may read and write.
        #[serde(default)]
        write: Vec<String>,
    }
}
request! {
    /// Changes an API key's rights.
    SetRights {
        /// The API key's secret.
        key?: String,
        /// The key's public id, or its name.
        key_uuid?: String,
        /// The API key's new rights.
        #[serde(deserialize_with = "crate::request::object")]
        rights: Rights,
    }
}
request! {
    /// The access that an entry in a file of tenants gives. It tells an entry that was widened from an API key that was narrowed by hand.
    Grant {
        /// When the API key stops being valid, as RFC 3339.
        expires_at?: String,
        /// Its rights.
        #[serde(deserialize_with = "crate::request::object")]
        rights: Rights,
        /// Whether it may run Lua scripts.
        scripts: bool,
    }
}
request! {
    /// Gives an API key a new secret.
    Rotate {
        /// The API key's secret.
        key?: String,
        /// The key's public id, or its name.
        key_uuid?: String,
        /// How long the current secret stays valid, in milliseconds: 0 to [`GRACE_MS_MAX`]. The default is
        /// [`GRACE_MS_DEFAULT`].
        grace_ms?: u64,
        /// Whether to delete all of the key's aliases at once. Without a grace period, those that the tenant has made itself are
        /// always deleted.
        #[serde(default)]
        delete_aliases: bool,
    }
}
request! {
    /// Changes when an API key expires.
    SetExpiry {
        /// The API key's secret.
        key?: String,
        /// The key's public id, or its name.
        key_uuid?: String,
        /// The new expiry, as RFC 3339; `null` for never. The field is required. A time in the past suspends the API key.
        #[serde(deserialize_with = "Option::deserialize")]
        expires_at: Option<String>,
    }
}
request! {
    /// Creates an operator's key.
    CreateOperator {
        /// A name that no other operator has.
        name: String,
        /// What the operator may do.
        role: Role,
        /// When the key stops being valid, as RFC 3339.
        expires_at?: String,
    }
}
request! {
    /// Names an operator.
    WhichOperator {
        /// The operator's name.
        name: String,
    }
}

answer! {
    /// A new alias.
    GrantedAlias {
        /// The alias's secret. It is returned only once.
        alias: String,
        /// The alias's public id.
        alias_uuid: String,
    }
}

/// An alias with its name and the rights that it was given.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct AliasRights {
    /// The public id.
    pub alias_uuid: String,
    /// Its name, if it was given one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The alias's rights. They apply only within the rights of its API key.
    pub rights: Rights,
    /// Whether an admin has declared it, as `insic apply` does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_declared: bool,
}

impl AliasRights {
    /// An alias without a name.
    #[must_use]
    pub fn new(alias_uuid: String, rights: Rights) -> Self {
        Self { alias_uuid, name: None, rights, is_declared: false }
    }
}

answer! {
    /// The rights of an API key and its aliases.
    KeyRights {
        /// The API key's own rights.
        rights: Rights,
        /// The rights of its aliases, oldest first.
        aliases: Vec<AliasRights>,
    } added {
        /// For an operator: what the API key's entry in a file of tenants granted when it was last applied.
        #[serde(skip_serializing_if = "Option::is_none")]
        grant: Option<Grant>,
    }
}
answer! {
    /// An API key with a new secret.
    Rotated {
        /// The new secret. It is returned only once.
        key: String,
        /// The API key's public id, which a rotation does not change.
        key_uuid: String,
        /// When the previous secret expires, as RFC 3339. `null` if it is already invalid.
        former_expires_at: Option<String>,
        /// The public ids of the aliases that stay valid.
        aliases: Vec<String>,
    } added {
        /// The public ids of the aliases that were deleted.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        deleted_aliases: Vec<String>,
    }
}
answer! {
    /// The suspension of an API key, whose `expires_at` is in the past meanwhile.
    Suspension {
        /// The expiry that it had before, as RFC 3339; `null` for never.
        own_expires_at: Option<String>,
    }
}
answer! {
    /// An operator.
    Operator {
        /// The name that the audit log shows.
        name: String,
        /// The public id, which the request log shows as `caller`.
        key_uuid: String,
        /// What the operator may do.
        role: Role,
        /// When the key stops being valid, as RFC 3339; `null` for never.
        expires_at: Option<String>,
    }
}
answer! {
    /// A new operator.
    CreatedOperator {
        /// The operator's name, id, role and expiry.
        #[serde(flatten)]
        operator: Operator,
        /// The operator's secret. It is returned only once.
        key: String,
    }
}
answer! {
    /// All operators.
    Operators {
        /// The operators, sorted by name.
        operators: Vec<Operator>,
    }
}
