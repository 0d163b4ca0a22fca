//! Tests the SDK while nodes restart and die: no call fails needlessly, and no write is lost or applied twice.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
};

use serde_json::json;

use super::failover::generation;
use crate::harness::{Client, cluster::Cluster, setting, wait_for};

/// Clients that write and read through the SDK while something happens to the nodes.
struct Load {
    stop: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
    workers: Vec<thread::JoinHandle<Vec<String>>>,
}

impl Load {
    fn start(cluster: &Cluster, key: &str) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let done = Arc::<AtomicU64>::default();
        let urls: Vec<String> = cluster.nodes.iter().map(|node| format!("http://{}", node.public)).collect();
        let workers = (0..4).map(|worker| {
            let (stop, done, key) = (stop.clone(), done.clone(), key.to_owned());
            let urls: Vec<String> = (0..urls.len()).map(|n| urls[(n + worker) % urls.len()].clone()).collect();
            thread::spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(async {
                    let client = insidb_client::Client::builder().urls(urls).key(key).build().unwrap();
                    let mut failed = Vec::new();
                    // A lower bound on the counter, which only grows, and whether this client has written its cache
                    // key.
                    let (mut least, mut cached) = (0, false);
                    while !stop.load(Ordering::SeqCst) {
                        let n = done.fetch_add(1, Ordering::SeqCst);
                        match client.values().bump("n", 1).await {
                            Ok(sum) => least = sum.value,
                            Err(error) => failed.push(format!("bump {n}: {error}")),
                        }
                        let own = format!("k{worker}");
                        match client.cache().set(&own, "v").await {
                            Ok(_) => cached = true,
                            Err(error) => failed.push(format!("cache set {n}: {error}")),
                        }
                        match client.values().get("n").await {
                            Ok(read) if read.value.as_ref().map_or(0, |sum| sum.parse().unwrap()) >= least => {}
                            Ok(read) => failed.push(format!("wrong {n}: {:?} after {least}", read.value)),
                            Err(error) => failed.push(format!("get {n}: {error}")),
                        }
                        match client.cache().get(&own).await {
                            Ok(read) if read.value.is_some() || !cached => {}
                            Ok(_) => failed.push(format!("wrong {n}: the cache has lost {own}")),
                            Err(error) => failed.push(format!("get {n}: {error}")),
                        }
                    }
                    failed
                })
            })
        });
        let workers = workers.collect();
        Self { stop, done, workers }
    }

    /// Waits for so many more operations to have begun.
    fn await_more(&self, operations: u64) {
        let target = self.done.load(Ordering::SeqCst) + operations;
        wait_for("the load to go on", || (self.done.load(Ordering::SeqCst) >= target).then_some(()));
    }

    /// How many bumps were made, and what failed.
    fn end(self) -> (u64, Vec<String>) {
        self.stop.store(true, Ordering::SeqCst);
        let failed = self.workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect();
        (self.done.load(Ordering::SeqCst), failed)
    }
}

#[test]
fn a_rolling_restart_fails_no_call_of_the_sdk_and_keeps_the_cache() {
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    assert_eq!(cluster.client(0, &key).post("/cache", json!({"key": "k", "value": "v"})).status, 200);
    let before = generation(&mut cluster.client(0, &key));
    let load = Load::start(&cluster, &key);
    for number in 0..3 {
        load.await_more(200);
        assert_eq!(cluster.stop(number), Some(0));
        cluster.restart(number);
        cluster.await_voters();
    }
    load.await_more(200);
    let (bumps, failed) = load.end();
    assert!(failed.is_empty(), "{} of {bumps}: {:?}", failed.len(), &failed[..failed.len().min(5)]);
    let sum: u64 = data(&mut cluster.client(1, &key), "/vs?key=n").parse().unwrap();
    assert_eq!(sum, bumps, "each bump is applied once");
    assert_eq!(generation(&mut cluster.client(2, &key)), before);
    assert_eq!(data(&mut cluster.client(0, &key), "/cache?key=k"), "v");
}

fn data(client: &mut Client, path: &str) -> String {
    let answer = client.get(path);
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.json()["data"].as_str().unwrap().to_owned()
}

/// Kills nodes under load. `INSIDB_TEST_KILL_ROUNDS` sets the number of rounds.
#[test]
fn kills_under_load_lose_and_double_nothing() {
    let rounds = usize::try_from(setting("INSIDB_TEST_KILL_ROUNDS", 2)).unwrap();
    let mut cluster = Cluster::start_with(3, "checkpoint_bytes = 65536");
    let (key, _) = cluster.create_key(0, "tenant");
    let load = Load::start(&cluster, &key);
    for round in 0..rounds {
        load.await_more(100);
        // The leader every other time, else one of the followers.
        let leader = cluster.leader();
        let victim = if round % 2 == 0 { leader } else { cluster.others(leader)[round / 2 % 2] };
        cluster.kill(victim);
        load.await_more(100);
        cluster.restart(victim);
        cluster.await_voters();
    }
    let (bumps, failed) = load.end();
    cluster.await_whole();
    // Every failed write must report an unknown outcome. A read may fail, but must never return a wrong value.
    for failure in failed.iter().filter(|failure| !failure.starts_with("get")) {
        assert!(failure.contains("outcome is unknown"), "{failure}");
    }
    let unknown = failed.iter().filter(|failure| failure.starts_with("bump")).count() as u64;
    for number in 0..3 {
        let sum: u64 = data(&mut cluster.client(number, &key), "/vs?key=n").parse().unwrap();
        assert!((bumps - unknown..=bumps).contains(&sum), "{sum} of {bumps} bumps, {unknown} of them unknown");
        let usage = cluster.client(number, &key).get("/limits").json()["usage"]["bytes_on_disk"].clone();
        assert_eq!(usage, json!(1 + sum.to_string().len()), "node {number}");
    }
}
