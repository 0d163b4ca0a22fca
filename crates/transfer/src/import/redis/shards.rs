//! The shards of a Redis Cluster, from the reply to `CLUSTER NODES`.
//!
//! A node's view of the others may be late, so each primary is asked for its own slots. A key can be missed only if its slot moves, and
//! that changes the line of the primary that had it.

use std::ops::RangeInclusive;

use insidb_client::Reply;
use resp::slot::{SLOTS, slot_of};
use url::Host;

use crate::remote::Address;
use crate::reply;

/// One node's line.
#[derive(Clone, PartialEq)]
pub(super) struct Node {
    /// Its host and port, unless it is the node that has answered.
    other: Option<(String, u16)>,
    /// It rises when the node takes a slot.
    epoch: String,
    slots: Vec<RangeInclusive<u16>>,
    pub(super) is_migrating: bool,
}

/// The nodes that have slots or are getting some. None if the command is refused.
pub(super) fn primaries(reply: &Reply) -> Vec<Node> {
    let text = String::from_utf8_lossy(reply::bytes(reply).unwrap_or_default());
    text.lines().filter_map(Node::parse).filter(|node| node.is_migrating || !node.slots.is_empty()).collect()
}

/// Whether each slot belongs to exactly one of them.
pub(super) fn have_all_slots<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> bool {
    let mut slots = Vec::from_iter(nodes.into_iter().flat_map(|node| node.slots.iter().cloned().flatten()));
    slots.sort_unstable();
    slots.into_iter().eq(0..SLOTS)
}

impl Node {
    /// `id ip:port@bus[,hostname[,…]] flags primary ping pong epoch link [slot …]`
    fn parse(line: &str) -> Option<Self> {
        let [_, address, flags, _, _, _, epoch, _, slots @ ..] = &Vec::from_iter(line.split_whitespace())[..] else {
            return None;
        };
        let (ip, port) = address.split(['@', ',']).next()?.rsplit_once(':')?;
        // A certificate has the name.
        let host = address.split(',').nth(1).filter(|name| !name.is_empty()).unwrap_or(ip);
        let range = |text: &&str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some(first.parse().ok()?..=last.parse().ok()?)
        };
        Some(Self {
            other: (!flags.contains("myself")).then_some((host.to_owned(), port.parse().ok()?)),
            epoch: (*epoch).to_owned(),
            slots: slots.iter().filter_map(range).collect(),
            is_migrating: slots.iter().any(|slot| slot.starts_with('[')),
        })
    }

    pub(super) fn has_answered(&self) -> bool {
        self.other.is_none()
    }

    pub(super) fn owns(&self, key: &[u8]) -> bool {
        let slot = slot_of(key);
        self.slots.iter().any(|range| range.contains(&slot))
    }

    /// Its address, given that of the node that has answered.
    pub(super) fn address(&self, asked: &Address) -> Address {
        let Some((host, port)) = &self.other else { return asked.clone() };
        let host = host.parse().map(Host::Ipv6).or_else(|_| Host::parse(host));
        let mut address = asked.clone();
        (address.host, address.port) = (host.unwrap_or_else(|_| asked.host.clone()), *port);
        address
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::Side;

    #[test]
    fn lines_name_their_hosts_and_slots() {
        let text = "a :6379@16379 myself,master - 0 0 1 connected 0-99 101 [100-<-b]\n\
            b ::1:7@8,,tls-port=0 master - 0 0 2 connected 100\n\
            c 10.0.0.3:9@10,db3.example master - 0 0 3 connected 102-16383\n\
            d 10.0.0.4:9@10 slave c 0 0 3 connected\n";
        let (nodes, asked) =
            (primaries(&Reply::Bytes(text.into())), Address::parse("redis://db1:5", Side::Source).unwrap());
        let show =
            |node: &Node| format!("{}:{} {}", node.address(&asked).host, node.address(&asked).port, node.is_migrating);
        assert_eq!(Vec::from_iter(nodes.iter().map(show)), ["db1:5 true", "[::1]:7 false", "db3.example:9 false"]);
        assert!(have_all_slots(&nodes) && !have_all_slots(&nodes[1..]));
    }
}
