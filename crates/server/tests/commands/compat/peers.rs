//! The messages that a release's nodes sent to each other (`peers.txt`) keep their meaning and their bytes.
//!
//! This file checks the messages between nodes. `consensus/src/format_tests.rs` checks those of the Raft groups.
//! `executor/src/format_tests.rs` and `http/src/reports.rs` check the contents that are opaque here.

use std::fmt::Debug;

use insidb_testkit::recorded;
use serde::{Serialize, de::DeserializeOwned};
use server::peer::message::{Ask, Told};

/// Each message decodes to the variant that its label names, and encodes to the same bytes.
fn check<M: Debug + Serialize + DeserializeOwned>(prefix: &str) {
    for (variant, bytes) in recorded::messages(prefix) {
        let message: M = recorded::round_trip(&variant, &bytes);
        assert_eq!(format!("{message:?}").split(['(', ' ']).next(), Some(variant.as_str()), "{bytes:02x?}");
    }
}

#[test]
fn messages_between_nodes_keep_their_bytes() {
    check::<Ask>("Ask::");
    check::<Told>("Told::");
}
