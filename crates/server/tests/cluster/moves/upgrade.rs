//! Moves between this release and an earlier one. `just upgrade` runs this.

use std::path::Path;

use serde_json::{Value, json};
use state::tenant::{Standing, Tenant};

use super::{Pair, SOURCE, TARGET, large_sorted_set};
use crate::harness::cluster::Cluster;

const IDS_OF_CONSUMER: &str =
    "local r = redis.call('XPENDING', 'jobs', 'g', '-', '+', 99, 'c7') for i = 1, #r do r[i] = r[i][1] end return r";

impl Pair {
    fn ask(&self, side: usize, key: &str, command: Value) -> Value {
        self.client(side, key).post("/redis/0", command).json()["result"].take()
    }
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn a_tenant_moves_to_the_release_before_and_back_with_all_that_both_releases_know() {
    let earlier = std::env::var("EARLIER_INSID").unwrap();
    let mut pair = Pair::of([Cluster::start(1), Cluster::plan(3).earlier(Path::new(&earlier)).start()]);
    let (key, id) = pair.clusters[SOURCE].create_key(0, "shop");
    assert!(pair.ask(SOURCE, &key, large_sorted_set()).is_u64());
    let mut commands = vec![json!(["XGROUP", "CREATE", "jobs", "g", 0, "MKSTREAM"])];
    commands.extend((1..=600).map(|id| json!(["XADD", "jobs", id, "a", id])));
    let deliver = |n| json!(["XREADGROUP", "GROUP", "g", format!("c{}", n % 30), "COUNT", 5, "STREAMS", "jobs", ">"]);
    commands.extend((0..120).map(deliver));
    pair.client(SOURCE, &key).post("/redis/0/pipeline", commands.into());
    assert_eq!(pair.ask(SOURCE, &key, json!(["XPENDING", "jobs", "g"]))[0], 600);
    let reads = [
        json!(["ZRANGE", "top", 0, -1, "WITHSCORES"]),
        json!(["XPENDING", "jobs", "g"]),
        json!(["EVAL", IDS_OF_CONSUMER, 0]),
        json!(["XRANGE", "jobs", "-", "+"]),
    ];
    let contents = |pair: &Pair, side| Vec::from_iter(reads.iter().map(|read| pair.ask(side, &key, read.clone())));
    let before = contents(&pair, SOURCE);
    assert!(before.iter().all(|reply| reply.as_array().is_some_and(|items| !items.is_empty())), "{before:?}");

    pair.insic_at(SOURCE, &["limits", "set", "shop", "--patience", "5s"], 0);
    pair.succeed("shop", &[]);
    assert_eq!(pair.client(TARGET, &key).get("/limits").json()["max_limits"]["patience_ms"], 5_000);
    assert!(before == contents(&pair, TARGET));
    assert_eq!(pair.run(&["--profile", "source", "keys", "delete", "--if-moved", &id], None).0, Some(0));
    let (exit, printed) = pair.run(&["--profile", "target", "keys", "move", "shop", "--to", "source"], None);
    assert!(exit == Some(0) && before == contents(&pair, SOURCE), "{printed}");
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn a_move_with_the_release_before_carries_the_record_but_for_what_level_11_has_added() {
    let earlier = std::env::var("EARLIER_INSID").unwrap();
    let mut pair = Pair::of([Cluster::start(1), Cluster::plan(1).earlier(Path::new(&earlier)).start()]);
    pair.create_odd(SOURCE);
    let record = Tenant { standing: Standing::default(), ..pair.record(SOURCE, "shop") };
    pair.succeed("shop", &[]);
    assert_eq!(pair.record(TARGET, "shop"), record);
    pair.insic_at(SOURCE, &["keys", "delete", "shop", "--if-moved"], 0);
    pair.insic_at(TARGET, &["keys", "move", "shop", "--to", "source"], 0);
    assert_eq!(pair.record(SOURCE, "shop"), record);
}
