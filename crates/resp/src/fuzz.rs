//! The fuzz target for the bytes of a connection. `state::fuzz` runs it in the test suite.
//!
//! 1. The first byte of an input sets the size of the pieces into which the rest is split.
//! 2. The rest is parsed as requests and as replies, both whole and in pieces. The results must be equal.
//! 3. Each parsed request is written and parsed again, and must be unchanged.

use crate::{
    answer,
    request::{
        self, Bounds,
        events::{Event, requests},
    },
};

/// Bounds so small that short inputs exceed them.
const BOUNDS: Bounds =
    Bounds { args_max: 20, arg_bytes_max: 60, request_bytes_max: 100, authenticated: true, ..Bounds::REDIS };

/// Checks the properties that the module's documentation lists.
///
/// # Panics
/// If one of them does not hold.
pub fn check(input: &[u8]) {
    let Some((cut, input)) = input.split_first() else { return };
    let piece_bytes = usize::from(*cut).max(1);
    let events = requests(&[input], &BOUNDS);
    assert_eq!(requests(&pieces(input, piece_bytes), &BOUNDS), events, "pieces of {piece_bytes} bytes");
    for event in events {
        let Event::Request(args) = event else { continue };
        let mut written = Vec::new();
        request::write(&mut written, &args);
        assert_eq!(requests(&[&written], &Bounds { authenticated: true, ..Bounds::REDIS }), [Event::Request(args)]);
    }
    assert_eq!(answers(&pieces(input, piece_bytes)), answers(&[input]), "pieces of {piece_bytes} bytes");
}

/// Examples of everything that the protocol has.
pub fn seeds() -> Vec<Vec<u8>> {
    let long = format!(
        "*2\r\n$3\r\nGET\r\n$50\r\n{0}\r\n*3\r\n$3\r\nSET\r\n$50\r\n{0}\r\n$50\r\n{0}\r\nPING\r\n",
        "k".repeat(50)
    );
    [
        "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4\r\na\r\nb\r\n*1\r\n$4\r\nPING\r\n",
        "*0\r\n*-1\r\n\r\n  \r\n*2\r\n$0\r\n\r\n$0\r\n\r\n",
        "set \"a\\x41\\n\\\"\" 'it\\'s' x\"y\"\r\nPING\n",
        "get \"a\r\n",
        "*1\r\n$04\r\nPING\r\n",
        "*21\r\n$1\r\na\r\n",
        &long,
        "+OK\r\n-ERR no\r\n:-12\r\n$-1\r\n*-1\r\n$2\r\nab\r\n*2\r\n*1\r\n:1\r\n$0\r\n\r\n",
        "%1\r\n+a\r\n,1.5\r\n~1\r\n#t\r\n>2\r\n_\r\n(123\r\n=6\r\ntxt:ab\r\n",
    ]
    .iter()
    .zip([1, 2, 3, 5, 7].into_iter().cycle())
    .map(|(text, cut)| [&[cut], text.as_bytes()].concat())
    .collect()
}

/// Splits `input` into pieces of `piece_bytes`.
fn pieces(input: &[u8], piece_bytes: usize) -> Vec<&[u8]> {
    input.chunks(piece_bytes).collect()
}

/// Feeds `pieces` to the reply parser. Returns the replies as text, and whether invalid input followed them.
fn answers(pieces: &[&[u8]]) -> (Vec<String>, bool) {
    let mut parser = answer::Parser::default();
    let mut answers = Vec::new();
    let mut buffer = Vec::new();
    for piece in pieces {
        buffer.extend_from_slice(piece);
        let mut received = &buffer[..];
        loop {
            match parser.next(&mut received) {
                Ok(Some(answer)) => answers.push(format!("{answer:?}")),
                Ok(None) => break,
                Err(answer::Invalid) => return (answers, true),
            }
        }
        let taken = buffer.len() - received.len();
        buffer.drain(..taken);
    }
    (answers, false)
}

#[cfg(test)]
mod tests {
    use state::fuzz::{Target, corpora};

    use super::*;

    const RESP: Target = Target { name: "resp", check, seeds };
    /// Enough to reach every branch, and over in a second or two.
    const MUTATIONS: u64 = 100_000;

    #[test]
    fn any_bytes() {
        RESP.run_short(&corpora(env!("CARGO_MANIFEST_DIR")), MUTATIONS);
    }

    #[test]
    #[ignore = "writes the corpus: `just fuzz-seeds`"]
    fn write_seeds() {
        RESP.write_seeds(&corpora(env!("CARGO_MANIFEST_DIR"))).expect("the corpus can be written");
    }
}
