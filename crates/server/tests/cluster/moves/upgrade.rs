//! Moves between this release and an earlier one. `just upgrade` runs this.

use std::path::Path;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use state::tenant::{Alias, Standing, Tenant};

use super::{
    Fault, Pair, SOURCE, TARGET, large_sorted_set,
    record::{REVOKED, entry, secret},
};
use crate::harness::{cluster::Cluster, wait_for};

const IDS_OF_CONSUMER: &str =
    "local r = redis.call('XPENDING', 'jobs', 'g', '-', '+', 99, 'c7') for i = 1, #r do r[i] = r[i][1] end return r";

impl Pair {
    /// Sends one step to the first node of a cluster.
    fn step(&self, side: usize, mut body: Value) -> (u16, Value) {
        body["key_uuid"] = "shop".into();
        let answer = self.clusters[side].admin(0, "POST", "/admin/api/move", &body.to_string());
        (answer.status, serde_json::from_str(answer.text()).unwrap_or_default())
    }

    fn status(&self, side: usize, field: &str) -> String {
        self.step(side, json!({"step": "status"})).1[field].as_str().unwrap().to_owned()
    }

    fn ask(&self, side: usize, key: &str, command: Value) -> Value {
        self.client(side, key).post("/redis/0", command).json()["result"].take()
    }

    fn restart_first_target(&mut self, program: &str) {
        let target = &mut self.clusters[TARGET];
        assert_eq!(target.stop(0), Some(0));
        target.program = program.into();
        target.restart(0);
        target.await_voters();
    }

