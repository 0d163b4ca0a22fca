//! `kill -9` of each node at each stage of a restore in place.

use serde_json::json;

use super::start;
use crate::harness::{books::check_hashes, cluster::Cluster, wait_for};

const KEYS: usize = 3_000;
const STAGES: [&str; 5] = ["waiting", "reading", "copying", "switching", "switched"];

/// The letter that all values have. They are read from one view.
fn letter(cluster: &Cluster, node: usize, key: &str) -> char {
    let read = format!("MGET{}", String::from_iter((0..KEYS).step_by(50).map(|n| format!(" {n}"))));
    let mut redis = cluster.redis(node, key, 0);
    let replies = wait_for("a read", || {
        Some(redis.pipeline(&[&read, "DBSIZE"])).filter(|all| all.iter().all(|it| !it.starts_with('-')))
    });
    let mut letters = Vec::from_iter(replies[0].chars().filter(char::is_ascii_alphabetic));
    letters.dedup();
    assert_eq!((letters.len(), &replies[1]), (1, &KEYS.to_string()), "the tenant is not whole");
    letters[0]
}

/// Kills the leader (0) or a follower (1, 2) as soon as each stage shows. A brief one may have ended by then.
fn kill_at_each_stage(role: usize) {
    let (mut cluster, key, _archive) = start(3, "");
    let pasts = ['a', 'b'].map(|letter| {
        let sets = Vec::from_iter((0..KEYS).map(|n| format!("SET {n} {}", letter.to_string().repeat(1_000))));
        for sets in sets.chunks(200) {
            wait_for("the writes", || {
                cluster.redis(0, &key, 0).pipeline(sets).iter().all(|it| it == "OK").then_some(())
            });
        }
        (letter, cluster.position("shop"))
    });
    for (stage, (wanted, at)) in (0..STAGES.len()).zip(pasts.iter().cycle()) {
        cluster.set_until_done(0, &key, "/cache", "computed", "1");
        let leader = cluster.leader();
        let (victim, witness) = ((leader + role) % 3, (leader + role + 1) % 3);
        let begun = cluster.begin_restore(&json!({"key_uuid": "shop", "at": at}));
        let seen = if stage == 0 { begun.clone() } else { cluster.await_restore(&begun, &STAGES[stage..]) };
        cluster.kill(victim);
        println!("node {victim} was killed at {}", seen["stage"]);
        letter(&cluster, witness, &key);
        let ended = cluster.await_restore(&begun, &[]);
        assert_eq!(ended["stage"], "done", "{ended}");
        cluster.restart(victim);
        cluster.await_voters();
        for node in 0..3 {
            assert_eq!(letter(&cluster, node, &key), *wanted);
            assert_eq!(cluster.client(node, &key).get("/cache?key=computed").status, 404);
        }
        let scratch = || std::fs::read_dir(cluster.nodes[victim].dir.join("scratch")).map_or(0, Iterator::count);
        wait_for("the scratch files to go", || (scratch() == 0).then_some(()));
    }
    assert_eq!(cluster.history("shop")["windows"].as_array().unwrap().len(), 1);
    check_hashes(&cluster);
}

#[test]
fn a_restore_outlasts_its_leader() {
    kill_at_each_stage(0);
}

#[test]
fn a_restore_outlasts_one_follower() {
    kill_at_each_stage(1);
}

#[test]
fn a_restore_outlasts_the_other_follower() {
    kill_at_each_stage(2);
}
