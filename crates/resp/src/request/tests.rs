//! The tables hold what Redis 7.0 answers to the same bytes.

use proptest::{collection::vec, prelude::*};

use super::{
    events::{Event, requests},
    *,
};
use crate::line::LINE_BYTES_MAX;

const BOUNDS: Bounds = Bounds { authenticated: true, ..Bounds::REDIS };
const PING: &str = "*1\r\n$4\r\nPING\r\n";

fn request(args: &[&str]) -> Event {
    Event::Request(args.iter().map(|arg| arg.as_bytes().to_vec()).collect())
}

fn read(input: impl AsRef<[u8]>, bounds: &Bounds) -> Vec<Event> {
    requests(&[input.as_ref()], bounds)
}

#[test]
fn requests_are_read() {
    let cases: &[(&str, &[&[&str]])] = &[
        ("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4\r\na\r\nb\r\n", &[&["SET", "k", "a\r\nb"]]),
        ("*2\r\n$4\r\nECHO\r\n$0\r\n\r\n", &[&["ECHO", ""]]),
        ("*1\r\n$0\r\n\r\n", &[&[""]]),
        // Empty arrays and blank lines are ignored.
        ("*0\r\n*-1\r\n*-7\r\n\r\n\n \t\r\n\r\r\nPING\r\n", &[&["PING"]]),
        // Only the CR of a line is checked, and the two bytes after an argument are not checked at all.
        ("*1\rx$4\rxPINGxxPING\n", &[&["PING"], &["PING"]]),
        ("*1\n$4\nPING\n", &[]),
        ("*x\r", &[]),
        // Inline commands.
        ("$4\r\nPING\n", &[&["$4"], &["PING"]]),
        ("  echo  a\\nb \r\n", &[&["echo", "a\\nb"]]),
        ("echo a\rb\r\n", &[&["echo", "a", "b"]]),
        ("echo a\x0bb \x0b\x0cc\r\n", &[&["echo", "a\x0bb", "c"]]),
        ("echo \"a\\x41\\n\\r\\t\\a\\b\\\"\\q\\xzz\"\r\n", &[&["echo", "aA\n\r\t\x07\x08\"qxzz"]]),
        ("echo 'a\\'b\\n\"'\r\n", &[&["echo", "a'b\\n\""]]),
        ("echo a\"b c\" '' \"\"\x0bd\r\n", &[&["echo", "ab c", "", "", "d"]]),
        ("\"\"\r\n", &[&[""]]),
    ];
    for (input, expected) in cases {
        let expected: Vec<_> = expected.iter().map(|args| request(args)).collect();
        assert_eq!(read(input, &BOUNDS), expected, "{input:?}");
    }
}

#[test]
fn errors_are_in_the_words_of_redis() {
    let before = Bounds::REDIS;
    let cases = [
        (BOUNDS, "*\r\n", "invalid multibulk length"),
        (BOUNDS, "*x\r\n", "invalid multibulk length"),
        (BOUNDS, "*+1\r\n", "invalid multibulk length"),
        (BOUNDS, "*01\r\n", "invalid multibulk length"),
        (BOUNDS, "*-0\r\n", "invalid multibulk length"),
        (BOUNDS, "*1 \r\n", "invalid multibulk length"),
        (BOUNDS, "*1\n$4\r\nPING\r\n", "invalid multibulk length"),
        (BOUNDS, "*2147483648\r\n", "invalid multibulk length"),
        (BOUNDS, "*1\r\n$-1\r\n", "invalid bulk length"),
        (BOUNDS, "*1\r\n$\r\n", "invalid bulk length"),
        (BOUNDS, "*1\r\n$04\r\n", "invalid bulk length"),
        (BOUNDS, "*1\r\n$+4\r\n", "invalid bulk length"),
        (BOUNDS, "*1\r\n$536870913\r\n", "invalid bulk length"),
        (BOUNDS, "*1\r\nxPING\r\n", "expected '$', got 'x'"),
        (BOUNDS, "*1\r\n:4\r\n", "expected '$', got ':'"),
        (BOUNDS, "*1\r\n\r\n", "expected '$', got '\r'"),
        (BOUNDS, "echo \"a\"b\r\n", "unbalanced quotes in request"),
        (BOUNDS, "echo \"a\r\n", "unbalanced quotes in request"),
        (BOUNDS, "echo 'a\\'\r\n", "unbalanced quotes in request"),
        (before, "*11\r\n", "unauthenticated multibulk length"),
        (before, "*2147483648\r\n", "invalid multibulk length"),
        (before, "*1\r\n$16385\r\n", "unauthenticated bulk length"),
        (before, "*1\r\n$536870913\r\n", "invalid bulk length"),
    ];
    for (bounds, input, expected) in cases {
        let events = read(input, &bounds);
        let [Event::Error(error)] = &events[..] else { panic!("{input:?}: {events:?}") };
        assert_eq!(error.to_string(), format!("Protocol error: {expected}"), "{input:?}");
    }
}

