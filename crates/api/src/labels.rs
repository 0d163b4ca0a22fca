//! The bodies with which `insic apply` keeps tenants as a file has them. They need feature level 8, and refuse unknown fields.
//!
//! A *label* is a unique text that an admin gives a tenant. Each of these requests may be repeated.

use serde::{Deserialize, Serialize};

use crate::{
    access::Rights,
    account::{LimitsPatch, MaxLimits},
    macros::{answer, request},
};

request! {
    /// Creates an API key with a label, unless one has that label.
    #[serde(deny_unknown_fields)]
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
    #[serde(deny_unknown_fields)]
    SetLabel {
        /// The key's public id, or its present name.
        key_uuid: String,
        /// A label that no other API key has, of 1 to 160 bytes.
        label: String,
        /// Its new name.
        key_name: String,
    }
}
request! {
    /// Creates a named alias, or changes the rights of the alias that has the name.
    #[serde(deny_unknown_fields)]
    DeclareAlias {
        /// The public id or the name of its API key.
        key_uuid: String,
        /// The alias's name, of 1 to 64 bytes.
        name: String,
        /// The SHA-256 of a new alias's secret, in hexadecimal. Without it, the alias must exist.
        secret_sha256?: String,
        /// Its rights.
        #[serde(deserialize_with = "crate::request::object")]
        rights: Rights,
    }
}
request! {
    /// Names an alias of any API key.
    #[serde(deny_unknown_fields)]
    WhichAlias {
        /// The alias's public id or secret.
        alias: String,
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
