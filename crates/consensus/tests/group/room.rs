//! Tests the limit on a group's state in memory. The leader enforces it, whichever member receives the writes.

use std::collections::BTreeMap;

use consensus::{Error, Options, loopback::Hub, types::MemberId};
use state::{
    command::{Atomic, Command, Condition, Counter, Eviction, Mode, Write, Writes},
    kv::{Key, Value},
    listing::Listing,
};

use crate::members::{self, Cluster, get, set, soon};

const BYTES_MAX: u64 = 100_000;
/// With a key of four bytes: a hundred of them fill the state.
const VALUE_BYTES: usize = 996;

async fn start() -> Cluster {
    let hub = Hub::default();
    let mut groups = BTreeMap::new();
    for id in 1..=3 {
        let options = Options { state_bytes_max: BYTES_MAX, ..members::options(id) };
        groups.insert(id, members::start(&hub, options).await);
    }
    let voters: BTreeMap<MemberId, _> = (1..=3).map(|id| (MemberId::from(id), Default::default())).collect();
    for group in groups.values() {
        group.found(voters.clone()).await.unwrap();
    }
    let cluster = Cluster { hub, groups };
    cluster.leader().await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_through_all_members_at_once_stay_within_the_bound() {
    let cluster = start().await;
    let value = "x".repeat(VALUE_BYTES);
    let mut writes = Vec::new();
    for n in 0..600 {
        let (group, command) = (cluster.member(1 + n % 3).clone(), set(&format!("k{n:03}"), &value));
        writes.push(tokio::spawn(async move { group.submit(command, soon()).await }));
    }
    let mut accepted = 0;
    for write in writes {
        match write.await.unwrap() {
            Ok(_) => accepted += 1,
            Err(error) => assert_eq!(error, Error::MemoryFull),
        }
    }
    cluster.await_equal_states().await;
    for id in 1..=3 {
        let held = cluster.member(id).local().totals().unwrap().bytes;
        assert!(held <= BYTES_MAX, "{held}");
        assert_eq!(held, accepted * 1_000, "what was acknowledged is there, and nothing else");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_state_takes_what_does_not_grow_it() {
    let cluster = start().await;
    let leader = cluster.leader().await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let group = cluster.member(follower);
    let value = "x".repeat(VALUE_BYTES);
    for n in 0..100 {
        group.submit(set(&format!("k{n:03}"), &value), soon()).await.unwrap();
    }
    let refused = group.submit(set("more", ""), soon()).await;
    assert_eq!(refused, Err(Error::MemoryFull));
    group.submit(set("k000", &"y".repeat(VALUE_BYTES)), soon()).await.unwrap();
    assert_eq!(get(group, "k000").await.unwrap()[0], b'y');
    group.submit(set("k001", ""), soon()).await.unwrap();
    group.submit(set("more", ""), soon()).await.unwrap();
}

fn key(name: &str) -> Key {
    Key::new(name.as_bytes(), usize::MAX).unwrap()
}

fn put(name: &str, value_bytes: usize, condition: Condition) -> Write {
    Write::put(key(name), Value::new(vec![b'x'; value_bytes], usize::MAX).unwrap(), condition)
}

fn command(writes: Vec<Write>, mode: Mode) -> Command {
    Command::Writes(Writes::of_root(writes, mode))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_kind_of_write_passes_the_bound() {
    let cluster = start().await;
    let group = cluster.member(cluster.leader().await);
    let together = |writes| command(writes, Mode::Atomic(Atomic::default()));
    let apart = |writes| command(writes, Mode::Independent(Eviction::Off));
    let guarded = Atomic { listing: Some(Box::new(Listing::Revision(2))), ..Atomic::default() };
    let add = |name, delta| Write::Add { key: key(name), delta, counter: Counter::Signed };
    let always = |name, value_bytes| put(name, value_bytes, Condition::Always);
    group.submit(together(vec![always("a", 99_997), add("n", 8)]), soon()).await.unwrap();
    for (what, command) in [
        ("a plain write", command(vec![always("b", 1)], Mode::Plain)),
        ("a write with a listing", command(vec![always("b", 1)], Mode::Atomic(guarded))),
        ("a new counter", apart(vec![add("m", 1)])),
        ("a counter that gains a digit", apart(vec![add("n", 2)])),
        ("two additions that gain a digit", apart(vec![add("n", 1), add("n", 1)])),
        ("a bump", together(vec![Write::bump(key("m"), 1)])),
        ("one key shrunk twice", together(vec![always("a", 0), always("a", 0), always("b", 150_000)])),
        ("a shrinking write that is refused", apart(vec![put("a", 0, Condition::Absent), always("b", 100)])),
    ] {
        assert_eq!(group.submit(command, soon()).await, Err(Error::MemoryFull), "{what}");
    }
    let rename = vec![Write::Delete { key: key("a"), condition: Condition::Always }, always("b", 99_997)];
    for command in [apart(vec![add("n", 1)]), together(rename), set("b", "short"), together(vec![always("b", 99_997)])]
    {
        group.submit(command, soon()).await.unwrap();
    }
    assert_eq!(group.local().totals().unwrap().bytes, BYTES_MAX);
}
