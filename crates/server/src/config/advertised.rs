//! The addresses that a node advertises to Redis clients, and whether other machines can use them.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use peer::message::Advertised;

use super::Config;

impl Config {
    /// The advertised addresses of a node whose Redis and Sentinel listeners are bound to these.
    pub(crate) fn advertised(&self, resp: Option<SocketAddr>, sentinel: Option<SocketAddr>) -> Advertised {
        let of = |bound: Option<SocketAddr>, setting: &String| {
            bound.map(|bound| if setting.is_empty() { bound.to_string() } else { setting.clone() })
        };
        Advertised { resp: of(resp, &self.resp_advertise), sentinel: of(sentinel, &self.sentinel_advertise) }
    }

    /// The hosts to which Sentinel and redirects send clients, and which those check the certificate against.
    pub(crate) fn told_hosts(&self) -> Vec<String> {
        let Advertised { resp, sentinel } =
            self.advertised(self.sentinel_address.and(self.resp_address), self.sentinel_address);
        // Another port belongs to a proxy, which has its own certificate.
        let url = self.public_url.strip_prefix("https://").map(|rest| rest.trim_end_matches('/'));
        let url = url.filter(|rest| rest.ends_with(&format!(":{}", self.public_address.port())));
        let told = [resp.as_deref(), sentinel.as_deref(), url]
            .into_iter()
            .flatten()
            .filter(|it| ip(it).is_none_or(|ip| !ip.is_unspecified()));
        Vec::from_iter(BTreeSet::from_iter(told.filter_map(|it| Some(host::address::split(it)?.0.to_owned()))))
    }

    /// The address at which the other nodes reach this one, as far as the settings tell.
    pub(crate) fn peer(&self) -> Option<String> {
        if self.peer_advertise.is_empty() {
            self.peer_address.map(|it| it.to_string())
        } else {
            Some(self.peer_advertise.clone())
        }
    }

    /// Names each address that Sentinel would tell clients, and that they probably cannot use.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let Some(sentinel) = self.sentinel_address else { return Vec::new() };

        let is_local = sentinel.ip().is_loopback() && self.peer().is_none_or(|peer| is_loopback(&peer));
        let Advertised { resp, sentinel } = self.advertised(self.resp_address, Some(sentinel));
        let warning = |(listener, address): (&str, Option<String>)| {
            let address = address?;
            let kind = match ip(&address) {
                Some(ip) if ip.is_unspecified() => "a wildcard",
                _ if !is_local && is_loopback(&address) => "a loopback",
                _ => return None,
            };
            Some(format!(
                "Sentinel tells clients {address}, {kind} address that other machines cannot use. Check `{listener}_address`, \
                 and set `{listener}_advertise` to where clients reach this node"
            ))
        };
        [("resp", resp), ("sentinel", sentinel)].into_iter().filter_map(warning).collect()
    }
}

fn ip(address: &str) -> Option<IpAddr> {
    address.parse().ok().as_ref().map(SocketAddr::ip)
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:") || ip(address).is_some_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_named_if_clients_elsewhere_would_be_told_it() {
        for (resp, advertise, sentinel, peer, expected) in [
            ("127.0.0.1:1", "", "127.0.0.1:2", "", 0),
            ("127.0.0.1:1", "", "127.0.0.1:2", "localhost:3", 0),
            ("127.0.0.1:1", "", "127.0.0.1:2", "db1:3", 2),
            ("127.0.0.1:1", "", "10.0.0.1:2", "", 1),
            ("[::]:1", "", "0.0.0.0:2", "", 2),
            ("0.0.0.0:1", "db1:1", "10.0.0.1:2", "db1:3", 0),
            ("0.0.0.0:1", "", "", "db1:3", 0),
        ] {
            let config = Config {
                resp_address: resp.parse().ok(),
                resp_advertise: advertise.to_owned(),
                sentinel_address: sentinel.parse().ok(),
                peer_advertise: peer.to_owned(),
                ..Config::default()
            };
            assert_eq!(config.warnings().len(), expected, "{resp} {advertise} {sentinel} {peer}");
        }
    }
}
