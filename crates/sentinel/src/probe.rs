//! Finds out whether this node can connect to another node's Redis port, at the address that clients are told.
//!
//! That address may be one that only clients can use, as behind NAT. So a failure counts only if the address has worked before, or
//! has the same host as the node's peer address. A probe opens a TCP connection and sends nothing, so it needs no TLS and no API key.

use std::time::Duration;

use futures_util::future::select_ok;
use peer::names::Names;
use tokio::{net::TcpStream, time::timeout};

/// The time between the probes of a port, and the time that each may take.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// How many probes in a row change what is known of a port. A port that fails now and then stays closed, so the master stays too.
const FAILURES_TO_CLOSE: u32 = 3;
const SUCCESSES_TO_REOPEN: u32 = 10;

/// What the probes of one address have shown.
#[derive(Default)]
pub(crate) struct Port {
    /// `None` while that is unknown.
    pub(crate) is_open: Option<bool>,
    /// How many probes in a row have contradicted that.
    streak: u32,
}

impl Port {
    pub(crate) fn note(&mut self, has_connected: bool, is_on_peer_host: bool) {
        let streak_min = match (self.is_open, has_connected) {
            (None, true) => 1,
            (Some(false), true) => SUCCESSES_TO_REOPEN,
            (Some(true), false) => FAILURES_TO_CLOSE,
            (None, false) if is_on_peer_host => FAILURES_TO_CLOSE,
            (None | Some(false), false) | (Some(true), true) => return self.streak = 0,
        };
        self.streak += 1;
        if self.streak >= streak_min {
            *self = Self { is_open: Some(has_connected), streak: 0 };
        }
    }
}

/// Whether any of the addresses of `host:port` accepts a connection. `None` if the name does not resolve here in time.
pub(crate) async fn connect(names: &Names, address: &str) -> Option<bool> {
    let addresses = timeout(INTERVAL, names.resolve(address)).await.ok()?.ok().filter(|found| !found.is_empty())?;
    let attempts = select_ok(addresses.into_iter().map(|address| Box::pin(TcpStream::connect(address))));
    Some(matches!(timeout(INTERVAL, attempts).await, Ok(Ok(_))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_closes_soon_and_reopens_late() {
        for (probes, is_on_peer_host, expected, why) in [
            ("+", false, Some(true), "one success is proof"),
            ("----------", false, None, "an address behind NAT"),
            ("--", true, None, "too few failures"),
            ("---", true, Some(false), "a firewall from the start"),
            ("+---", false, Some(false), "an address that has worked"),
            ("+--+--+--", true, Some(true), "lost packets"),
            ("---+++++++++-+++++++++", true, Some(false), "a port that comes and goes"),
            ("---++++++++++", true, Some(true), "a mended firewall"),
        ] {
            let mut port = Port::default();
            probes.chars().for_each(|probe| port.note(probe == '+', is_on_peer_host));
            assert_eq!(port.is_open, expected, "{why}");
        }
    }
}
