//! The messages that the nodes of the last release exchanged: `peers.txt` in `crates/server/tests/commands/compat`.

use std::path::Path;

use serde::{Serialize, de::DeserializeOwned};

/// The recorded messages whose label begins with `prefix`: the rest of the label, and the bytes. Panics if there is none.
pub fn messages(prefix: &str) -> Vec<(String, Vec<u8>)> {
    let compat = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/server/tests/commands/compat");
    let folders = std::fs::read_dir(compat).expect("the folder is in the repository");
    let files = folders.map(|folder| folder.expect("the folder can be listed").path().join("peers.txt"));
    let texts = files.filter(|file| file.exists()).map(|file| std::fs::read_to_string(file).expect("it is text"));
    let text: String = texts.collect();
    let lines = text.lines().filter_map(|line| line.strip_prefix(prefix)?.split_once(' '));
    let messages: Vec<_> = lines.map(|(rest, hex)| (rest.to_owned(), bytes(hex))).collect();
    assert!(!messages.is_empty(), "no line begins with {prefix}");
    messages
}

/// The messages with exactly this label. Panics if there is none.
pub fn labelled(label: &str) -> Vec<Vec<u8>> {
    let messages = messages(label).into_iter().filter_map(|(rest, bytes)| rest.is_empty().then_some(bytes));
    let messages: Vec<_> = messages.collect();
    assert!(!messages.is_empty(), "no line has the label {label}");
    messages
}

/// Checks that each message with this label keeps its bytes, as [`round_trip`] does.
pub fn check<M: Serialize + DeserializeOwned>(label: &str) {
    labelled(label).iter().for_each(|bytes| drop(round_trip::<M>(label, bytes)));
}

/// Decodes a message with postcard, and checks that it encodes to the same bytes.
pub fn round_trip<M: Serialize + DeserializeOwned>(label: &str, bytes: &[u8]) -> M {
    let message: M = postcard::from_bytes(bytes).unwrap_or_else(|error| panic!("{label} {bytes:02x?}: {error}"));
    assert_eq!(postcard::to_stdvec(&message).expect("a message is plain data"), bytes, "{label}");
    message
}

fn bytes(hex: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal digits");
    (0..hex.len()).step_by(2).map(byte).collect()
}
