//! Recognizes a client that speaks another protocol on an HTTP port.

/// The reply to a connection whose unparsed bytes begin with `head`, if its client needs one in its own protocol.
///
/// A TLS or HTTP/2 client cannot display any reply, so its mistake is logged instead.
pub(super) fn reply(head: &[u8]) -> Option<&'static [u8]> {
    match head {
        // A RESP array.
        [b'*', b'0'..=b'9', ..] => {
            return Some(
                b"-ERR this is an HTTP port of InsiDB; connect to the Redis port (`resp_address`, 6380 with `insid dev`)\r\n",
            );
        }
        // A TLS handshake record.
        [0x16, 0x03, ..] => {
            tracing::info!("a client began a TLS handshake on a plain HTTP port: use http://, or set a certificate");
        }
        _ if head.starts_with(b"PRI * HTTP/2") => {
            tracing::info!("a client spoke HTTP/2: this port serves only HTTP/1.1")
        }
        _ => {}
    }
    None
}
