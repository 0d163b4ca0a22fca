//! `CLUSTER`, for clients of Redis Cluster. They are shown each node as a master, because some ask only masters for the next one
//! when theirs has died. The *main* master, usually the leader, has all slots but one for each of the others.
//!
//! Only tenants with the limit `cluster` get these replies, because some clients choose their mode by them. No command is ever
//! redirected, since every node serves every key.

use std::ops::RangeInclusive;

use resp::{
    reply::Sink,
    slot::{SLOTS, slot_of},
};
use state::{api_keys::Entity, limits::Limit};

use crate::{
    arguments::{Args, quoted},
    error::{Error, ErrorKind},
};

const SUBCOMMANDS: [&str; 7] = ["HELP", "INFO", "KEYSLOT", "MYID", "NODES", "SHARDS", "SLOTS"];

/// The error of a command that needs a master while there is none.
pub const DOWN: Error = Error::new(ErrorKind::ClusterDown, "The cluster is down");

/// A command of Redis Cluster.
#[derive(Clone, Copy)]
pub enum Op<'a> {
    /// `ASKING`
    Asking,
    /// `CLUSTER HELP`
    Help,
    /// `CLUSTER KEYSLOT`
    KeySlot(&'a [u8]),
    /// A question about the [`Topology`]. The connection answers it.
    Report(Topic),
}

/// The subcommands that describe the [`Topology`].
#[derive(Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "they are the subcommands' names")]
pub enum Topic {
    Info,
    MyId,
    Nodes,
    Shards,
    Slots,
}

/// The slots of one node, in ascending order. A replica has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slots(Vec<RangeInclusive<u16>>);

impl Slots {
    /// One slot.
    pub fn one(slot: u16) -> Self {
        Self(vec![slot..=slot])
    }

    /// All slots but these.
    pub fn all_but(others: impl Iterator<Item = u16>) -> Self {
        let (mut ends, mut start) = (Vec::from_iter(others.chain([SLOTS])), 0);
        ends.sort_unstable();
        let ranges = ends.into_iter().map(|end| std::mem::replace(&mut start, end + 1)..end);
        Self(ranges.filter(|range| !range.is_empty()).map(|range| range.start..=range.end - 1).collect())
    }

    /// Whether the key's slot is among them.
    pub fn has(&self, key: &[u8]) -> bool {
        let slot = slot_of(key);
        self.0.iter().any(|range| range.contains(&slot))
    }

    /// Whether their node reports the number of keys. The main master reports all, because counting those of one slot would read every key.
    pub fn counts_keys(&self) -> bool {
        self.0.first().is_some_and(|range| range.len() > 1)
    }
}

/// The cluster as clients see it.
pub struct Topology {
    /// The nodes that serve Redis clients. The first is the main master, unless the cluster has none.
    pub nodes: Vec<Node>,
    /// The id of the node that answers.
    pub own_id: String,
    /// It rises with each election.
    pub epoch: u64,
    /// Whether the ports use TLS.
    pub has_tls: bool,
}

/// A node of the [`Topology`].
pub struct Node {
    /// 40 hexadecimal digits.
    pub id: String,
    /// The name or the IP address at which clients reach it.
    pub host: String,
    /// Its Redis port.
    pub port: u16,
    /// Whether clients should keep away from it.
    pub is_down: bool,
    /// Its slots. Without any, it is a replica of the main master.
    pub slots: Slots,
}

/// Whether a tenant is shown a Redis Cluster.
pub fn is_shown(entity: &Entity) -> bool {
    entity.limits[Limit::Cluster] != 0
}

/// The mode that `INFO` and `HELLO` report to a tenant.
pub fn mode(entity: &Entity) -> &'static str {
    if is_shown(entity) { "cluster" } else { "standalone" }
}

/// `CLUSTER subcommand [key]`
pub(crate) fn parse(args: Args<'_>) -> Result<Op<'_>, Error> {
    let Some(name) = SUBCOMMANDS.into_iter().find(|name| name.as_bytes().eq_ignore_ascii_case(args[1])) else {
        return Err(Error::of(
            ErrorKind::Probe,
            format!("unknown subcommand '{}'. Try CLUSTER HELP.", quoted(args[1])),
        ));
    };
    Ok(match (name, &args[2..]) {
        ("HELP", []) => Op::Help,
        ("INFO", []) => Op::Report(Topic::Info),
        ("KEYSLOT", [key]) => Op::KeySlot(key),
        ("MYID", []) => Op::Report(Topic::MyId),
        ("NODES", []) => Op::Report(Topic::Nodes),
        ("SHARDS", []) => Op::Report(Topic::Shards),
        ("SLOTS", []) => Op::Report(Topic::Slots),
        _ => return Err(Error::arity(&format!("cluster|{}", name.to_lowercase()))),
    })
}

impl Op<'_> {
    pub(crate) fn run(self, reply: &mut dyn Sink) -> Result<(), Error> {
        match self {
            Self::Asking => reply.ok(),
            Self::Help => {
                reply.array(1 + SUBCOMMANDS.len());
                ["CLUSTER has these subcommands:"].iter().chain(&SUBCOMMANDS).for_each(|line| reply.simple(line));
            }
            Self::KeySlot(key) => reply.count(slot_of(key)),
            // The script may run on another node.
            Self::Report(_) => {
                return Err(Error::new(ErrorKind::Unsupported, "This Redis command is not allowed from script"));
            }
        }
        Ok(())
    }
}

