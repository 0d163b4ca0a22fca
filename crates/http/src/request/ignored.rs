//! Unknown fields and parameters. They are ignored, but a response header lists them, since a client that sends `ttl`
//! or `expires_in` expects an effect.

use std::{cell::Cell, fmt, marker::PhantomData};

use axum::http::HeaderValue;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, DeserializeSeed, MapAccess, Visitor, value::MapAccessDeserializer},
};

/// The most names that are reported.
const NAMES_MAX: usize = 8;
/// The most characters reported of each name.
const NAME_LENGTH_MAX: usize = 64;
/// Names come from the client, so all characters but letters, digits, `_`, `-` and `.` are percent-encoded.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-').remove(b'.');

/// The names that a request's answer reports as ignored.
#[derive(Debug, Default)]
pub(crate) struct Ignored {
    names: Vec<String>,
    /// How many of the first names are parameters.
    parameters: usize,
}

impl Ignored {
    pub(super) fn add_field(&mut self, name: &str) {
        if self.names.len() < NAMES_MAX {
            let name: String = name.chars().take(NAME_LENGTH_MAX).collect();
            self.names.push(utf8_percent_encode(&name, ESCAPED).to_string());
        }
    }

    /// Parameters are added before any field.
    pub(super) fn add_parameter(&mut self, name: &str) {
        self.add_field(name);
        self.parameters = self.names.len();
    }

    /// The value of the header `X-InsiDB-Ignored-Fields`.
    pub(crate) fn header(&self) -> HeaderValue {
        HeaderValue::from_str(&self.names.join(", ")).expect("the names are percent-encoded")
    }

    /// The names for the log. Parameters are left out: in `?key=a&b`, the name `b` may be the rest of a stored key.
    pub(crate) fn loggable(&self) -> Option<String> {
        Some(self.names[self.parameters..].join(", ")).filter(|names| !names.is_empty())
    }
}

/// A parsed object, and whether it had unknown fields. Their names are collected in a second pass, only when there are
/// any.
pub(super) struct Noted<T> {
    pub(super) body: T,
    pub(super) has_ignored: bool,
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Noted<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct FromMap<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for FromMap<T> {
            type Value = Noted<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Noted<T>, A::Error> {
                let has_ignored = Cell::new(false);
                let body = T::deserialize(MapAccessDeserializer::new(Fields { map, has_ignored: &has_ignored }))?;
                Ok(Noted { body, has_ignored: has_ignored.get() })
            }
        }
        deserializer.deserialize_map(FromMap(PhantomData))
    }
}

struct Fields<'a, A> {
    map: A,
    has_ignored: &'a Cell<bool>,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Fields<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        self.map.next_key_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        // serde deserializes an unknown field as `IgnoredAny`, the only zero-sized type that occurs here.
        if size_of::<V::Value>() == 0 {
            self.has_ignored.set(true);
        }
        self.map.next_value_seed(seed)
    }

    fn size_hint(&self) -> Option<usize> {
        self.map.size_hint()
    }
}

/// The names of the fields, including nested ones, that are ignored when `text` is parsed as a `T`.
pub(super) fn names<T: DeserializeOwned>(text: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut note = |path: serde_ignored::Path<'_>| {
        if names.len() < NAMES_MAX {
            names.push(path.to_string());
        }
    };
    let mut json = serde_json::Deserializer::from_str(text);
    if serde_ignored::deserialize::<_, _, T>(&mut json, &mut note).is_ok() { names } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use api::{account::SetLimits, write::Set};

    use super::*;

    #[test]
    fn unknown_fields_are_noted_and_named() {
        let noted = |text| serde_json::from_str::<Noted<Set>>(text).unwrap();
        assert!(!noted(r#"{"key":"a","value":"b","ttl_ms":5}"#).has_ignored);
        let text = r#"{"key":"a","ttl":5,"value":"b","expires in":{"ttl_ms":5}}"#;
        assert!(noted(text).has_ignored);
        assert_eq!(noted(text).body.value.as_deref(), Some("b"));
        assert_eq!(names::<Set>(text), ["ttl", "expires in"]);
        let nested = r#"{"key_uuid":"a","limits":{"byte_on_disk":5}}"#;
        assert_eq!(names::<SetLimits>(nested), ["limits.byte_on_disk"]);
        assert!(names::<SetLimits>(r#"{"limits":{"bytes_on_disk":5}}"#).is_empty());
    }

    #[test]
    fn the_header_is_escaped_and_bounded() {
        let mut ignored = Ignored::default();
        ["expires in", "a\r\nX: y", &"n".repeat(99)]
            .into_iter()
            .chain(["x"; 9])
            .for_each(|name| ignored.add_field(name));
        let expected = format!("expires%20in, a%0D%0AX%3A%20y, {}, x, x, x, x, x", "n".repeat(64));
        assert_eq!(ignored.header(), expected);
    }
}
