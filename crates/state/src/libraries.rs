//! A tenant's libraries of Redis functions.
//!
//! Together they are the value of one key, in a space of the Value Store that belongs to no database. So no client can name that key,
//! while quotas, backups, the history, restores and moves treat it like any other. The order of the fields here is its format.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::{kv::Key, space::Space};

/// The most bytes of a tenant's [encoded](encode) libraries.
pub const BYTES_MAX: usize = 1 << 20;
/// The names of a function's flags, from the lowest bit.
pub const FLAGS: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];
const FORMAT: u8 = 1;

/// One library.
#[derive(Clone, Serialize, Deserialize)]
pub struct Library {
    /// Its name.
    pub name: String,
    /// The text that was loaded, with its first line.
    #[serde(with = "serde_bytes")]
    pub text: Vec<u8>,
    /// The functions that it registers.
    pub functions: Vec<Function>,
}

/// One function of a library.
#[derive(Clone, Serialize, Deserialize)]
pub struct Function {
    /// Its name.
    pub name: String,
    /// Its description.
    #[serde(with = "serde_bytes")]
    pub description: Option<Vec<u8>>,
    /// A bit for each of its [`FLAGS`].
    pub flags: u8,
}

impl Function {
    /// Whether it has the flag `no-writes`.
    pub fn is_readonly(&self) -> bool {
        self.flags & 1 != 0
    }
}

/// The key of the libraries. Database 0 of the Value Store is the home space, which leaves this one free.
pub fn key() -> &'static Key {
    static KEY: LazyLock<Key> =
        LazyLock::new(|| Key::within(Space::numbered(0), b"function libraries", usize::MAX).expect("it is not empty"));
    &KEY
}

/// The key's value.
pub fn encode(libraries: &[&Library]) -> Vec<u8> {
    postcard::to_stdvec(&(FORMAT, libraries)).expect("libraries are plain data")
}

/// The libraries in the key's value. `None` if it is damaged.
pub fn decode(value: &[u8]) -> Option<Vec<Library>> {
    postcard::from_bytes(value.strip_prefix(&[FORMAT])?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_stays() {
        let function = Function { name: "f".to_owned(), description: Some(b"d".to_vec()), flags: 5 };
        let library = Library { name: "l".to_owned(), text: b"text".to_vec(), functions: vec![function] };
        let value = b"\x01\x01\x01l\x04text\x01\x01f\x01\x01d\x05";
        assert_eq!(encode(&[&library]), value);
        assert_eq!(encode(&[&decode(value).unwrap()[0]]), value);
        assert!(decode(&value[..9]).is_none());
    }
}
