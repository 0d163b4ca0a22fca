//! Finds a client's IP address behind proxies, checks that it is permitted, and applies its rate limit.

use std::{net::IpAddr, num::NonZeroU32, sync::Arc, time::Duration};

use arc_swap::{ArcSwap, Guard};
use governor::{Quota, RateLimiter, clock::Clock as _, clock::QuantaClock, state::keyed::HashMapStateStore};
use ipnet::IpNet;
use node::rate_limit;

use crate::{Class, Error};

/// The maximum number of addresses that the rate limiter of one class tracks. At this bound, all requests of the class
/// are refused until a sweep frees entries. This keeps a flood of addresses from exhausting the node's memory.
const ADDRESSES_MAX: usize = 100_000;

type Limiter = RateLimiter<Client, HashMapStateStore<Client>, QuantaClock>;

/// The origin of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Client {
    /// The client has this IP address.
    At(IpAddr),
    /// A trusted proxy forwarded something that is not an IP address. All such clients share one rate limit.
    Unnamed,
}

impl std::fmt::Display for Client {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::At(address) => address.fmt(formatter),
            Self::Unnamed => formatter.write_str("unknown"),
        }
    }
}

impl Client {
    /// The key by which a client is limited: its IPv4 address, or its IPv6 /64 network. An IPv6 subscriber usually
    /// controls a whole /64.
    #[must_use]
    pub fn subscriber(self) -> Self {
        match self {
            Self::At(IpAddr::V6(address)) => Self::At(IpAddr::V6((address.to_bits() >> 64 << 64).into())),
            Self::At(IpAddr::V4(_)) | Self::Unnamed => self,
        }
    }
}

/// The permitted networks and the trusted proxies, from the settings.
pub struct Networks {
    /// Clients may connect from these networks. An empty list permits all.
    pub permitted: Vec<IpNet>,
    /// Proxies in these networks are trusted to forward the client's address.
    pub trusted_proxies: Vec<IpNet>,
}

/// The node's rules for client addresses: permitted networks, trusted proxies and rate limits.
pub struct AddressRules {
    networks: Arc<ArcSwap<Networks>>,
    /// By [`Class::index`].
    limits: [Option<AddressLimit>; Class::ALL.len()],
}

/// The rate limit of each class, in requests per second and client address. 0 means unlimited.
#[derive(Clone, Copy, Debug, Default)]
pub struct AddressRates {
    /// The limit for requests to the Value Store.
    pub values: u32,
    /// The limit for requests to the Cache.
    pub cache: u32,
    /// The limit for all other requests.
    pub system: u32,
}

struct AddressLimit {
    limiter: Limiter,
    per_second: NonZeroU32,
}

impl Networks {
    /// Finds the client's address. This is the address of the TCP peer, unless the peer is a trusted proxy. In that
    /// case it is the last forwarded address that is not itself a trusted proxy. A proxy that forwards no address
    /// counts as the client.
    ///
    /// `forwarded` returns the comma-separated lists, as in `X-Forwarded-For`. It is called only if proxies are trusted.
    pub fn client<'a, Lists>(&self, peer: IpAddr, forwarded: impl FnOnce() -> Lists) -> Client
    where
        Lists: DoubleEndedIterator<Item = &'a [u8]>,
    {
        let mut client = peer.to_canonical();
        if self.trusted_proxies.is_empty() {
            return Client::At(client);
        }
        let mut hops = forwarded().rev().flat_map(|list| list.rsplit(|byte| *byte == b','));
        while contains(&self.trusted_proxies, client) {
            let Some(hop) = hops.next() else { break };
            let Some(address) = named(hop) else { return Client::Unnamed };
            client = address.to_canonical();
        }
        Client::At(client)
    }

    /// Checks the client's address against the permitted networks.
    ///
    /// # Errors
    /// If the list of permitted networks is not empty, and the address is outside them or unknown.
    pub fn admit(&self, client: Client) -> Result<(), Error> {
        if self.permitted.is_empty() {
            return Ok(());
        }
        match client {
            Client::At(address) if contains(&self.permitted, address) => Ok(()),
            Client::At(_) => Err(Error::AddressForbidden),
            Client::Unnamed => Err(Error::AddressUnnamed),
        }
    }
}

