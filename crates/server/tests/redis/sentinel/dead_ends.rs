//! Nodes that run, but are of no use to a client: one whose Redis port is closed, and one that has lost only the Cache.

use std::{
    fs::File,
    io::Write,
    net::{TcpListener, TcpStream},
    path::Path,
    process::Command,
};

use tempfile::tempdir;

use super::{ASK, ask, sentinel};
use crate::{
    batches::{elect, undisturbed},
    client::Redis,
    harness::{Server, cluster::Cluster, skip, wait_for},
};

/// Nodes 0 and 1 are behind NAT. The nodes never reach node 0's address, and reach node 1's until the test closes it.
#[test]
fn a_master_is_passed_over_when_its_port_closes_but_not_for_an_address_that_only_clients_reach() {
    let (forwarded, other) = (TcpListener::bind("127.0.0.1:0").unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    // The port of an outgoing connection refuses connections, and no other program can take it.
    let refusing = TcpStream::connect(other.local_addr().unwrap()).unwrap();
    let ports = [refusing.local_addr(), forwarded.local_addr()].map(|address| address.unwrap().port());
    let mut cluster = Cluster::plan(3).founder().configure();
    for node in 0..3 {
        let advertise = ports.get(node).map(|port| format!("resp_advertise = \"localhost:{port}\""));
        let mut config = File::options().append(true).open(cluster.config(node)).unwrap();
        writeln!(config, "sentinel_address = \"127.0.0.1:0\"\n{}", advertise.unwrap_or_default()).unwrap();
        cluster.spawn(node);
    }
    cluster.await_voters();
    let masters = || [0, 1, 2].map(|node| ask(&mut sentinel(&cluster, node), ASK));
    let [first, second] = ports.map(|port| format!("[localhost {port}]"));
    let attention = || cluster.status(2)["attention"].to_string();

    // Two nodes probe each port. Eight rounds are more than it takes to pass a node over.
    forwarded.set_nonblocking(true).unwrap();
    while forwarded.accept().is_ok() {}
    (0..16).for_each(|_| drop(wait_for("a probe", || forwarded.accept().ok())));
    wait_for("all nodes to name node 0", || {
        elect(&cluster, 0);
        masters().iter().all(|master| *master == first).then_some(())
    });
    assert!(!attention().contains("passes it over"), "{}", attention());
    assert!(!cluster.log_text(2).contains("redis connection ended"), "probes fill the log");

    drop(forwarded);
    let warning =
        format!("Node {}: the other nodes cannot connect to its Redis port at localhost:{}", cluster.id(1), ports[1]);
    wait_for(&warning, || attention().contains(&warning).then_some(()));
    wait_for("all nodes to name another master than their leader", || {
        elect(&cluster, 1);
        let masters = masters();
        let is_agreed = masters.iter().all(|master| *master == masters[0] && master.starts_with('['));
        (is_agreed && masters[0] != second && cluster.leader() == 1).then_some(())
    });
    cluster.await_finding(2, "address_unusable", true);
    let _opened = wait_for("the port", || TcpListener::bind(("127.0.0.1", ports[1])).ok());
    wait_for("the warning to end", || (!attention().contains(&warning)).then_some(()));
}

#[test]
fn a_probe_from_an_address_that_is_not_permitted_gets_no_refusal() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_PERMITTED_IPS", "::1")]);
    assert!(Redis::connect(server.resp.unwrap()).read().unwrap().contains("permitted_ips"));
    undisturbed(|| {
        let mut probe = Redis::connect(server.resp.unwrap());
        probe.stream.shutdown(std::net::Shutdown::Write).unwrap();
        probe.read().map_or(Ok(()), Err)
    });
}

#[test]
fn a_node_that_has_lost_only_the_cache_sends_away_only_the_clients_of_the_cache() {
    let insid = Path::new(env!("CARGO_BIN_EXE_insid"));
    let python = insid.ancestors().nth(2).unwrap().join("redis-clients/python/bin/python");
    let can_cut = Command::new("unshare").args(["--net", "/usr/sbin/iptables", "-L"]).output();
    if !python.exists() || !can_cut.is_ok_and(|output| output.status.success()) {
        return skip("cutting a link needs root, iptables, and the client libraries that test.sh installs");
    }
    let mut program = Command::new(python);
    program.args(["-B", "-m", "sentinel.lost_cache"]).arg(insid);
    program.env("PYTHONPATH", Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/redis/clients"));
    assert!(program.status().unwrap().success());
}
