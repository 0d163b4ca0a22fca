//! Request bodies. A field that is unknown, given twice, null or of another type is refused, and so is a missing required one.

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

crate::macros::objects! {
    requests;

    /// Identifies an alias.
    Alias {
        /// The alias's secret or its public id. To delete an alias, its name works too.
        alias: String,
    }

    /// Makes an API key.
    CreateKey {
        /// The API key's name.
        key_name: String,
        /// When it stops being valid, as RFC 3339.
        expires_at?: String,
    }

    /// Identifies an API key by exactly one of its secret and its public id. Routes use different field names for the
    /// secret, and all are accepted.
    WhichKey {
        /// The API key's secret.
        #[serde(alias = "api_key", alias = "root_api_key")]
        key?: String,
        /// The key's public id, or its name if no other key has that name.
        key_uuid?: String,
    }

    /// Requests one page of the list of API keys.
    #[derive(Copy)]
    Entities {
        /// How many API keys to skip.
        #[serde(default)]
        offset: u64,
        /// The most API keys to return: 1 to 1,000.
        limit?: u64,
    }

    /// `POST /admin/cluster/add`.
    ClusterAdd {
        /// The node's peer address, as `host:port`.
        address: String,
    }

    /// `POST /admin/cluster/remove`.
    ClusterRemove {
        /// The node's id, as `/admin/cluster/status` shows it.
        node: String,
    }

    /// `POST /admin/cluster/transfer`.
    ClusterTransfer {
        /// The id of the new leader. The default is the responsive voter, other than the leader, with the most up-to-date
        /// log.
        node?: String,
    }
}
