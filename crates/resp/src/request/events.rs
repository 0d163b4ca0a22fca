//! Drives the parser as a server does, for its tests and its fuzz target.

use super::{Bounds, Error, Next, Parser};

/// One result of the request parser.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Request(Vec<Vec<u8>>),
    TooLarge(Option<Vec<u8>>),
    Error(Error),
}

/// Feeds `pieces` to the request parser as a server does, and returns its results.
pub(crate) fn requests(pieces: &[&[u8]], bounds: &Bounds) -> Vec<Event> {
    let mut parser = Parser::default();
    let mut events = Vec::new();
    let mut buffer = Vec::new();
    let mut expected_bytes = 0;
    for piece in pieces {
        buffer.extend_from_slice(piece);
        let mut received = &buffer[..];
        loop {
            let there = received.len();
            let event = match parser.next(&mut received, bounds) {
                Ok(Next::Request(request)) => Event::Request(request.iter().map(<[u8]>::to_vec).collect()),
                Ok(Next::TooLarge { command, .. }) => Event::TooLarge(command),
                Ok(Next::Incomplete { missing_bytes }) => {
                    assert!(
                        (1..=bounds.request_bytes_max).contains(&missing_bytes),
                        "{missing_bytes} bytes are missing"
                    );
                    expected_bytes = received.len() + missing_bytes;
                    break;
                }
                Err(error) => {
                    events.push(Event::Error(error));
                    return events;
                }
            };
            assert!(
                there >= expected_bytes,
                "it was said that {expected_bytes} bytes are needed, and {there} were enough"
            );
            expected_bytes = 0;
            events.push(event);
        }
        let taken = buffer.len() - received.len();
        buffer.drain(..taken);
    }
    events
}
