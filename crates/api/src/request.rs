//! Request bodies. Unknown fields are ignored; a required field that is missing, and a known field that is null or of
//! another type, are refused.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{MapAccess, Visitor, value::MapAccessDeserializer},
};

/// Requires a JSON object. Without this wrapper, serde also accepts an array of a struct's fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Object<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct FromMap<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for FromMap<T> {
            type Value = Object<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Object<T>, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map)).map(Object)
            }
        }
        deserializer.deserialize_map(FromMap(PhantomData))
    }
}

pub(crate) fn object<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    Object::deserialize(deserializer).map(|object| object.0)
}

/// For `deserialize_with` on an optional field: refuses `null`, which serde would treat as an absent field.
pub fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// The body of set and setnx.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Set {
    /// The key.
    pub key: String,
    /// Its value.
    pub value: String,
}

/// The body of cas (compare-and-swap).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CompareAndSwap {
    /// The key.
    pub key: String,
    /// The value that the key must currently have.
    pub old_value: String,
    /// The value to store.
    pub new_value: String,
}

/// The body of delete, and of `POST /{store}/get`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyOnly {
    /// The key.
    pub key: String,
}

/// The body of bump, which adds to an integer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Bump {
    /// The key.
    pub key: String,
    /// The amount to add, as a decimal integer in a string.
    pub value: String,
}

/// Identifies an alias.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Alias {
    /// The alias's secret or its public id. To delete an alias, its name works too.
    pub alias: String,
}

/// The body of an iterate request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Iterate {
    /// The prefix of the keys to list.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// How many keys to skip.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// The most keys to return: 1 to 1,000.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// Start after this key.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// Makes an API key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CreateKey {
    /// The API key's name.
    pub key_name: String,
    /// When it stops being valid, as RFC 3339.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
}

/// Identifies an API key by exactly one of its secret and its public id. Routes use different field names for the
/// secret, and all are accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WhichKey {
    /// The API key's secret.
    #[serde(
        default,
        deserialize_with = "present",
        alias = "api_key",
        alias = "root_api_key",
        skip_serializing_if = "Option::is_none"
    )]
    pub key: Option<String>,
    /// The key's public id, or its name if no other key has that name.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub key_uuid: Option<String>,
}

/// New limits. An absent field leaves its limit unchanged. The fields are signed, so that the error for a negative
/// number can name the field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LimitsPatch {
    /// Quota in the Value Store, in bytes.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub bytes_on_disk: Option<i64>,
    /// Quota in the Cache, in bytes.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub bytes_in_memory: Option<i64>,
    /// Data operations per second.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub rate_per_second_data_limit: Option<i64>,
}

/// Changes a key's limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SetLimits {
    /// The API key's secret.
    #[serde(default, deserialize_with = "present", alias = "key", skip_serializing_if = "Option::is_none")]
    pub api_key: Option<String>,
    /// The key's public id, or its name if no other key has that name.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub key_uuid: Option<String>,
    /// The new limits.
    #[serde(deserialize_with = "object")]
    pub limits: LimitsPatch,
}

/// Requests one page of the list of API keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Entities {
    /// How many API keys to skip.
    #[serde(default)]
    pub offset: u64,
    /// The most API keys to return: 1 to 1,000.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
}

/// `POST /admin/cluster/add`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterAdd {
    /// The node's peer address, as `host:port`.
    pub address: String,
}

/// `POST /admin/cluster/remove`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterRemove {
    /// The node's id, as `/admin/cluster/status` shows it.
    pub node: String,
}

/// `POST /admin/cluster/transfer`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterTransfer {
    /// The id of the new leader. The default is the responsive voter, other than the leader, with the most up-to-date
    /// log.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub node: Option<String>,
}
