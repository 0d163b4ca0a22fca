//! Pairs of keys that are written only in batches, with the same value and time to live. A consistent read must find
//! them equal, and both must eventually expire.

use std::time::{Duration, Instant};

use insidb_client::{Batch, Client, Keyspace, Store, WriteOptions};
use insidb_testkit::Random;
use tokio::time::sleep;

use crate::clients::{Tenant, World};

/// The prefix of the keys of pairs. No register has it.
const PREFIX: &str = "pair/";
const KEYS: [&str; 2] = ["pair/a", "pair/b"];
/// How long a pair lives at most.
const TTL_MS_MAX: u64 = 4_000;
/// How long the last pairs may take to disappear, including from listings.
const GONE_WAIT_MAX: Duration = Duration::from_secs(30);

/// Writes a pair, or reads one, in either store.
pub(crate) async fn ask(
    world: &World,
    client: &Client,
    random: &mut Random,
    (node, tenant): (usize, &Tenant),
) -> anyhow::Result<()> {
    let wrong = if random.chance(500) {
        ask_store(&client.values(), random).await
    } else {
        ask_store(&client.cache(), random).await
    };
    match wrong {
        Some(wrong) => world.recorder.wrong(format!("node {node}, {}: {wrong}", tenant.name)),
        None => Ok(()),
    }
}

/// Returns a violation, if the node shows one. Errors are ignored.
async fn ask_store<S: Keyspace>(store: &Store<S>, random: &mut Random) -> Option<String> {
    if random.chance(400) {
        let options = WriteOptions::new().ttl(Duration::from_millis(random.between(1, TTL_MS_MAX)));
        let value = random.next().to_string();
        let [first, second] = KEYS;
        let mut batch = Batch::new().set(first, value.as_str(), options.clone()).set(second, value.as_str(), options);
        let is_refused = random.chance(250);
        if is_refused {
            batch = batch.check(first, WriteOptions::new().if_value("no"));
        }
        let answer = store.batch(&batch).await.ok()?;
        return (answer.value.is_ok() == is_refused).then(|| format!("a batch was answered {:?}", answer.value));
    }
    let found = store.get_many(&KEYS).await.ok()?.value;
    let values: Vec<_> = found.iter().map(|entry| entry.as_ref().map(|entry| &entry.value)).collect();
    (values[0] != values[1]).then(|| format!("a pair is {found:?}"))
}

/// Waits until no pair is left.
pub(crate) async fn await_end(client: &Client) -> Result<(), String> {
    let deadline = Instant::now() + GONE_WAIT_MAX;
    loop {
        let values = client.values().keys(PREFIX).next_page().await;
        let cache = client.cache().keys(PREFIX).next_page().await;
        match (values, cache) {
            (Ok(values), Ok(cache)) if values.is_empty() && cache.is_empty() => return Ok(()),
            (values, cache) if Instant::now() > deadline => {
                return Err(format!("pairs are left after their time: {values:?}, {cache:?}"));
            }
            _ => sleep(Duration::from_millis(100)).await,
        }
    }
}
