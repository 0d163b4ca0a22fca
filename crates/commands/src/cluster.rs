//! `CLUSTER`, for clients of Redis Cluster. They are shown one shard that has all slots.
//!
//! Only tenants with the limit `cluster` get these replies, because some clients choose their mode by them. No command is ever
//! redirected, since every node serves every key.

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

/// A command of Redis Cluster.
#[derive(Clone, Copy)]
pub enum Op<'a> {
    /// `ASKING`
    Asking,
    /// `CLUSTER HELP`
    Help,
    /// `CLUSTER KEYSLOT`
    KeySlot(&'a [u8]),
    /// A question about the [`Shard`]. The connection answers it.
    Report(Topic),
}

/// The subcommands that describe the [`Shard`].
#[derive(Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "they are the subcommands' names")]
pub enum Topic {
    Info,
    MyId,
    Nodes,
    Shards,
    Slots,
}

/// The one shard.
pub struct Shard {
    /// The master, if there is one.
    pub master: Option<Node>,
    /// The other nodes that serve Redis clients.
    pub replicas: Vec<Node>,
    /// The id of the node that answers.
    pub own_id: String,
    /// It rises with each election.
    pub epoch: u64,
    /// Whether the ports use TLS.
    pub has_tls: bool,
}

/// A node of the [`Shard`].
pub struct Node {
    /// 40 hexadecimal digits.
    pub id: String,
    /// The name or the IP address at which clients reach it.
    pub host: String,
    /// Its Redis port.
    pub port: u16,
    /// Whether clients should keep away from it.
    pub is_down: bool,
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

impl Shard {
    /// Answers a subcommand.
    ///
    /// # Errors
    /// If it needs a master, and there is none.
    pub fn report(&self, topic: Topic, reply: &mut dyn Sink) -> Result<(), Error> {
        match (topic, &self.master) {
            (Topic::Info, _) => reply.verbatim(&self.info()),
            (Topic::MyId, _) => reply.bytes(self.own_id.as_bytes()),
            (Topic::Nodes, Some(master)) => {
                reply.verbatim(&String::from_iter(self.all().map(|it| self.line(it, master))))
            }
            (Topic::Shards, Some(_)) => self.write_shards(reply),
            (Topic::Slots, Some(_)) => self.write_slots(reply),
            (_, None) => return Err(Error::new(ErrorKind::ClusterDown, "The cluster is down")),
        }
        Ok(())
    }

    /// The master comes first.
    fn all(&self) -> impl Iterator<Item = &Node> + Clone {
        self.master.iter().chain(&self.replicas)
    }

    fn info(&self) -> String {
        let (state, ok) = if self.master.is_some() { ("ok", SLOTS) } else { ("fail", 0) };
        format!(
            "cluster_state:{state}\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{ok}\r\ncluster_slots_pfail:0\r\n\
             cluster_slots_fail:{}\r\ncluster_known_nodes:{}\r\ncluster_size:1\r\ncluster_current_epoch:{epoch}\r\n\
             cluster_my_epoch:{epoch}\r\ncluster_stats_messages_sent:0\r\ncluster_stats_messages_received:0\r\n",
            SLOTS - ok,
            self.all().count(),
            epoch = self.epoch,
        )
    }

    /// A line of `CLUSTER NODES`. There is no cluster bus, so its port is 0.
    fn line(&self, Node { id, host, port, is_down }: &Node, master: &Node) -> String {
        let own = if *id == self.own_id { "myself," } else { "" };
        let (failure, link) = if *is_down { (",fail", "disconnected") } else { ("", "connected") };
        let (role, followed, slots) =
            if *id == master.id { ("master", "-", " 0-16383") } else { ("slave", &*master.id, "") };
        format!("{id} {host}:{port}@0 {own}{role}{failure} {followed} 0 0 {} {link}{slots}\n", self.epoch)
    }

    fn write_slots(&self, reply: &mut dyn Sink) {
        let nodes = self.master.iter().chain(self.replicas.iter().filter(|node| !node.is_down));
        reply.array(1);
        reply.array(2 + nodes.clone().count());
        [0, SLOTS - 1].into_iter().for_each(|slot| reply.count(slot));
        for Node { id, host, port, .. } in nodes {
            reply.array(4);
            reply.bytes(host.as_bytes());
            reply.count(*port);
            reply.bytes(id.as_bytes());
            reply.map(0);
        }
    }

    fn write_shards(&self, reply: &mut dyn Sink) {
        reply.array(1);
        reply.map(2);
        reply.bytes(b"slots");
        reply.array(2);
        [0, SLOTS - 1].into_iter().for_each(|slot| reply.count(slot));
        reply.bytes(b"nodes");
        reply.array(self.all().count());
        for (at, Node { id, host, port, is_down }) in self.all().enumerate() {
            let (role, health) = (if at == 0 { "master" } else { "replica" }, if *is_down { "fail" } else { "online" });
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
}
