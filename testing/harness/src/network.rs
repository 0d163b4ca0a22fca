//! A test network made of Linux network namespaces: one per node, and a hub that bridges them and hosts the clients.
//!
//! A partition is a blackhole route in the sender's namespace, so it can be one-way. A blackhole rule there closes one
//! port of the receiver. Clients can always reach all nodes. A thread enters the hub with `setns`, and the threads that it
//! starts are there too.

use std::{
    fs::File,
    io,
    net::{IpAddr, SocketAddr},
    os::fd::AsFd,
    process::{Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

/// The namespaces, removed when dropped.
pub struct Network {
    hub: String,
    nodes: usize,
    /// The links that are currently cut, as (sender, receiver).
    cuts: Vec<(usize, usize)>,
    /// The ports that are currently closed, as (sender, receiver's address).
    closed: Vec<(usize, SocketAddr)>,
}

fn ip(arguments: &[&str]) -> io::Result<()> {
    let failure = |why: &str| io::Error::other(format!("`ip {}`: {}", arguments.join(" "), why.trim()));
    let output = Command::new("ip").args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| failure(&error.to_string()))?;
    if output.status.success() { Ok(()) } else { Err(failure(&String::from_utf8_lossy(&output.stderr))) }
}

impl Network {
    /// Creates the namespaces and the bridge.
    pub fn make(nodes: usize) -> io::Result<Self> {
        // Tests may share a process.
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let hub = format!("insidb-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let network = Self { hub, nodes, cuts: Vec::new(), closed: Vec::new() };
        network.build()?;
        Ok(network)
    }

    fn build(&self) -> io::Result<()> {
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
    pub fn namespace(&self, number: usize) -> String {
        format!("{}-{number}", self.hub)
    }

    /// The address of a node.
    pub fn address(number: usize) -> IpAddr {
        IpAddr::from([10, 77, 0, u8::try_from(number + 1).unwrap_or(u8::MAX)])
    }

    /// Opens a handle through which threads can enter the hub's namespace.
    pub fn door(&self) -> io::Result<Door> {
        File::open(format!("/run/netns/{}", self.hub)).map(Door)
    }

    /// Drops all packets that node `from` sends to node `to`.
    pub fn cut(&mut self, from: usize, to: usize) -> io::Result<()> {
        if !self.cuts.contains(&(from, to)) {
            self.route("add", from, to)?;
            self.cuts.push((from, to));
        }
        Ok(())
    }

    /// Drops the packets that node `from` sends to this port.
    pub fn close_port(&mut self, from: usize, to: SocketAddr) -> io::Result<()> {
        self.closed.push((from, to));
        self.rule("add", from, to)
    }

    /// Restores all links that were cut, and all ports that were closed.
    pub fn mend(&mut self) -> io::Result<()> {
        for (from, to) in std::mem::take(&mut self.cuts) {
            self.route("del", from, to)?;
        }
        std::mem::take(&mut self.closed).into_iter().try_for_each(|(from, to)| self.rule("del", from, to))
    }

    fn rule(&self, change: &str, from: usize, to: SocketAddr) -> io::Result<()> {
        let (host, port) = (to.ip().to_string(), to.port().to_string());
        ip(&["-n", &self.namespace(from), "rule", change, "to", &host, "ipproto", "tcp", "dport", &port, "blackhole"])
    }

    fn route(&self, change: &str, from: usize, to: usize) -> io::Result<()> {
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
pub struct Door(File);

impl Door {
    #[cfg(target_os = "linux")]
    pub fn enter(&self) -> io::Result<()> {
        use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
        Ok(move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network))?)
    }

    /// Always fails, because network namespaces exist only on Linux.
    #[cfg(not(target_os = "linux"))]
    pub fn enter(&self) -> io::Result<()> {
        drop(self.0.as_fd());
        Err(io::ErrorKind::Unsupported.into())
    }
}
