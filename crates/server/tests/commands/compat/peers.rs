//! The messages that a release's nodes sent to each other (`peers.txt`) keep their meaning and their bytes.
//!
//! This file checks the messages between nodes. `consensus/src/format_tests.rs` checks those of the Raft groups.

use std::fmt::Debug;

use serde::{Serialize, de::DeserializeOwned};
use server::peer::message::{Ask, Told};

/// The bytes decode to this variant, and it encodes to the same bytes.
fn check<M: Debug + Serialize + DeserializeOwned>(variant: &str, hex: &str) {
    let bytes: Vec<u8> =
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect();
    let message: M = postcard::from_bytes(&bytes).unwrap_or_else(|error| panic!("{variant} {hex}: {error}"));
    assert_eq!(format!("{message:?}").split(['(', ' ']).next(), Some(variant), "{hex}");
    assert_eq!(postcard::to_stdvec(&message).unwrap(), bytes, "{message:?}");
}

#[test]
fn messages_between_nodes_keep_their_bytes() {
    for text in super::texts("peers.txt") {
        let of_type = |prefix: &str| {
            let lines: Vec<_> = text.lines().filter_map(|line| line.strip_prefix(prefix)?.split_once(' ')).collect();
            assert!(!lines.is_empty(), "no line begins with {prefix}");
            lines
        };
        of_type("Ask::").into_iter().for_each(|(variant, hex)| check::<Ask>(variant, hex));
        of_type("Told::").into_iter().for_each(|(variant, hex)| check::<Told>(variant, hex));
    }
}