impl Node {
    fn is_master(&self) -> bool {
        !self.slots.0.is_empty()
    }
}

impl Topology {
    /// Answers a subcommand.
    ///
    /// # Errors
    /// If it needs a master, and there is none.
    pub fn report(&self, topic: Topic, reply: &mut dyn Sink) -> Result<(), Error> {
        match (topic, self.masters().next()) {
            (Topic::Info, _) => reply.verbatim(&self.info()),
            (Topic::MyId, _) => reply.bytes(self.own_id.as_bytes()),
            (Topic::Nodes, Some(main)) => {
                reply.verbatim(&String::from_iter(self.nodes.iter().map(|it| self.line(it, main))))
            }
            (Topic::Shards, Some(_)) => self.write_shards(reply),
            (Topic::Slots, Some(_)) => self.write_slots(reply),
            (_, None) => return Err(DOWN),
        }
        Ok(())
    }

    fn masters(&self) -> impl Iterator<Item = &Node> + Clone {
        self.nodes.iter().filter(|node| node.is_master())
    }

    /// A master and its replicas.
    fn shard<'a>(&'a self, master: &'a Node) -> impl Iterator<Item = &'a Node> + Clone {
        std::iter::once(master)
            .chain(self.nodes.iter().filter(|node| !node.is_master() && master.id == self.nodes[0].id))
    }

    fn info(&self) -> String {
        let size = self.masters().count();
        let (state, ok) = if size > 0 { ("ok", SLOTS) } else { ("fail", 0) };
        format!(
            "cluster_state:{state}\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{ok}\r\ncluster_slots_pfail:0\r\n\
             cluster_slots_fail:{}\r\ncluster_known_nodes:{}\r\ncluster_size:{size}\r\ncluster_current_epoch:{epoch}\r\n\
             cluster_my_epoch:{epoch}\r\ncluster_stats_messages_sent:0\r\ncluster_stats_messages_received:0\r\n",
            SLOTS - ok,
            self.nodes.len(),
            epoch = self.epoch,
        )
    }

    /// A line of `CLUSTER NODES`. There is no cluster bus, so its port is 0.
    fn line(&self, node @ Node { id, host, port, is_down, slots }: &Node, main: &Node) -> String {
        let own = if *id == self.own_id { "myself," } else { "" };
        let (failure, link) = if *is_down { (",fail", "disconnected") } else { ("", "connected") };
        let (role, followed) = if node.is_master() { ("master", "-") } else { ("slave", &*main.id) };
        let slots = String::from_iter(slots.0.iter().map(|range| match (range.start(), range.end()) {
            (start, end) if start == end => format!(" {start}"),
            (start, end) => format!(" {start}-{end}"),
        }));
        format!("{id} {host}:{port}@0 {own}{role}{failure} {followed} 0 0 {} {link}{slots}\n", self.epoch)
    }

    fn write_slots(&self, reply: &mut dyn Sink) {
        let ranges = self.masters().flat_map(|master| master.slots.0.iter().map(move |range| (range, master)));
        let mut ranges = Vec::from_iter(ranges);
        ranges.sort_by_key(|(range, _)| range.start());
        reply.array(ranges.len());
        for (range, master) in ranges {
            let nodes = self.shard(master).filter(|node| node.is_master() || !node.is_down);
            reply.array(2 + nodes.clone().count());
            [range.start(), range.end()].into_iter().for_each(|slot| reply.count(*slot));
            for Node { id, host, port, .. } in nodes {
                reply.array(4);
                reply.bytes(host.as_bytes());
                reply.count(*port);
                reply.bytes(id.as_bytes());
                reply.map(0);
            }
        }
    }

    fn write_shards(&self, reply: &mut dyn Sink) {
        reply.array(self.masters().count());
        for master in self.masters() {
            reply.map(2);
            reply.bytes(b"slots");
            reply.array(2 * master.slots.0.len());
            master.slots.0.iter().flat_map(|range| [range.start(), range.end()]).for_each(|slot| reply.count(*slot));
            reply.bytes(b"nodes");
            reply.array(self.shard(master).count());
            self.shard(master).for_each(|node| self.write_node(node, reply));
        }
    }

    fn write_node(&self, node @ Node { id, host, port, is_down, .. }: &Node, reply: &mut dyn Sink) {
        let (role, health) =
            (if node.is_master() { "master" } else { "replica" }, if *is_down { "fail" } else { "online" });
        let texts = [("id", &**id), ("ip", host), ("endpoint", host), ("role", role), ("health", health)];
        let numbers = [("port", *port), ("replication-offset", 0), ("tls-port", *port)];
        let numbers = &numbers[..2 + usize::from(self.has_tls)];
        reply.map(texts.len() + numbers.len());
        texts.iter().flat_map(|(name, text)| [name, text]).for_each(|word| reply.bytes(word.as_bytes()));
        for (name, number) in numbers {
            reply.bytes(name.as_bytes());
            reply.count(*number);
        }
    }
}
