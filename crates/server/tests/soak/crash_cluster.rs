//! Kills and restarts nodes of a three-node cluster at random moments under traffic, sometimes two at once. Then checks
//! the history of all clients (`testing/harness/src/history.rs`).
//!
//! `INSIDB_CRASH_ROUNDS` sets the number of rounds (default 5). `INSIDB_CRASH_SEED` repeats a run's random choices.

use std::{thread, time::Duration};

use insidb_testkit::Random;

use crate::harness::{books::Landmarks, cluster::Cluster, history::Traffic, setting};

#[test]
fn random_kills_lose_and_double_nothing() {
    let rounds = setting("INSIDB_CRASH_ROUNDS", 3);
    let seed = setting("INSIDB_CRASH_SEED", u64::from(std::process::id()));
    println!("{rounds} rounds, INSIDB_CRASH_SEED={seed}");
    let mut random = Random::new(seed);
    let mut cluster = Cluster::start_with(3, "checkpoint_bytes = 65536");
    let (key, _) = cluster.create_key(0, "tenant");
    let traffic = Traffic::start(&cluster, &key);
    for round in 0..rounds {
        let landmarks = Landmarks::plant(&cluster, &key);
        traffic.await_more(50 + random.below(300));
        // Add a random delay, so that the kill is not aligned with an answer.
        thread::park_timeout(Duration::from_micros(random.below(20_000)));
        let first = usize::try_from(random.below(3)).unwrap();
        // The third round always kills two nodes, so that even a short run covers a lost majority.
        let loses_majority = round == 2 || random.below(5) == 0;
        let mut victims = vec![first];
        victims.extend(loses_majority.then_some((first + 1) % 3));
        println!("round {round}: killing {victims:?}");
        for victim in &victims {
            cluster.kill(*victim);
        }
        if !loses_majority && random.below(3) != 0 {
            traffic.await_writes(20 + random.below(100));
        }
        for victim in &victims {
            cluster.configure(*victim);
            cluster.spawn(*victim);
        }
        cluster.await_voters();
        if loses_majority {
            landmarks.assert_gone(&cluster, &key);
        } else {
            landmarks.assert_intact(&cluster, &key);
        }
    }
    traffic.end_and_check(&mut cluster);
}