    fn is_refused(&mut self, key: &str) {
        let (exit, printed) = self.carry("shop", &[], None);
        assert!(exit == Some(3) && printed.contains("Upgrade all nodes of the target"), "{printed}");
        assert_eq!(self.statuses(SOURCE, key), [200].into());
    }
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn a_tenant_moves_to_the_release_before_and_back_with_all_that_both_releases_know() {
    let earlier = std::env::var("EARLIER_INSID").unwrap();
    let mut pair = Pair::of([Cluster::start(1), Cluster::plan(3).earlier(Path::new(&earlier)).start()]);
    let (key, id) = pair.clusters[SOURCE].create_key(0, "shop");
    wait_for("the feature level", || pair.ask(SOURCE, &key, large_sorted_set()).as_u64());
    let mut reads = vec![json!(["ZRANGE", "top", 0, -1, "WITHSCORES"])];
    let level = pair.clusters[TARGET].root(0).get("/ping").json()["feature_level"].as_u64().unwrap();
    if level == 6 {
        refuse_a_stream(&mut pair, &key, &earlier);
    } else {
        let mut commands = vec![json!(["XGROUP", "CREATE", "jobs", "g", 0, "MKSTREAM"])];
        commands.extend((1..=600).map(|id| json!(["XADD", "jobs", id, "a", id])));
        let deliver =
            |n| json!(["XREADGROUP", "GROUP", "g", format!("c{}", n % 30), "COUNT", 5, "STREAMS", "jobs", ">"]);
        commands.extend((0..120).map(deliver));
        pair.client(SOURCE, &key).post("/redis/0/pipeline", commands.into());
        assert_eq!(pair.ask(SOURCE, &key, json!(["XPENDING", "jobs", "g"]))[0], 600);
        reads.extend([
            json!(["XPENDING", "jobs", "g"]),
            json!(["EVAL", IDS_OF_CONSUMER, 0]),
            json!(["XRANGE", "jobs", "-", "+"]),
        ]);
    }
    let contents = |pair: &Pair, side| Vec::from_iter(reads.iter().map(|read| pair.ask(side, &key, read.clone())));
    let before = contents(&pair, SOURCE);
    assert!(before.iter().all(|reply| reply.as_array().is_some_and(|items| !items.is_empty())), "{before:?}");

    set_patience(&mut pair, "source", "5s", 0);
    if level < 8 {
        move_without_allowances(&mut pair, &key);
    } else {
        pair.succeed("shop", &[]);
        assert_eq!(pair.client(TARGET, &key).get("/limits").json()["max_limits"]["patience_ms"], 5_000);
    }
    assert!(before == contents(&pair, TARGET));
    assert_eq!(pair.run(&["--profile", "source", "keys", "delete", "--if-moved", &id], None).0, Some(0));
    let (exit, printed) = pair.run(&["--profile", "target", "keys", "move", "shop", "--to", "source"], None);
    assert!(exit == Some(0) && before == contents(&pair, SOURCE), "{printed}");
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn a_move_with_the_release_before_names_what_it_cannot_carry_of_a_record() {
    let earlier = std::env::var("EARLIER_INSID").unwrap();
    let start = || Pair::of([Cluster::start(1), Cluster::plan(1).earlier(Path::new(&earlier)).start()]);
    let carried = |record: Tenant| {
        let aliases = record.aliases.iter().map(|alias| Alias { is_declared: false, ..alias.clone() }).collect();
        Tenant { label: None, spent: Vec::new(), aliases, ..record }
    };
    let mut pair = start();
    let level = pair.clusters[TARGET].root(0).get("/ping").json()["feature_level"].as_u64().unwrap() as u32;
    let back = ["keys", "move", "shop", "--to", "source"];
    pair.create_odd(SOURCE, u32::MAX);
    if super::record::carried().any(|limit| limit.spec().level > level) {
        pair.is_refused(&secret(1));
    }
    // The releases before level 8 have no labels, and cannot take this tenant's databases.
    if level < 8 {
        return;
    }
    for limit in super::record::carried().filter(|limit| limit.spec().level > level) {
        assert!(pair.carry("shop", &[], None).1.contains(&format!("has the limit `{}`", limit.spec().field)));
        let mut limits = api::account::LimitsPatch::default();
        limits.set(*limit, Some(0));
        pair.clusters[SOURCE].ask_admin("/admin/limits/set", &json!({"key_uuid": "shop", "limits": limits}));
    }
    // From level 9 on, a move carries the whole record, but for what level 11 has added.
    if level >= 9 {
        let record = Tenant { standing: Standing::default(), ..pair.record(SOURCE, "shop") };
        assert!(!pair.succeed("shop", &[]).contains("cannot carry"));
        assert_eq!(pair.record(TARGET, "shop"), record);
        pair.insic_at(SOURCE, &["keys", "delete", "shop", "--if-moved"], 0);
        pair.insic_at(TARGET, &back, 0);
        assert_eq!(pair.record(SOURCE, "shop"), record);
        return;
    }
    assert!(pair.succeed("shop", &[]).contains("cannot carry the tenant's label"));
    assert_eq!(pair.record(TARGET, "shop"), carried(pair.record(SOURCE, "shop")));

    assert!(pair.insic_at(TARGET, &["limits", "set", "shop", "--scripts", "false"], 2).contains("nothing was done"));
    assert!(pair.apply(TARGET, &(entry("new", 5) + "scripts = false"), 2).contains("nothing was changed"));

    let mut pair = start();
    let record = pair.create_odd(TARGET, level);
    assert!(pair.insic_at(TARGET, &back, 0).contains("cannot carry the tenant's label"));
    assert_eq!(pair.record(SOURCE, "shop"), carried(record));

    // That release has not noted whose a spent secret is.
    let mut pair = start();
    let record = pair.create_odd(TARGET, level);
    pair.restart_first_target(env!("CARGO_BIN_EXE_insid"));
    wait_for("the upgrade", || (pair.clusters[TARGET].status(0)["feature_level"] != level).then_some(()));
    assert!(!pair.insic_at(TARGET, &back, 0).contains("warning"));
    assert_eq!(pair.record(SOURCE, "shop"), record);
    assert!(pair.apply(SOURCE, &entry("other", REVOKED), 2).contains("was used before"));
    pair.apply(SOURCE, &entry("blog", 9), 0);
}

/// A target below feature level 8 knows neither patience nor databases.
fn move_without_allowances(pair: &mut Pair, key: &str) {
    pair.is_refused(key);
    set_patience(pair, "source", "0s", 0);
    let (other, _) = pair.clusters[SOURCE].create_key(0, "application");
    let for_redis = |pair: &mut Pair, profile, name| {
        pair.run(&["--profile", profile, "limits", "set", name, "--databases", "16"], None)
    };
    assert_eq!(for_redis(pair, "source", "application").0, Some(0));
    let (exit, printed) = pair.carry("application", &[], None);
    assert!(exit == Some(3) && printed.contains("Upgrade all nodes of the target"), "{printed}");
    assert_eq!(pair.statuses(SOURCE, &other), [200].into());
    pair.succeed("shop", &[]);
    assert!(for_redis(pair, "target", "shop").1.contains("nothing was done; upgrade the cluster first"));
    assert!(set_patience(pair, "target", "5s", 2).contains("has ignored the limit `patience_ms`"));
    // The console relies on this header.
    let limits = json!({"key_uuid": "shop", "limits": {"patience_ms": 5_000}}).to_string();
    let ignored = pair.clusters[TARGET].admin(0, "POST", "/admin/limits/set", &limits);
    assert_eq!(ignored.header("x-insidb-ignored-fields"), Some("limits.patience_ms"));
}

/// Returns what `insic` has printed.
#[track_caller]
fn set_patience(pair: &mut Pair, profile: &str, time: &str, expected_exit: i32) -> String {
    let (exit, printed) = pair.run(&["--profile", profile, "limits", "set", "shop", "--patience", time], None);
    assert_eq!(exit, Some(expected_exit), "{printed}");
    printed
}

/// A target with feature level 6 has no streams.
fn refuse_a_stream(pair: &mut Pair, key: &str, earlier: &str) {
    // The first stream comes when the copy is current, just before the freeze.
    pair.carry("shop", &[], Some((&["write"], Fault::KillCommand)));
    assert_eq!(pair.ask(SOURCE, key, json!(["XADD", "jobs", "1-1", "a", 1])), "1-1");
    let (status, _) = pair.step(SOURCE, json!({"step": "freeze", "bookmark": pair.status(TARGET, "bookmark")}));
    assert_eq!((status, &*pair.status(SOURCE, "state")), (409, "leaving"));
    pair.is_refused(key);

    // A half-upgraded target refuses the stream itself, if the source was told a wrong level.
    pair.restart_first_target(env!("CARGO_BIN_EXE_insid"));
    pair.carry("shop", &[], Some((&["leave"], Fault::KillCommand)));
    let mut bookmark = STANDARD.decode(pair.status(TARGET, "bookmark")).unwrap();
    assert_eq!(std::mem::replace(bookmark.last_mut().unwrap(), 7), 6);
    let (_, read) = pair.step(SOURCE, json!({"step": "read", "bookmark": STANDARD.encode(bookmark)}));
    assert_eq!(pair.step(TARGET, json!({"step": "write", "parcel": read["parcel"]})).0, 503);
    pair.is_refused(key);
    pair.restart_first_target(earlier);
    pair.ask(SOURCE, key, json!(["DEL", "jobs"]));
}
