//! Recognizes a client that speaks another protocol on the Redis port.
//!
//! An HTTP request parses as a series of inline commands. A web page can make a browser send one to any port, with Redis
//! commands in its body. So a connection that looks like HTTP is closed before its body is parsed, as Redis does it.

/// The methods of a request line. `POST` is refused whatever follows it.
const METHODS: [&[u8]; 6] = [b"GET", b"HEAD", b"PUT", b"DELETE", b"PATCH", b"OPTIONS"];

/// The response to an HTTP client. Its body ends when the connection is closed.
///
/// The status is 503 and not 400, so that a client with several URLs tries the next one.
pub(super) const HTTP_RESPONSE: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\n\
    content-type: text/plain; charset=utf-8\r\n\
    cache-control: no-store\r\n\
    connection: close\r\n\r\n\
    This is the Redis port of InsiDB. Send HTTP requests to the public port (`public_address`, 8080 by default).\n";

/// Whether a command is really a line of an HTTP request. No valid command matches.
pub(super) fn is_http(args: &[&[u8]]) -> bool {
    match args {
        [method, _, version] if METHODS.contains(method) => version.starts_with(b"HTTP/"),
        [name, ..] => name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"Host:"),
        [] => false,
    }
}

/// Whether the first bytes of a connection are a TLS handshake record.
pub(super) fn is_tls(input: &[u8]) -> bool {
    input.starts_with(&[0x16, 0x03])
}
