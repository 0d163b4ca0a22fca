//! Assigns ports to several nodes on one machine.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr, TcpListener},
};

use anyhow::Context;
use consensus::env::Env;
use serde::{Deserialize, Serialize};

use super::Failure;

/// Free ports are picked from this range. It is below the ephemeral ports of outgoing connections, so a restarted node
/// finds its ports still free.
const FREE_PORTS: std::ops::Range<u16> = 10_000..32_000;

/// One node's addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeAddresses {
    /// The HTTP address for tenants.
    pub(crate) public: SocketAddr,
    /// The HTTP address for operators.
    pub(crate) private: SocketAddr,
    /// The address for the other nodes, always on loopback.
    pub(crate) peer: SocketAddr,
    /// The address for Redis clients, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) resp: Option<SocketAddr>,
    /// The address of its Sentinel, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sentinel: Option<SocketAddr>,
}

/// Assigns addresses to `count` nodes. Public and private ports come in consecutive pairs (`8080/8081`, `8082/8083`,
/// …), and the peer ports follow the last pair. Redis and Sentinel ports are consecutive. Port 0 picks free ports.
///
/// # Errors
/// When a port would exceed 65535, two ports collide, or no port is free.
pub(crate) fn one_after_another(
    public: SocketAddr,
    private: SocketAddr,
    [resp, sentinel]: [Option<SocketAddr>; 2],
    count: u16,
    env: &dyn Env,
) -> Result<Vec<NodeAddresses>, Failure> {
    let mut picked = Vec::new();
    let mut assign = |first: SocketAddr, step: u16| -> Result<SocketAddr, Failure> {
        let port = match first.port() {
            0 => free_port(first, env, &mut picked)?,
            port => port
                .checked_add(step)
                .ok_or_else(|| Failure::Usage(format!("there are not enough ports after {first} for {count} nodes")))?,
        };
        Ok(SocketAddr::new(first.ip(), port))
    };
    let is_free_choice = public.port() == 0 || private.port() == 0;
    let last = public.port().max(private.port());
    let first_peer = SocketAddr::from((Ipv4Addr::LOCALHOST, if is_free_choice { 0 } else { last }));
    let nodes = (0..count).map(|n| -> Result<NodeAddresses, Failure> {
        let (public, private) = (assign(public, 2 * n)?, assign(private, 2 * n)?);
        let peer = assign(first_peer, 2 * count - 1 + n)?;
        let [resp, sentinel] = [resp, sentinel].map(|first| first.map(|first| assign(first, n)).transpose());
        Ok(NodeAddresses { public, private, peer, resp: resp?, sentinel: sentinel? })
    });
    let nodes: Vec<NodeAddresses> = nodes.collect::<Result<_, Failure>>()?;
    let of_node =
        |node: &NodeAddresses| [Some(node.public), Some(node.private), Some(node.peer), node.resp, node.sentinel];
    let all: Vec<SocketAddr> = nodes.iter().flat_map(of_node).flatten().collect();
    if all.iter().collect::<BTreeSet<_>>().len() < all.len() {
        return Err(Failure::Usage(format!(
            "{count} nodes one after another from {public} and {private} meet on the same ports: choose ports next to each \
             other, or further apart. Those of --resp and --sentinel must be {count} apart"
        )));
    }
    Ok(nodes)
}

/// Finds a free port on the address's IP. Its listener is kept in `picked`, so that the port is not picked twice.
fn free_port(address: SocketAddr, env: &dyn Env, picked: &mut Vec<TcpListener>) -> anyhow::Result<u16> {
    let count = FREE_PORTS.len();
    let begin = usize::try_from(env.random_u64() % count as u64).unwrap_or_default();
    // Try each port once, starting at a random one.
    let mut ports = FREE_PORTS.cycle().skip(begin).take(count);
    let found = ports.find_map(|port| TcpListener::bind((address.ip(), port)).ok());
    let listener = found.with_context(|| format!("there is no free port on {}", address.ip()))?;
    let port = listener.local_addr().context("cannot read the address of a free port")?.port();
    picked.push(listener);
    Ok(port)
}

#[cfg(test)]
mod tests {
    use consensus::env::System;

    use super::*;

    fn addresses(public: &str, private: &str, count: u16) -> Result<Vec<NodeAddresses>, Failure> {
        let resp = Some("127.0.0.1:6380".parse().unwrap());
        one_after_another(public.parse().unwrap(), private.parse().unwrap(), [resp, None], count, &System::new())
    }

    #[test]
    fn pairs_follow_one_another_and_the_peers_follow_the_pairs() {
        let nodes = addresses("127.0.0.1:8080", "127.0.0.1:8081", 3).unwrap();
        let ports: Vec<_> = nodes.iter().map(|it| [it.public.port(), it.private.port(), it.peer.port()]).collect();
        assert_eq!(ports, [[8080, 8081, 8086], [8082, 8083, 8087], [8084, 8085, 8088]]);
        let resp: Vec<_> = nodes.iter().map(|it| it.resp.unwrap().port()).collect();
        assert_eq!(resp, [6380, 6381, 6382]);
    }

    #[test]
    fn free_ports_are_all_different() {
        let nodes = addresses("127.0.0.1:0", "127.0.0.1:0", 7).unwrap();
        assert_eq!(nodes.len(), 7);
        assert!(nodes.iter().all(|node| FREE_PORTS.contains(&node.peer.port())));
    }

    #[test]
    fn ports_that_meet_or_end_are_refused() {
        assert!(matches!(addresses("127.0.0.1:8080", "127.0.0.1:8082", 3), Err(Failure::Usage(_))));
        assert!(matches!(addresses("127.0.0.1:65530", "127.0.0.1:65531", 3), Err(Failure::Usage(_))));
    }
}
