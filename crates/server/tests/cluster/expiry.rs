//! Keys that expire while leaders change.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::harness::{cluster::Cluster, wait_for};

const STORES: [&str; 2] = ["/vs", "/cache"];

/// On any node, no key expires early or reappears. A leader change delays an expiry by at most its own duration plus a
/// second.
#[test]
fn a_key_ends_once_and_in_time_while_its_leader_is_killed() {
    const TTL: Duration = Duration::from_secs(4);
    const LATE_MAX: Duration = Duration::from_secs(2);
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let mut writer = cluster.client(1, &key);
    let called = Instant::now();
    for store in STORES {
        let body = json!({"key": "k", "value": "v", "ttl_ms": TTL.as_millis() as u64});
        let answer = writer.post(store, body);
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    let written = Instant::now();
    let leader = cluster.leader();
    let survivors = cluster.others(leader);
    cluster.kill(leader);
    for store in STORES {
        let path = format!("{store}?key=k");
        let ask = |number: usize| {
            let answer = cluster.connect(number, &key)?.try_request("GET", &path, "").ok()?;
            [200, 404].contains(&answer.status).then_some(answer.status)
        };
        let mut number = 0;
        let gone_at = wait_for("the key to end", || {
            number += 1;
            let asked = Instant::now();
            match ask(survivors[number % survivors.len()])? {
                404 => Some(Instant::now()),
                _ => {
                    assert!(asked < written + TTL + LATE_MAX, "{store}: {:?} after its time", asked - written - TTL);
                    None
                }
            }
        });
        assert!(gone_at >= called + TTL, "{store}: gone after {:?}", gone_at - called);
        for number in &survivors {
            assert_eq!(wait_for("an answer", || ask(*number)), 404, "{store}: it is back on node {number}");
        }
    }
    let second = cluster.leader();
    cluster.restart(leader);
    cluster.await_whole();
    cluster.kill(second);
    for (number, store) in [(leader, "/vs"), (leader, "/cache")] {
        let answer = wait_for("an answer", || {
            let answer = cluster.connect(number, &key)?.try_request("GET", &format!("{store}?key=k"), "").ok()?;
            [200, 404].contains(&answer.status).then_some(answer.status)
        });
        assert_eq!(answer, 404, "{store}: it is back after another change of leader");
    }
}

/// Compares a key's remaining time to live with the elapsed time. The bounds hold however slow the machine is.
#[test]
fn the_time_goes_on_while_a_majority_and_then_all_nodes_are_down() {
    const TTL: Duration = Duration::from_secs(3_600);
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let called = Instant::now();
    let body = json!({"key": "k", "value": "v", "ttl_ms": TTL.as_millis() as u64});
    assert_eq!(cluster.client(0, &key).post("/vs", body).status, 200);
    let written = Instant::now();
    let leader = cluster.leader();
    restart_after_a_while(&mut cluster, &[leader, (leader + 1) % 3]);
    restart_after_a_while(&mut cluster, &[0, 1, 2]);
    cluster.await_whole();
    for number in 0..3 {
        let (asked, left_ms) = wait_for("an answer", || {
            let asked = Instant::now();
            let answer = cluster.connect(number, &key)?.try_request("GET", "/vs?key=k", "").ok()?;
            Some((asked, answer.header("x-insidb-ttl-ms")?.parse().unwrap()))
        });
        let counted = TTL - Duration::from_millis(left_ms);
        assert!(counted <= called.elapsed() + Duration::from_millis(1), "node {number} has counted {counted:?}");
        let passed = asked - written;
        assert!(counted + Duration::from_secs(2) >= passed, "node {number} has counted {counted:?} of {passed:?}");
    }
}

fn restart_after_a_while(cluster: &mut Cluster, numbers: &[usize]) {
    numbers.iter().for_each(|number| cluster.kill(*number));
    let killed = Instant::now();
    wait_for("the downtime to pass", || (killed.elapsed() > Duration::from_secs(3)).then_some(()));
    numbers.iter().for_each(|number| cluster.spawn(*number));
    numbers.iter().for_each(|number| cluster.await_ready(*number));
}
