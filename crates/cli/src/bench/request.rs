//! Request templates. Everything except the key and the API key is encoded once, before the run.

mod http;
mod redis;

use bytes::{BufMut, BytesMut};

use super::{
    keys,
    target::{Protocol, Target},
    workload::{Operation, Store},
};

/// What all requests of a run have in common.
#[derive(Clone, Debug)]
pub(crate) struct Shape {
    pub(crate) store: Store,
    pub(crate) value_bytes: usize,
    pub(crate) is_stale: bool,
    /// For `iterate`: the page size, and the number of keys to skip.
    pub(crate) limit: u64,
    pub(crate) offset: u64,
}

/// A request with placeholders for the key and the API key.
#[derive(Debug)]
pub(crate) struct Template(Vec<Part>);

#[derive(Debug)]
enum Part {
    Text(Vec<u8>),
    KeyDigits,
    ApiKey,
}

impl Template {
    /// A request of `operation` to this target.
    pub(crate) fn new(operation: Operation, shape: &Shape, target: &Target) -> Self {
        match target.protocol() {
            Protocol::Http => http::template(operation, shape, &target.host, &target.base),
            Protocol::Redis => redis::template(operation, shape),
        }
    }

    /// Writes the request for a key under an API key.
    pub(crate) fn write(&self, key: u64, api_key: &str, out: &mut BytesMut) {
        for part in &self.0 {
            match part {
                Part::Text(text) => out.put_slice(text),
                Part::KeyDigits => keys::write_digits(key, out),
                Part::ApiKey => out.put_slice(api_key.as_bytes()),
            }
        }
    }

    fn text(&mut self, text: impl Into<String>) -> &mut Self {
        self.0.push(Part::Text(text.into().into_bytes()));
        self
    }

    fn key(&mut self) -> &mut Self {
        self.0.push(Part::KeyDigits);
        self
    }
}

/// Generates a value of pseudo-random characters, so that it compresses poorly and needs no JSON escaping.
fn value(bytes: usize) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut state: u64 = 0x9E37_79B9_7F4A_7C15;
    (0..bytes)
        .map(|_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            char::from(ALPHABET[usize::try_from(state >> 58).expect("six bits")])
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_length_and_need_no_escape() {
        for bytes in [0, 1, 100, 1 << 20] {
            let value = value(bytes);
            assert_eq!(value.len(), bytes);
            assert!(value.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_'));
        }
    }
}
