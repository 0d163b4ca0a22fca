//! Tests that CPU load causes no election, and that a node without a majority does not busy-loop.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use crate::harness::{
    cluster::Cluster,
    history::Traffic,
    pauses::{Round, undisturbed, undisturbed_by},
    wait_for,
};

/// How long the machine is kept busy.
const BUSY: Duration = Duration::from_secs(10);
/// A processor that stands still this long, as when a host pauses its virtual machine, can end a leader's lease by itself.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// The highest term of each group that any node is in.
fn terms(cluster: &Cluster) -> [u64; 2] {
    let status = cluster.status(0);
    ["values", "cache"].map(|group| {
        let nodes = status["nodes"].as_array().unwrap();
        nodes.iter().map(|node| node[group]["term"].as_u64().unwrap_or(0)).max().unwrap()
    })
}

/// Keeps every core busy until it is dropped.
struct Load {
    stop: Arc<AtomicBool>,
    threads: Vec<thread::JoinHandle<()>>,
}

impl Load {
    fn start() -> Self {
        let stop = Arc::<AtomicBool>::default();
        let cores = thread::available_parallelism().unwrap().get();
        let spin = |stop: Arc<AtomicBool>| {
            move || {
                while !stop.load(Ordering::Relaxed) {
                    std::hint::black_box(());
                }
            }
        };
        let threads = (0..cores).map(|_| thread::spawn(spin(stop.clone()))).collect();
        Self { stop, threads }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().unwrap());
    }
}

/// Runs `work` on a busy machine. An election fails the test, unless the machine was seen to pause: then it all runs again.
fn assert_no_election(cluster: &Cluster, traffic: &Traffic, mut work: impl FnMut()) {
    undisturbed_by(PAUSE_MIN, || {
        traffic.await_more(200);
        let (_load, before) = (Load::start(), terms(cluster));
        work();
        let after = terms(cluster);
        if after == before { Ok(()) } else { Err(format!("the terms went from {before:?} to {after:?}")) }
    });
}

#[test]
fn a_busy_machine_causes_no_election() {
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let traffic = Traffic::start(&cluster, &key);
    assert_no_election(&cluster, &traffic, || {
        let end = Instant::now() + BUSY;
        while Instant::now() < end {
            traffic.await_more(50);
        }
    });
    traffic.end_and_check(&mut cluster);
}

/// The reads of the traffic pass the long entries, and must stay linearizable.
#[test]
fn the_largest_deletes_of_a_tenant_cause_no_election() {
    let mut cluster = Cluster::start(3);
    let [(key, _), (careless, _)] = ["tenant", "careless"].map(|name| cluster.create_key(0, name));
    let traffic = Traffic::start(&cluster, &key);
    let keys: Vec<_> = (0..100_000).map(|number| format!("session:{number}")).collect();
    let send = |args: Vec<&str>| {
        let mut client = cluster.client(0, &careless);
        wait_for("a command to succeed", || (client.post("/redis/0", args.clone().into()).status == 200).then_some(()))
    };
    assert_no_election(&cluster, &traffic, || {
        for some in keys.chunks(2_000) {
            send(["MSET"].into_iter().chain(some.iter().flat_map(|key| [key, "v"])).collect());
        }
        send(["DEL"].into_iter().chain(keys[1_000..].iter().map(String::as_str)).collect());
        send(vec!["FLUSHDB"]);
    });
    traffic.end_and_check(&mut cluster);
}

#[test]
fn a_node_without_a_majority_waits_in_peace() {
    for leads in [true, false] {
        undisturbed(|| wait_without_a_majority(leads));
    }
}

fn wait_without_a_majority(leads: bool) -> Round {
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let leader = cluster.leader();
    let stays = if leads { leader } else { (leader + 1) % 3 };
    (0..3).filter(|number| *number != stays).for_each(|number| cluster.kill(number));
    let mut client = cluster.client(stays, &key);
    wait_for("the leader's lease to run out", || (client.get("/vs?key=k").status == 503).then_some(()));
    // Each of these waits for a leader as long as a request may.
    let (begun, before) = (Instant::now(), cluster.cpu_time(stays));
    for _ in 0..2 {
        assert_eq!(client.get("/vs?key=k").status, 503);
    }
    let (waited, worked) = (begun.elapsed(), cluster.cpu_time(stays) - before);
    // The status route still works without a majority.
    assert_eq!(cluster.status(stays)["nodes"].as_array().unwrap().len(), 3);
    // After a pause, the node's lease may have ended, and then it refuses at once.
    if waited < Duration::from_secs(1) {
        return Err(format!("it was refused within {waited:?}"));
    }
    assert!(worked < waited / 4, "{worked:?} of work in {waited:?}; the node led: {leads}");
    Ok(())
}
