//! Tests that replaying the log at startup reproduces the earlier state, whichever rows were prefetched.

use consensus::log::{LocalLog, READ_BYTES_MAX};
use openraft::storage::RaftLogStorage as _;

use crate::{
    durable::Durable,
    members::{bump, delete, get, set, setnx, soon},
};

/// Coprime to the number of kinds of writes, so that each key gets every kind.
const KEYS: u32 = 41;
/// A size at which one piece of the replay holds a few dozen values.
const VALUE_BYTES: usize = 20_000;

/// Writes keys in every state that matters for prefetching: present in the checkpoint, absent from it, and changed or
/// removed by an earlier piece or the same one.
async fn write(durable: &Durable, from: u32, to: u32) {
    for n in from..to {
        let key = format!("k{:02}", n * 7 % KEYS);
        let value = format!("{n:0VALUE_BYTES$}");
        let command = match n % 8 {
            0 => delete(&key),
            1 => setnx(&key, &value),
            2 | 3 => bump(&format!("n{}", n % 5)),
            _ => set(&key, &value),
        };
        durable.group(1).submit(command, soon()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_comes_to_the_state_that_was_there_before_the_crash() {
    let mut durable = Durable::start(1, 0).await;
    write(&durable, 0, 100).await;
    durable.group(1).checkpoint().await.unwrap();
    let durable_up_to = durable.group(1).local().applied().unwrap();
    let values = |durable: &Durable| {
        let group = durable.group(1).clone();
        async move {
            let mut values = Vec::new();
            for key in (0..KEYS).map(|n| format!("k{n:02}")).chain((0..5).map(|n| format!("n{n}"))) {
                values.push(get(&group, &key).await);
            }
            values
        }
    };
    let checkpointed_values = values(&durable).await;
    write(&durable, 100, 500).await;
    let before = durable.group(1).local().applied().unwrap();
    let values_before = values(&durable).await;
    let changes = |from: fn(&Option<Vec<u8>>) -> bool, to: fn(&Option<Vec<u8>>) -> bool| {
        checkpointed_values.iter().zip(&values_before).any(|(before, after)| from(before) && to(after))
    };
    assert!(changes(Option::is_some, Option::is_none) && changes(Option::is_none, Option::is_some));
    assert!(checkpointed_values.iter().zip(&values_before).any(|(before, after)| before.is_some() && before != after));

    // Record the position as committed, because the replay leaves all later entries to openraft.
    let position = before.position.unwrap();
    durable.running[&1].log.note_committed(position).await.unwrap().unwrap();
    let tail = durable.running[&1].log.tail_start(3 * READ_BYTES_MAX as u64);
    assert!(tail > durable_up_to.position.unwrap().index + 1, "several pieces");
    durable.crash(1, None).await;

    durable.restart(1).await;
    let mut log = durable.running[&1].log.clone();
    assert!(log.read_committed().await.unwrap().is_some_and(|committed| committed.index >= position.index));
    let after = durable.group(1).local().applied().unwrap();
    assert!(after.position >= before.position, "{:?} behind {:?}", after.position, before.position);
    assert_eq!((after.state_hash, after.totals), (before.state_hash, before.totals));
    assert_eq!(values(&durable).await, values_before);
    durable.stop().await;
}
