//! Clients at all nodes increment one counter with pipelines of scripts.

use std::thread;

use crate::harness::{cluster::Cluster, redis::Redis, wait_for};

const INCREMENT: &str = r#"EVAL "local n = (redis.call('GET', 'n') or 0) + 1 redis.call('SET', 'n', n) return n" 0"#;
/// The acknowledged increments that each client waits for.
const EACH: usize = 20;

/// Checks in both stores that every node's scripts succeed, and that no increment is lost or applied twice.
pub(super) fn count_at_all_nodes(cluster: &Cluster) {
    let (key, _) = cluster.create_key(0, "counting");
    for database in 0..2 {
        let connect = |node| cluster.redis(node, &key, database);
        let replies: Vec<String> = thread::scope(|scope| {
            let clients = [0, 1, 2].map(connect).map(|redis| scope.spawn(|| increment(redis)));
            clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
        });
        let mut counts: Vec<usize> = replies.iter().filter_map(|reply| reply.parse().ok()).collect();
        counts.sort_unstable();
        assert!(counts.is_sorted_by(|a, b| a < b), "two scripts have returned the same count: {counts:?}");
        let unknown = replies.iter().filter(|reply| reply.contains("outcome unknown")).count();
        for mut redis in [0, 1, 2].map(connect) {
            let total: usize = wait_for("the counter", || redis.ask(&["GET", "n"]).parse().ok());
            assert!((counts.len()..=counts.len() + unknown).contains(&total), "{total} after {replies:?}");
        }
    }
}

/// A script that is loaded at one node runs at the next. A library does too.
pub(super) fn load_at_all_nodes(cluster: &Cluster) {
    const LIBRARY: &str = "#!lua name=seven\nredis.register_function('seven', function() return 7 end)";
    let (key, _) = cluster.create_key(0, "loading");
    for node in 0..3 {
        let [mut here, mut next] = [node, (node + 1) % 3].map(|node| cluster.redis(node, &key, 0));
        let served = |redis: &mut Redis, command: &[&str]| {
            wait_for(command[0], || Some(redis.ask(command)).filter(|reply| !reply.starts_with("-MASTERDOWN")))
        };
        let script = format!("return {node}");
        let digest = served(&mut here, &["SCRIPT", "LOAD", &script]);
        assert_eq!(served(&mut here, &["EVALSHA", &digest, "0"]), node.to_string());
        assert_eq!(served(&mut next, &["EVALSHA", &digest, "0"]), node.to_string());
        let loaded = served(&mut here, &["FUNCTION", "LOAD", "REPLACE", LIBRARY]);
        let called = served(&mut next, &["FCALL", "seven", "0"]);
        assert_eq!([loaded, called], ["seven", "7"]);
    }
}

/// Returns all replies. A script may fail while its node has not yet found the new leader.
fn increment(mut redis: Redis) -> Vec<String> {
    let mut replies = Vec::new();
    wait_for("a node's scripts to succeed", || {
        // The leader writes the key twice in one command, which both releases must apply alike.
        for reply in redis.pipeline(&[INCREMENT; 2]) {
            let is_expected = reply.contains("nothing was done") || reply.contains("outcome unknown");
            assert!(reply.parse::<usize>().is_ok() || is_expected, "{reply}");
            replies.push(reply);
        }
        (replies.iter().filter(|reply| !reply.starts_with('-')).count() >= EACH).then_some(())
    });
    replies
}
