//! Many tenants are restored at once, as after a deploy that has spoiled them all.

use std::{collections::BTreeSet, net::SocketAddr, thread::scope};

use serde_json::{Value, json};

use super::{get, set, start};
use crate::harness::{Client, books::check_hashes, cluster::Cluster, redis::meanwhile, wait_for};

const TENANTS: usize = 50;
/// The counter `n` is at least this high before the event, and far lower after it.
const SPOILED: u64 = 1_000_000;

fn at_once<T: Send>(count: usize, each: impl Fn(usize) -> T + Sync) -> Vec<T> {
    let each = &each;
    scope(|scope| {
        let threads = Vec::from_iter((0..count).map(|number| scope.spawn(move || each(number))));
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Adds to `n`, and returns the sum if that is acknowledged.
fn add(node: SocketAddr, key: &str, amount: u64) -> Option<u64> {
    let (mut client, body) = (Client::try_connect(node).ok()?.key(key), json!(["INCRBY", "n", amount]).to_string());
    client.try_request_with("POST", "/redis/0", "", body.as_bytes()).ok()?.json()["result"].as_u64()
}

/// Runs `event` while a client for each of `keys` counts. Returns the highest sum that each was told.
fn while_counting<T>(node: SocketAddr, keys: &[String], event: impl FnOnce() -> T) -> (T, Vec<u64>) {
    let mut highest = Vec::from_iter(keys.iter().map(|key| wait_for("a write", || add(node, key, SPOILED))));
    let count = || highest = at_once(keys.len(), |at| highest[at].max(add(node, &keys[at], 1).unwrap_or(0)));
    (meanwhile(count, event), highest)
}

/// Begins a restore of each tenant. Returns them with their numbers, in the order in which they run.
fn begin_all(cluster: &Cluster, at: impl Fn(usize) -> String + Sync) -> Vec<(usize, Value)> {
    let mut begun =
        at_once(TENANTS, |n| (n, cluster.begin_restore(&json!({"key_uuid": format!("t{n}"), "at": at(n)}))));
    begun.sort_by_key(|(_, restore)| restore["id"].as_u64());
    assert_eq!(BTreeSet::from_iter(begun.iter().map(|(_, restore)| restore["id"].as_u64())).len(), TENANTS);
    begun
}

/// Returns the position that undoes each tenant's restore.
fn await_all(cluster: &Cluster, begun: &[(usize, Value)]) -> Vec<String> {
    let mut positions = vec![String::new(); TENANTS];
    for (number, begun) in begun {
        let ended = cluster.await_restore(begun, &[]);
        assert_eq!((&ended["stage"], &ended["key_uuid"]), (&json!("done"), &begun["key_uuid"]), "{ended}");
        positions[*number] = ended["undo_position"].to_string();
    }
    positions
}

#[test]
fn fifty_tenants_get_their_own_past_and_their_own_undo_under_writes_and_a_kill() {
    let (mut cluster, _, _archive) = start(3, "");
    let keys = Vec::from_iter((0..TENANTS).map(|n| cluster.create_key(0, &format!("t{n}")).0));
    at_once(TENANTS, |n| set(&cluster, &keys[n], &format!("good {n}")));
    let (good, leader) = (cluster.position("shop"), cluster.leader());
    at_once(TENANTS, |n| set(&cluster, &keys[n], &format!("spoiled {n}")));

    let node = cluster.nodes[cluster.others(leader)[0]].public;
    let (undos, highest) = while_counting(node, &keys, || {
        let begun = begin_all(&cluster, |_| good.clone());
        cluster.await_restore(&begun[TENANTS / 3].1, &["switching", "switched"]);
        cluster.kill(leader);
        cluster.restart(leader);
        await_all(&cluster, &begun)
    });
    (0..TENANTS).for_each(|n| assert_eq!(get(&cluster, &keys[n]), format!("good {n}")));

    await_all(&cluster, &begin_all(&cluster, |n| undos[n].clone()));
    for (n, key) in keys.iter().enumerate() {
        assert_eq!(get(&cluster, key), format!("spoiled {n}"));
        assert!(wait_for("the sum", || add(node, key, 0)) >= highest[n], "the undo of tenant {n} lacks writes");
    }
    check_hashes(&cluster);
}

#[test]
fn the_position_before_a_flush_or_a_deletion_has_every_acknowledged_write() {
    let (cluster, _, _archive) = start(1, "");
    let node = cluster.nodes[0].public;
    for (name, flushes) in (0..8).map(|round| (format!("t{round}"), round % 2 == 0)) {
        let (key, _) = cluster.create_key(0, &name);
        let ((), highest) = while_counting(node, &vec![key.clone(); 16], || {
            wait_for("the writers", || add(node, &key, 0).filter(|sum| sum % SPOILED > 50));
            if flushes {
                wait_for("the flush", || (cluster.redis(0, &key, 0).ask(&["FLUSHDB"]) == "OK").then_some(()));
            } else {
                cluster.ask_admin("/admin/api/delete", &json!({"key_uuid": name}));
            }
        });
        cluster.await_archive("shop");
        let history = cluster.history(&name);
        let at = if flushes { &history["events"][0]["position_before"] } else { &history["deleted_after"]["position"] };
        let copy = cluster.copy_of(&name, &at.to_string());
        assert!(Some(wait_for("the sum", || add(node, &copy, 0))) >= highest.into_iter().max(), "{name} lacks writes");
    }
}
