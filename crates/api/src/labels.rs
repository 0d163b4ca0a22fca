//! The bodies with which `insic apply` keeps tenants as a file has them.
//!
//! A *label* is a unique text that an admin gives a tenant. Each of these requests may be repeated.

use serde::{Deserialize, Serialize};

use crate::{
    access::{Grant, Rights},
    account::{LimitsPatch, MaxLimits},
    macros::{answer, request, response},
};

request! {
    /// Creates an API key with a label, unless one has that label.
    DeclareKey {
        /// Its label, of 1 to 160 bytes.
        label: String,
        /// Its name.
        key_name: String,
        /// The SHA-256 of its secret, in hexadecimal. A hash that is in use, or was declared before, is refused.
        secret_sha256: String,
        /// When it stops being valid, as RFC 3339.
        expires_at?: String,
        /// Its rights.
        #[serde(deserialize_with = "crate::request::object")]
        rights: Rights,
        /// The limits that differ from the defaults.
        #[serde(deserialize_with = "crate::request::object")]
        limits: LimitsPatch,
    }
}
request! {
    /// Gives an API key a label and a name.
    SetLabel {
        /// The key's public id, or its present name.
        key_uuid: String,
        /// A label that no other API key has, of 1 to 160 bytes.
        label: String,
        /// Its new name.
        key_name: String,
        /// The SHA-256 of a secret that replaces its present one without a grace period, unless it has had that secret. Needs feature level 11.
        secret_sha256?: String,
        /// What its entry in the file grants, to be remembered. It changes no access. Needs feature level 11.
        grant?: Grant,
    }
}
request! {
    /// Creates a named alias, or changes the rights of the alias that has the name.
    DeclareAlias {
        /// The public id or the name of its API key.
        key_uuid: String,
        /// The alias's name, of 1 to 64 bytes.
        name: String,
        /// The SHA-256 of a new alias's secret, in hexadecimal. Without it, the alias must exist.
        secret_sha256?: String,
        /// The public id of an alias that gets this name, and keeps its secret.
        alias_uuid?: String,
        /// Whether `secret_sha256` replaces the secret of an alias that has the name, unless the tenant has had it. Needs feature level 11.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        replace_secret: bool,
        /// Its rights.
        #[serde(deserialize_with = "crate::request::object")]
        rights: Rights,
    }
}
request! {
    /// Names an alias of any API key.
    WhichAlias {
        /// The alias's public id or secret.
        alias: String,
    }
}
request! {
    /// Checks a step of a plan. It is refused as that step would be, and changes nothing.
    Precheck {
        /// The public id or the name of the API key, if it exists.
        key_uuid?: String,
        /// Otherwise, the label with which the API key is to be declared.
        label?: String,
        /// The name of an alias of that API key, which is to be declared.
        alias_name?: String,
        /// The SHA-256 of the secret that is to be declared. Without `label` and `alias_name`, it is only looked up.
        secret_sha256?: String,
        /// The limits that the API key is to get.
        limits?: LimitsPatch,
    }
}

response! {
    /// The use of a secret whose step would be accepted.
    Prechecked {
        /// Whether the secret is in use, or was declared before.
        is_secret_used: bool,
        /// The public id of the API key that has or has had the secret, itself or in an alias, if that is known.
        key_uuid?: String,
        /// The public id of the alias that has the secret.
        alias_uuid?: String,
    }
}
answer! {
    /// An API key or alias that exists now.
    Declared {
        /// Its public id.
        uuid: String,
        /// Whether it has the secret whose hash was given. Otherwise it existed already, and keeps its own.
        has_secret: bool,
    }
}
answer! {
    /// What a client must know before it declares API keys.
    Labels {
        /// The limits of a new API key.
        default_limits: MaxLimits,
        /// The labels of the tenants that have moved to another cluster, and were deleted here.
        departed: Vec<String>,
    }
}
