//! A test network made of Linux network namespaces: one per node, and a hub that bridges them and hosts the clients.
//!
//! A partition is a blackhole route in the sender's namespace, so it can be one-way. A blackhole rule there closes one
//! port of the receiver. Clients can always reach all
//! nodes. A thread enters the hub with `setns`, so the program need not be restarted inside the namespace.

use std::{
    fs::File,
    io,
    net::{IpAddr, SocketAddr},
    os::fd::AsFd,
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};

/// The namespaces, removed when dropped.
pub(crate) struct Network {
    hub: String,
    nodes: usize,
    /// The links that are currently cut, as (sender, receiver).
    cuts: Vec<(usize, usize)>,
    /// The ports that are currently closed, as (sender, receiver's address).
    closed: Vec<(usize, SocketAddr)>,
}

fn ip(arguments: &[&str]) -> anyhow::Result<()> {
    let output =
        Command::new("ip").args(arguments).stdin(Stdio::null()).output().context("there is no program `ip`")?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`ip {}`: {}", arguments.join(" "), said.trim());
    Ok(())
}

impl Network {
    /// Creates the namespaces and the bridge.
    pub(crate) fn make(nodes: usize) -> anyhow::Result<Self> {
        let network =
            Self { hub: format!("insidb-bb-{}", std::process::id()), nodes, cuts: Vec::new(), closed: Vec::new() };
        network.build()?;
        Ok(network)
    }

    fn build(&self) -> anyhow::Result<()> {
        let hub = &self.hub;
        ip(&["netns", "add", hub])?;
        ip(&["-n", hub, "link", "set", "lo", "up"])?;
        ip(&["-n", hub, "link", "add", "bridge", "type", "bridge"])?;
        ip(&["-n", hub, "addr", "add", "10.77.0.254/24", "dev", "bridge"])?;
        ip(&["-n", hub, "link", "set", "bridge", "up"])?;
        for number in 0..self.nodes {
            let (node, port) = (self.namespace(number), format!("port{number}"));
            ip(&["netns", "add", &node])?;
            ip(&["-n", hub, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &node])?;
            ip(&["-n", hub, "link", "set", &port, "master", "bridge", "up"])?;
            ip(&["-n", &node, "addr", "add", &format!("{}/24", Self::address(number)), "dev", "eth0"])?;
            ip(&["-n", &node, "link", "set", "lo", "up"])?;
            ip(&["-n", &node, "link", "set", "eth0", "up"])?;
        }
        Ok(())
    }

    /// The name of a node's namespace, for `ip netns exec`.
    pub(crate) fn namespace(&self, number: usize) -> String {
        format!("{}-{number}", self.hub)
    }

    /// The address of a node.
    pub(crate) fn address(number: usize) -> IpAddr {
        IpAddr::from([10, 77, 0, u8::try_from(number + 1).unwrap_or(u8::MAX)])
    }

    /// Opens a handle through which threads can enter the hub's namespace.
    pub(crate) fn door(&self) -> anyhow::Result<Door> {
        let path = format!("/run/netns/{}", self.hub);
        File::open(&path).map(Door).with_context(|| format!("cannot open {path}"))
    }

    /// Drops all packets that node `from` sends to node `to`.
    pub(crate) fn cut(&mut self, from: usize, to: usize) -> anyhow::Result<()> {
        if !self.cuts.contains(&(from, to)) {
            self.route("add", from, to)?;
            self.cuts.push((from, to));
        }
        Ok(())
    }

    /// Drops the packets that node `from` sends to this port.
    pub(crate) fn close_port(&mut self, from: usize, to: SocketAddr) -> anyhow::Result<()> {
        self.closed.push((from, to));
        self.rule("add", from, to)
    }

    /// Restores all links that were cut, and all ports that were closed.
    pub(crate) fn mend(&mut self) -> anyhow::Result<()> {
        for (from, to) in std::mem::take(&mut self.cuts) {
            self.route("del", from, to)?;
        }
        std::mem::take(&mut self.closed).into_iter().try_for_each(|(from, to)| self.rule("del", from, to))
    }

    fn rule(&self, change: &str, from: usize, to: SocketAddr) -> anyhow::Result<()> {
        let (host, port) = (to.ip().to_string(), to.port().to_string());
        ip(&["-n", &self.namespace(from), "rule", change, "to", &host, "ipproto", "tcp", "dport", &port, "blackhole"])
    }

    fn route(&self, change: &str, from: usize, to: usize) -> anyhow::Result<()> {
        ip(&["-n", &self.namespace(from), "route", change, "blackhole", &Self::address(to).to_string()])
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for number in 0..self.nodes {
            drop(ip(&["netns", "del", &self.namespace(number)]));
        }
        drop(ip(&["netns", "del", &self.hub]));
    }
}

/// A handle to the hub's namespace. `enter` moves the calling thread into it.
pub(crate) struct Door(File);

impl Door {
    #[cfg(target_os = "linux")]
    pub(crate) fn enter(&self) -> io::Result<()> {
        use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
        Ok(move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network))?)
    }

    /// Always fails, because network namespaces exist only on Linux.
    #[cfg(not(target_os = "linux"))]
    pub(crate) fn enter(&self) -> io::Result<()> {
        drop(self.0.as_fd());
        Err(io::ErrorKind::Unsupported.into())
    }
}