impl AddressRules {
    /// Creates the rules from the configured networks and rate limits.
    pub fn new(networks: Arc<ArcSwap<Networks>>, rates: AddressRates) -> Self {
        Self { networks, limits: [rates.values, rates.cache, rates.system].map(AddressLimit::new) }
    }

    /// The networks from the latest reload of the settings. Do not hold the guard across an `await`.
    pub fn networks(&self) -> Guard<Arc<Networks>> {
        self.networks.load()
    }

    /// Takes one token from the client's rate limit for this class.
    ///
    /// # Errors
    /// [`Error::AddressRateLimited`].
    pub fn take(&self, client: Client, class: Class) -> Result<(), Error> {
        self.limits[class.index()].as_ref().map_or(Ok(()), |limit| limit.take(client))
    }

    /// Drops the entries of addresses whose token bucket is full again. Called about once a second.
    pub fn sweep(&self) {
        for limit in self.limits.iter().flatten() {
            limit.limiter.retain_recent();
        }
    }
}

impl AddressLimit {
    fn new(per_second: u32) -> Option<Self> {
        let per_second = NonZeroU32::new(per_second)?;
        let limiter =
            RateLimiter::new(Quota::per_second(per_second), HashMapStateStore::default(), QuantaClock::default());
        Some(Self { limiter, per_second })
    }

    fn take(&self, client: Client) -> Result<(), Error> {
        if self.limiter.len() >= ADDRESSES_MAX {
            return Err(self.limited(Duration::ZERO));
        }
        self.limiter
            .check_key(&client.subscriber())
            .map_err(|until| self.limited(until.wait_time_from(self.limiter.clock().now())))
    }

    fn limited(&self, wait: Duration) -> Error {
        let retry_after_s = wait.as_millis().div_ceil(1_000).max(1);
        Error::AddressRateLimited(rate_limit::Limited {
            per_second: self.per_second.get().into(),
            retry_after_s: u64::try_from(retry_after_s).unwrap_or(u64::MAX),
        })
    }
}

fn contains(networks: &[IpNet], address: IpAddr) -> bool {
    networks.iter().any(|network| network.contains(&address))
}

