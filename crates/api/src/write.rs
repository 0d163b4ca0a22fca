//! The bodies of writes, with all their options.
//!
//! [`crate::request`] keeps the smaller bodies of the first release, and servers accept both. Here every field is
//! optional, so that the server can name a missing one in its error.

use serde::{Deserialize, Deserializer, Serialize};

use crate::macros::request;

/// The body of a single write, which converts to a write of a batch.
macro_rules! body {
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident?: $type:ty,)* }) => {
        request! { $(#[$doc])* $name { $($(#[$field_doc])* $field?: $type,)* } }

        impl From<$name> for BatchWrite {
            fn from(body: $name) -> Self {
                Self { $($field: body.$field.map(Into::into),)* ..Self::default() }
            }
        }
    };
}

/// The longest time that a key may be given to live, in milliseconds: ten years.
pub const TTL_MS_MAX: u64 = 315_360_000_000;

body! {
    /// The body of set and setnx. setnx refuses the `if_` fields, since it has its own condition.
    Set {
        /// The key.
        key?: String,
        /// The key in base64, in place of `key`.
        key_base64?: String,
        /// Its value.
        value?: String,
        /// Its value in base64 (RFC 4648, section 4), in place of `value`.
        value_base64?: String,
        /// How long the key lives, in milliseconds: 1 to [`TTL_MS_MAX`]. Without it the key never expires.
        ttl_ms?: u64,
        /// Whether an existing key keeps its current expiry.
        keep_ttl?: bool,
        /// Write only if the key was last written at this revision. 0 means that the key must not exist.
        if_revision?: u64,
        /// Write only if the key has this value.
        if_value?: String,
        /// `if_value` in base64, for a value that is not UTF-8.
        if_value_base64?: String,
    }
}
body! {
    /// The body of cas (compare-and-swap). It refuses the `if_` fields, since it has its own condition.
    CompareAndSwap {
        /// The key.
        key?: String,
        /// The key in base64, in place of `key`.
        key_base64?: String,
        /// The value that the key must currently have.
        old_value?: String,
        /// `old_value` in base64, for a value that is not UTF-8.
        old_value_base64?: String,
        /// The value to store.
        new_value?: String,
        /// `new_value` in base64, for a value that is not UTF-8.
        new_value_base64?: String,
        /// As in [`Set`].
        ttl_ms?: u64,
        /// As in [`Set`].
        keep_ttl?: bool,
        /// Not allowed with cas.
        if_revision?: u64,
        /// Not allowed with cas.
        if_value?: String,
        /// Not allowed with cas.
        if_value_base64?: String,
    }
}
body! {
    /// The body of delete.
    Delete {
        /// The key.
        key?: String,
        /// The key in base64, in place of `key`.
        key_base64?: String,
        /// As in [`Set`].
        if_revision?: u64,
        /// As in [`Set`].
        if_value?: String,
        /// As in [`Set`].
        if_value_base64?: String,
    }
}
body! {
    /// The body of bump, which adds to an integer.
    Bump {
        /// The key.
        key?: String,
        /// The key in base64, in place of `key`.
        key_base64?: String,
        /// The amount to add, as a decimal integer in a string.
        value?: String,
        /// The time to live in milliseconds, if this bump creates the key. An existing key keeps its expiry.
        ttl_ms?: u64,
        /// As in [`Set`].
        if_revision?: u64,
        /// As in [`Set`].
        if_value?: String,
        /// As in [`Set`].
        if_value_base64?: String,
    }
}

request! {
    /// The body of touch, which changes a key's expiry and keeps its value.
    Touch {
        /// The key.
        key?: String,
        /// The key in base64, in place of `key`.
        key_base64?: String,
        /// The new time to live, in milliseconds. `Some(None)`, which is JSON `null`, removes the expiry.
        #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
        ttl_ms: Option<Option<u64>>,
        /// As in [`Set`].
        if_revision?: u64,
        /// As in [`Set`].
        if_value?: String,
        /// As in [`Set`].
        if_value_base64?: String,
    }
}

impl From<Touch> for BatchWrite {
    fn from(Touch { key, key_base64, ttl_ms, if_revision, if_value, if_value_base64 }: Touch) -> Self {
        Self { key, key_base64, ttl_ms, if_revision, if_value, if_value_base64, ..Self::default() }
    }
}

/// The operation of one write in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
#[allow(missing_docs, reason = "named as the single operations")]
pub enum Op {
    Set,
    SetNx,
    Cas,
    Delete,
    Bump,
    Touch,
    /// Only checks a condition, and changes nothing.
    Check,
}

request! {
    /// One write of a [`Batch`]: an operation, with the same fields as its own route has.
    #[allow(missing_docs, reason = "named as in the single operations")]
    BatchWrite {
        op?: Op,
        key?: String,
        key_base64?: String,
        value?: String,
        value_base64?: String,
        old_value?: String,
        old_value_base64?: String,
        new_value?: String,
        new_value_base64?: String,
        #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
        ttl_ms: Option<Option<u64>>,
        keep_ttl?: bool,
        if_revision?: u64,
        if_value?: String,
        if_value_base64?: String,
    }
}

request! {
    /// Writes to one store that are applied atomically: all or none.
    Batch {
        /// The writes, in the order in which they are applied: 1 to [`KEYS_MAX`].
        writes?: Vec<BatchWrite>,
    }
}

request! {
    /// The body of clear, which deletes the keys with a prefix in bounded steps.
    Clear {
        /// The prefix of the keys to delete. It must not be empty.
        prefix?: String,
        /// The prefix in base64, in place of `prefix`.
        prefix_base64?: String,
        /// Keys written after this revision are kept. The default is the current revision.
        up_to_revision?: u64,
    }
}

/// The most keys that one request reads or writes.
pub const KEYS_MAX: usize = 1_000;

/// Distinguishes `null` from an absent field: `null` becomes `Some(None)`.
fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}
