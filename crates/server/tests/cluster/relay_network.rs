//! The relay under failures of the network and of names.
//!
//! The test runs itself again in a network namespace of its own. Each tenant's relay reaches the one target at another loopback
//! address, so all failures happen at the same time.

use std::{collections::BTreeSet, fs, process::Command, thread::park_timeout, time::Duration};

use crate::{
    harness::{
        names::Names,
        redis::{Redis, meanwhile},
        skip, wait_for,
    },
    moves::{Pair, SOURCE, TARGET},
};

/// Commands that cut the address `IP` off.
const FAILURES: [&str; 7] = [
    "iptables -A INPUT -d IP -j DROP",
    "iptables -A INPUT -s IP -j DROP",
    "iptables -A INPUT -d IP -j REJECT --reject-with icmp-net-unreachable",
    "iptables -A INPUT -d IP -j REJECT --reject-with icmp-port-unreachable",
    "iptables -A INPUT -d IP -p tcp -j REJECT --reject-with tcp-reset",
    "ip route add unreachable IP table local",
    "ip route add blackhole IP table local",
];
const REFUSE_NEW: &str = "iptables -A INPUT -d IP -p tcp --syn -j REJECT";

#[test]
fn relayed_connections_end_when_their_target_is_lost_and_only_then() {
    let isolated = || {
        let mut command = Command::new("unshare");
        command.arg("--net");
        command
    };
    if !isolated().args(["iptables", "-L"]).output().is_ok_and(|output| output.status.success()) {
        return skip("cannot filter packets in a network namespace: that needs `unshare`, `iptables` and root");
    }
    let inside = ["--exact", "relay_network::inside", "--ignored", "--nocapture"];
    assert!(
        isolated().arg(std::env::current_exe().unwrap()).args(inside).env(ISOLATED, "1").status().unwrap().success()
    );
}

/// Tells the inner process that it may change its network.
const ISOLATED: &str = "INSIDB_TEST_ISOLATED";

fn run(command: &str) -> String {
    let words: Vec<_> = command.split(' ').collect();
    let output = Command::new(words[0]).args(&words[1..]).output().unwrap();
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// A moved tenant, whose relay has the host name `tN` and at first the address `127.0.1.N`.
struct Tenant {
    key: String,
    ip: String,
    redis: Redis,
}

impl Tenant {
    fn run(&self, command: &str) {
        run(&command.replace("IP", &self.ip));
    }

    /// The source's ports of the connections to the target.
    fn ports(&self) -> BTreeSet<String> {
        let sockets = run(&format!("ss -Htn state established dst {}", self.ip));
        sockets.lines().map(|line| line.split(':').nth(1).unwrap().split(' ').next().unwrap().to_owned()).collect()
    }

    fn drop_ports(&self, ports: impl IntoIterator<Item = String>) {
        ports.into_iter().for_each(|port| self.run(&format!("iptables -A INPUT -d IP -p tcp --sport {port} -j DROP")));
    }
}

#[test]
#[ignore = "the other test runs it, in a network of its own"]
fn inside() {
    std::env::var(ISOLATED).unwrap();
    run("ip link set lo up");
    let (mut pair, home) = (Pair::start(1), tempfile::tempdir().unwrap());
    let (names, count) = (Names::new(home.path(), 0), FAILURES.len() + 7);
    let resolve = |address: &dyn Fn(usize) -> Option<String>| {
        let lines = (1..=count).filter_map(|number| Some(format!("t{number} {}\n", address(number)?)));
        fs::write(names.variables()[1].1, format!("0\n{}", String::from_iter(lines))).unwrap();
    };
    resolve(&|number| Some(format!("127.0.1.{number}")));
    let (old_address, port) = (pair.clusters[SOURCE].nodes[0].resp, pair.clusters[TARGET].nodes[0].resp.port());
    pair.clusters[SOURCE].environment.extend(names.variables().map(|(name, value)| (name.into(), value.into())));
    pair.clusters[TARGET].environment.push(("INSIDB_RESP_ADDRESS".into(), format!("0.0.0.0:{port}")));
    for cluster in &mut pair.clusters {
        cluster.kill(0);
        cluster.restart(0);
    }
    let tenant = |number| {
        let (key, id) = pair.clusters[SOURCE].create_key(0, "shop");
        pair.succeed(&id, &["--to-redis-url", &format!("redis://t{number}:{port}")]);
        Tenant { redis: Redis::login_at(old_address, &key), key, ip: format!("127.0.1.{number}") }
    };
    let mut tenants: Vec<_> = (1..=count).map(tenant).collect();
    for tenant in &tenants {
        wait_for("the heartbeat", || (tenant.ports().len() == 2).then_some(()));
    }
    let [unresolved, renumbered, replaced, closed, busy, forgotten, alone, cut @ ..] = &mut tenants[..] else {
        unreachable!()
    };

    // These three and `busy` must keep their connections.
    resolve(&|number| (number > 1).then(|| format!("127.0.{}.{number}", if number <= 3 { 2 } else { 1 })));
    closed.run(REFUSE_NEW);
    unresolved.redis.send(b"BLPOP jobs 0\r\n");
    // Only its heartbeat is starved.
    let earlier = busy.ports();
    let mut answered = Redis::login_at(old_address, &busy.key);
    busy.run(REFUSE_NEW);
    busy.drop_ports(earlier);
    let ping = || {
        assert_eq!(answered.ask(&["PING"]), "PONG");
        park_timeout(Duration::from_millis(100));
    };
    meanwhile(ping, || {
        let earlier = alone.ports();
        let mut lost = vec![Redis::login_at(old_address, &alone.key)];
        alone.drop_ports(&alone.ports() - &earlier);
        for (tenant, failure) in cut.iter_mut().zip(FAILURES) {
            lost.push(Redis::login_at(old_address, &tenant.key));
            tenant.run(failure);
        }
        replaced.run(FAILURES[0]);
        // New connections work, as after a firewall has lost its state.
        forgotten.drop_ports(forgotten.ports());
        // With a command on its way, a connection sends no keepalive probes.
        let mut waiting: Vec<_> = cut.iter_mut().chain([&mut *replaced, &mut *forgotten]).collect();
        waiting.iter_mut().for_each(|tenant| tenant.redis.send(b"PING\r\n"));
        waiting.iter_mut().for_each(|tenant| assert_eq!(tenant.redis.read(), None, "{}", tenant.ip));
        lost.iter_mut().for_each(|redis| assert_eq!(redis.read(), None));
    });

    assert_eq!(Redis::login_at(old_address, &unresolved.key).ask(&["RPUSH", "jobs", "a"]), "1");
    assert_eq!(unresolved.redis.read().unwrap(), "[jobs a]");
    for tenant in [renumbered, closed, alone] {
        assert_eq!(tenant.redis.ask(&["PING"]), "PONG", "{}", tenant.ip);
    }
    for tenant in [replaced, forgotten] {
        Redis::login_at(old_address, &tenant.key);
    }
}