#[test]
fn a_line_has_64_kib() {
    for (begin, expected) in
        [("a", Error::InlineTooLong), ("*", Error::ArgCountTooLong), ("*1\r\n$", Error::ArgLengthTooLong)]
    {
        let fits = format!("{begin}{}", "1".repeat(LINE_BYTES_MAX - 1));
        assert_eq!(read(&fits, &BOUNDS), []);
        assert_eq!(read(fits + "1", &BOUNDS), [Event::Error(expected)]);
    }
    let name = "a".repeat(LINE_BYTES_MAX);
    assert_eq!(read(format!("{name}\n"), &BOUNDS), [request(&[&name])]);
}

#[test]
fn a_request_that_is_too_large_is_skipped() {
    let bounds = Bounds { request_bytes_max: 40, ..BOUNDS };
    let long = "v".repeat(50);
    let cases = [
        (format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$50\r\n{long}\r\n"), Some("SET")),
        (format!("*3\r\n$3\r\nSET\r\n$50\r\n{long}\r\n$1\r\nk\r\n"), Some("SET")),
        (format!("*1\r\n$50\r\n{long}\r\n"), None),
        (format!("*20\r\n{}", "$1\r\na\r\n".repeat(20)), Some("a")),
    ];
    for (input, name) in cases {
        let input = format!("{PING}{input}{PING}");
        let expected = || {
            let command = name.map(|name| name.as_bytes().to_vec());
            [request(&["PING"]), Event::TooLarge(command), request(&["PING"])]
        };
        assert_eq!(read(&input, &bounds), expected(), "{input:?}");
        let bytes: Vec<_> = input.as_bytes().chunks(1).collect();
        assert_eq!(requests(&bytes, &bounds), expected(), "{input:?}");
    }
}

#[test]
fn nothing_of_a_skipped_request_is_kept() {
    let bounds = Bounds { request_bytes_max: 1000, ..BOUNDS };
    let mut parser = Parser::default();
    let mut received = &b"*2\r\n$3\r\nGET\r\n$1001\r\nabc"[..];
    assert!(matches!(parser.next(&mut received, &bounds), Ok(Next::Incomplete { missing_bytes: 1 })));
    assert!(received.is_empty());
}

#[test]
fn the_parser_says_what_is_missing() {
    for (input, expected) in [("", 1), ("PI", 1), ("*2\r\n$3", 1), ("*2\r\n$100\r\nabc", 99), ("*1\r\n$4\r\nPING\r", 1)]
    {
        let mut received = input.as_bytes();
        let mut parser = Parser::default();
        let next = parser.next(&mut received, &BOUNDS);
        let Ok(Next::Incomplete { missing_bytes }) = next else { panic!("{input:?}: {next:?}") };
        assert_eq!((missing_bytes, received), (expected, input.as_bytes()));
    }
}

/// With quadratic parsing, this test would take hours.
#[test]
fn a_large_request_in_small_pieces_takes_linear_time() {
    const KEYS: usize = 1_000_000;
    let mut input = Vec::new();
    write(&mut input, &vec!["key"; KEYS]);
    let mut parser = Parser::default();
    for arrived in (0..input.len()).step_by(10) {
        let mut received = &input[..arrived];
        assert!(matches!(parser.next(&mut received, &BOUNDS), Ok(Next::Incomplete { .. })));
    }
    let mut received = &input[..];
    let Ok(Next::Request(request)) = parser.next(&mut received, &BOUNDS) else { panic!("the request is whole") };
    assert_eq!(
        (request.len(), request.name(), request.get(KEYS - 1), request.get(KEYS)),
        (KEYS, &b"key"[..], Some(&b"key"[..]), None)
    );
}

/// Requests in either form, and now and then something else.
fn inputs() -> impl Strategy<Value = Vec<u8>> {
    let args = vec(vec(any::<u8>(), 0..20), 1..6);
    let array = args.prop_map(|args| {
        let mut written = Vec::new();
        write(&mut written, &args);
        written
    });
    let inline = "[ a-c\"'\\\\x4\r]{0,12}\r?\n".prop_map(String::into_bytes);
    let other = "[*$0-9\r\n]{0,6}".prop_map(String::into_bytes);
    vec(prop_oneof![6 => array, 3 => inline, 1 => other], 0..8).prop_map(|parts| parts.concat())
}

proptest! {
    #[test]
    fn pieces_give_the_same_requests(input in inputs(), lengths in vec(1_usize..30, 1..20)) {
        let mut pieces = Vec::new();
        let mut rest = &input[..];
        for length in lengths.iter().cycle() {
            if rest.is_empty() {
                break;
            }
            let (piece, after) = rest.split_at(rest.len().min(*length));
            pieces.push(piece);
            rest = after;
        }
        let bounds = Bounds { request_bytes_max: 80, ..BOUNDS };
        prop_assert_eq!(requests(&pieces, &bounds), read(&input, &bounds));
    }

    #[test]
    fn what_is_written_is_read(commands in vec(vec(vec(any::<u8>(), 0..40), 1..8), 0..8)) {
        let mut written = Vec::new();
        for args in &commands {
            write(&mut written, args);
        }
        let expected: Vec<_> = commands.into_iter().map(Event::Request).collect();
        prop_assert_eq!(read(&written, &BOUNDS), expected);
    }
}