/// Parses one element of `X-Forwarded-For` as an IP address. Some proxies append the client's port, and then put an
/// IPv6 address in brackets. Some append the zone of a link-local address.
fn named(element: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(element).ok()?.trim();
    let host = match (text.strip_prefix('['), text.split_once(':')) {
        (Some(bracketed), _) => bracketed.split_once(']')?.0,
        (None, Some((host, port))) if !port.contains(':') => host,
        (None, _) => text,
    };
    host.split('%').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(permitted: &[&str], trusted: &[&str], rates: AddressRates) -> AddressRules {
        let parse = |networks: &[&str]| networks.iter().map(|network| network.parse().unwrap()).collect();
        let networks = Networks { permitted: parse(permitted), trusted_proxies: parse(trusted) };
        AddressRules::new(Arc::new(ArcSwap::from_pointee(networks)), rates)
    }

    fn at(address: &str) -> Client {
        Client::At(address.parse().unwrap())
    }

    /// The client of a request from `peer` that has these `X-Forwarded-For` headers.
    fn client<'a>(trusted: &[&str], peer: &str, forwarded: impl IntoIterator<Item = &'a [u8]>) -> Client {
        let lists: Vec<_> = forwarded.into_iter().collect();
        addresses(&[], trusted, AddressRates::default()).networks().client(peer.parse().unwrap(), || lists.into_iter())
    }

    #[test]
    fn forwarded_addresses_count_only_from_trusted_proxies_and_from_the_right() {
        let trusting = ["10.0.0.0/8", "::1/128"];
        for (trusted, peer, forwarded, expected) in [
            (&[][..], "10.0.0.1", vec!["1.2.3.4"], "10.0.0.1"),
            (&trusting[..], "9.9.9.9", vec!["1.2.3.4"], "9.9.9.9"),
            (&trusting[..], "10.0.0.1", vec!["1.2.3.4"], "1.2.3.4"),
            (&trusting[..], "::ffff:10.0.0.1", vec!["1.2.3.4"], "1.2.3.4"),
            (&trusting[..], "10.0.0.1", vec!["6.6.6.6, 1.2.3.4, 10.0.0.2"], "1.2.3.4"),
            (&trusting[..], "10.0.0.1", vec!["6.6.6.6", "1.2.3.4", "10.0.0.2"], "1.2.3.4"),
            (&trusting[..], "10.0.0.1", vec!["nonsense, 1.2.3.4, 10.0.0.2:80"], "1.2.3.4"),
            (&trusting[..], "10.0.0.1", vec![], "10.0.0.1"),
            (&trusting[..], "10.0.0.1", vec!["10.0.0.3"], "10.0.0.3"),
        ] {
            let found = client(trusted, peer, forwarded.iter().map(|value| value.as_bytes()));
            assert_eq!(found, at(expected), "{peer} {forwarded:?}");
        }
    }

    #[test]
    fn a_proxy_may_name_its_client_in_other_forms() {
        for (forwarded, expected) in [
            ("203.0.113.9:51234", "203.0.113.9"),
            ("6.6.6.6, 203.0.113.9:51234", "203.0.113.9"),
            ("[2001:db8::1]:443", "2001:db8::1"),
            ("[2001:db8::1]", "2001:db8::1"),
            ("2001:db8::1", "2001:db8::1"),
            ("[::ffff:203.0.113.9]:443", "203.0.113.9"),
            ("fe80::1%eth0", "fe80::1"),
            ("[fe80::1%eth0]:443", "fe80::1"),
        ] {
            assert_eq!(client(&["10.0.0.1/32"], "10.0.0.1", [forwarded.as_bytes()]), at(expected), "{forwarded}");
        }
    }

    #[test]
    fn who_is_not_named_is_neither_the_proxy_nor_permitted() {
        let rules =
            addresses(&["0.0.0.0/0", "::/0"], &["10.0.0.0/8"], AddressRates { system: 1, ..Default::default() });
        let unnamed: [&[u8]; 9] = [
            b"unknown",
            b"",
            b"1.2.3.4, ",
            b"1.2.3.4, unknown, 10.0.0.2",
            b"_hidden",
            b"1.2.3",
            b"[2001:db8::1",
            b":443",
            b"\xff",
        ];
        for forwarded in unnamed {
            let client = client(&["10.0.0.0/8"], "10.0.0.1", [forwarded]);
            assert_eq!(client, Client::Unnamed, "{forwarded:?}");
            assert!(matches!(rules.networks().admit(client), Err(Error::AddressUnnamed)));
        }
        // Garbage that the client put in the header does not hide the address that the proxy appended.
        assert_eq!(client(&["10.0.0.1/32"], "10.0.0.1", [&b"\xff, 1.2.3.4"[..]]), at("1.2.3.4"));
        assert!(addresses(&[], &["10.0.0.0/8"], AddressRates::default()).networks().admit(Client::Unnamed).is_ok());
        // Clients without an address share one rate limit, which is separate from the proxy's.
        assert!(rules.take(Client::Unnamed, Class::System).is_ok());
        assert!(rules.take(Client::Unnamed, Class::System).is_err());
        assert!(rules.take(at("10.0.0.1"), Class::System).is_ok());
    }

    #[test]
    fn only_permitted_addresses_come_in() {
        let all = addresses(&[], &[], AddressRates::default());
        assert!(all.networks().admit(at("1.2.3.4")).is_ok());
        let some = addresses(&["127.0.0.0/8", "fd00::/8"], &[], AddressRates::default());
        assert!(some.networks().admit(at("127.0.0.1")).is_ok());
        assert!(some.networks().admit(at("fd00::1")).is_ok());
        assert!(matches!(some.networks().admit(at("1.2.3.4")), Err(Error::AddressForbidden)));
    }

    #[test]
    fn each_route_class_has_its_own_limit() {
        let addresses = addresses(&[], &[], AddressRates { values: 2, ..AddressRates::default() });
        let client = at("2001:db8::1");
        let neighbour = at("2001:db8::2");
        assert!(addresses.take(client, Class::Values).is_ok());
        assert!(addresses.take(neighbour, Class::Values).is_ok());
        match addresses.take(client, Class::Values) {
            Err(Error::AddressRateLimited(limited)) => {
                assert_eq!(limited, rate_limit::Limited { per_second: 2, retry_after_s: 1 });
            }
            other => panic!("{other:?}"),
        }
        assert!(addresses.take(client, Class::Cache).is_ok());
        assert!(addresses.take(at("1.2.3.4"), Class::Values).is_ok());
    }
}
