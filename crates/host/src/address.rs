//! Addresses that may have a host name.

use std::net::SocketAddr;

/// The host and the port of `host:port`. An IPv6 address loses its brackets. `None` for port 0, and for any other text.
pub fn split(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let is_of_name = |c: char| c.is_alphanumeric() || matches!(c, '-' | '.' | '_');
    let is_host = text.parse::<SocketAddr>().is_ok() || (!host.is_empty() && host.chars().all(is_of_name));
    Some((host.trim_matches(['[', ']']), port.parse().ok().filter(|port| is_host && *port != 0)?))
}

/// Whether `name` is this `host:port`, or its host.
pub fn is_named(address: &str, name: &str) -> bool {
    split(address).is_some_and(|(host, _)| [address, host].iter().any(|it| it.eq_ignore_ascii_case(name)))
}
