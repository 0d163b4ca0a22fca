//! Who may do what: rights, rotation and operators. A request with an unknown field is refused, because a misspelt
//! restriction must not pass for none.

use serde::{Deserialize, Serialize};

use crate::{
    answer::answer,
    request::{object, present},
};

/// How long a replaced secret stays valid unless the request says so, in milliseconds: an hour.
pub const GRACE_MS_DEFAULT: u64 = 3_600_000;
/// The longest grace period, in milliseconds: a year.
pub const GRACE_MS_MAX: u64 = 365 * 86_400_000;

/// Which keys of its scope an API key may use, in both stores. The empty prefix covers all keys. The default allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Rights {
    /// Prefixes of the keys that it may read.
    pub read: Vec<String>,
    /// Prefixes of the keys that it may read and write.
    pub write: Vec<String>,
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
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Role {
    /// Looks at the cluster, its API keys and their usage.
    #[default]
    Observer,
    /// Changes them too, and takes backups.
    Admin,
}

macro_rules! request {
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        #[non_exhaustive]
        pub struct $name { $($(#[$field_doc])* pub $field: $type,)* }
    };
}

request! {
    /// Creates an alias with the given [`Rights`].
    GrantAlias {
        /// A name that no other alias of the API key has, of 1 to 64 bytes. Needs feature level 6.
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        name: Option<String>,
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
        /// The key's text.
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        key: Option<String>,
        /// The key's public id, or its name.
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        key_uuid: Option<String>,
        /// Its new rights.
        #[serde(deserialize_with = "object")]
        rights: Rights,
    }
}
request! {
    /// Gives an API key a new secret.
    Rotate {
        /// The key's text.
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        key: Option<String>,
        /// The key's public id, or its name.
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        key_uuid: Option<String>,
        /// How long the present secret stays valid: 0 to [`GRACE_MS_MAX`]; [`GRACE_MS_DEFAULT`] when absent.
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        grace_ms: Option<u64>,
        /// Whether all its aliases end at once.
        #[serde(default)]
        delete_aliases: bool,
    }
}
request! {
    /// Changes when an API key expires.
    SetExpiry {
        /// The key's text.
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        key: Option<String>,
        /// The key's public id, or its name.
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        key_uuid: Option<String>,
        /// The new expiry, as RFC 3339; `null` for never. The field is required.
        #[serde(deserialize_with = "Option::deserialize")]
        expires_at: Option<String>,
    }
}
request! {
    /// Makes an operator's key.
    CreateOperator {
        /// A name that no other operator has.
        name: String,
        /// What the operator may do.
        role: Role,
        /// When the key stops being valid, as RFC 3339.
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        expires_at: Option<String>,
    }
}
request! {
    /// Names an operator.
    WhichOperator {
        /// The name.
        name: String,
    }
}

answer! {
    /// A new alias.
    GrantedAlias {
        /// Its text, answered this once.
        alias: String,
        /// Its public id.
        alias_uuid: String,
    }
}

/// An alias with its name and the rights that it was given.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AliasRights {
    /// Its public id.
    pub alias_uuid: String,
    /// Its name, if it was given one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// What it may do, as far as its API key may.
    pub rights: Rights,
}

impl AliasRights {
    /// An alias without a name.
    #[must_use]
    pub fn new(alias_uuid: String, rights: Rights) -> Self {
        Self { alias_uuid, name: None, rights }
    }
}

answer! {
    /// What an API key and its aliases may do.
    KeyRights {
        /// Its own rights.
        rights: Rights,
        /// Its aliases, oldest first.
        aliases: Vec<AliasRights>,
    }
}
answer! {
    /// An API key with a new secret.
    Rotated {
        /// The new secret, answered this once.
        key: String,
        /// The key's public id, which stays.
        key_uuid: String,
        /// When the former secret ends, as RFC 3339; `null` if it has ended.
        former_expires_at: Option<String>,
        /// The public ids of the aliases that stay valid.
        aliases: Vec<String>,
    }
}
answer! {
    /// An operator.
    Operator {
        /// The name that the audit log shows.
        name: String,
        /// The public id that the log of requests shows.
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
        /// Who it is.
        #[serde(flatten)]
        operator: Operator,
        /// The key's text, answered this once.
        key: String,
    }
}
answer! {
    /// All operators.
    Operators {
        /// In the order of their names.
        operators: Vec<Operator>,
    }
}
