//! `insic keys move` between two clusters of three, while clients use all six nodes.
//!
//! `INSIDB_MOVE_KEYS` sets the size of the tenant.

mod databases;
mod interceptor;
mod labels;
mod password;
mod record;
mod relay;
mod upgrade;

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, Sender},
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use self::interceptor::{Passed, intercept};
use crate::harness::{Client, cluster::Cluster, history::Traffic, setting, wait_for};

/// The steps of a move. `handover` is the `write` with which the target takes over.
const STEPS: [&str; 7] = ["expect", "leave", "read", "write", "freeze", "handover", "finish"];
pub(crate) const SOURCE: usize = 0;
pub(crate) const TARGET: usize = 1;
const PROFILES: [&str; 2] = ["source", "target"];

pub(crate) struct Pair {
    pub(crate) clusters: [Cluster; 2],
    steps: Receiver<Passed>,
    sender: Sender<Passed>,
    config: TempDir,
}

/// What happens after a cluster has performed a step, in place of its answer.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Fault {
    KillCommand,
    KillLeader(usize),
}

impl Pair {
    pub(crate) fn start(nodes: usize) -> Self {
        Self::of([Cluster::start(nodes), Cluster::start(nodes)])
    }

    fn of(clusters: [Cluster; 2]) -> Self {
        let (sender, steps) = std::sync::mpsc::channel();
        let config = tempdir().unwrap();
        fs::create_dir(config.path().join("insidb")).unwrap();
        let pair = Self { clusters, steps, sender, config };
        pair.write_profiles();
        pair
    }

    /// Gives the profile `target` to another cluster, and returns the former one.
    pub(crate) fn replace_target(&mut self, cluster: Cluster) -> Cluster {
        let former = std::mem::replace(&mut self.clusters[TARGET], cluster);
        self.write_profiles();
        former
    }

    fn write_profiles(&self) {
        let mut profiles = String::new();
        for (name, cluster) in PROFILES.iter().zip(&self.clusters) {
            let admin =
                |node: &crate::harness::cluster::Node| intercept(node.private, &cluster.root_key, self.sender.clone());
            let admin_urls = Vec::from_iter(cluster.nodes.iter().map(admin));
            profiles += &format!(
                "[{name}]\nurl = {:?}\nadmin_url = {admin_urls:?}\nkey = {:?}\n",
                urls(cluster),
                cluster.root_key
            );
        }
        fs::write(self.config.path().join("insidb/profiles.toml"), profiles).unwrap();
    }

    fn spawn(&self, arguments: &[&str]) -> Child {
        let mut command = Command::new(Path::new(env!("CARGO_BIN_EXE_insid")).with_file_name("insic"));
        command.args(arguments).env("XDG_CONFIG_HOME", self.config.path());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    /// Runs `insic`, with a fault at each of the steps in turn. Returns its exit code and all that it has printed.
    pub(crate) fn run(&mut self, arguments: &[&str], fault: Option<(&[&str], Fault)>) -> (Option<i32>, String) {
        let (mut command, (mut steps, fault)) = (self.spawn(arguments), fault.unwrap_or((&[], Fault::KillCommand)));
        while command.try_wait().unwrap().is_none() {
            let Ok(passed) = self.steps.recv_timeout(Duration::from_millis(10)) else { continue };
            if steps.first() != Some(&&*passed.step) {
                passed.answer();
                continue;
            }
            steps = &steps[1..];
            match fault {
                Fault::KillCommand => command.kill().unwrap(),
                Fault::KillLeader(side) => {
                    self.restart_killed();
                    self.clusters[side].kill(self.clusters[side].leader());
                }
            }
        }
        let output = command.wait_with_output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(steps.is_empty(), "{steps:?} never came: {printed}");
        (output.status.code(), printed)
    }

    pub(crate) fn carry(
        &mut self,
        name: &str,
        options: &[&str],
        fault: Option<(&[&str], Fault)>,
    ) -> (Option<i32>, String) {
        self.run(&[&["--profile", "source", "keys", "move", name, "--to", "target"], options].concat(), fault)
    }

    fn restart_killed(&mut self) {
        for cluster in &mut self.clusters {
            if let Some(node) = (0..cluster.nodes.len()).find(|node| !cluster.is_running(*node)) {
                cluster.restart(node);
                cluster.await_voters();
            }
        }
    }

    pub(crate) fn succeed(&mut self, name: &str, options: &[&str]) -> String {
        let (exit, printed) = self.carry(name, options, None);
        assert_eq!(exit, Some(0), "{printed}");
        printed
    }

    /// The statuses with which the nodes of a cluster answer a read.
    fn statuses(&self, side: usize, key: &str) -> BTreeSet<u16> {
        let cluster = &self.clusters[side];
        (0..cluster.nodes.len()).map(|node| cluster.client(node, key).get("/limits").status).collect()
    }

    pub(crate) fn client(&self, side: usize, key: &str) -> Client {
        self.clusters[side].client(0, key).problems()
    }
}

fn urls(cluster: &Cluster) -> Vec<String> {
    cluster.nodes.iter().map(|node| format!("http://{}", node.public)).collect()
}

fn fill(client: &mut Client, keys: u64) {
    for first in (0..keys).step_by(1_000) {
        let set = |number| json!({"op": "set", "key": format!("old/{number}"), "value": format!("{number:0100}")});
        let writes = Vec::from_iter((first..keys.min(first + 1_000)).map(set));
        wait_for("a batch", || (client.post("/vs/batch", json!({ "writes": writes })).status == 200).then_some(()));
    }
}

fn large_sorted_set() -> Value {
    let members = (0..3_000).flat_map(|number| [json!(number % 7), json!(number)]);
    [json!("ZADD"), json!("top")].into_iter().chain(members).collect()
}

/// The filled keys with their values and revisions.
fn filled(client: &mut Client) -> Vec<String> {
    let (mut entries, mut request) = (Vec::new(), json!({"prefix": "old/", "entries": true, "limit": 1_000}));
    loop {
        let page =
            wait_for("a page", || Some(client.post("/vs/iterate", request.clone())).filter(|page| page.status == 200))
                .json();
        entries.extend(page["entries"].as_array().unwrap().iter().map(Value::to_string));
        if page["next"].is_null() {
            return entries;
        }
        request["after"] = page["next"].clone();
    }
}

fn move_with_fault_at_each_step(fault: Fault) {
    let (mut pair, keys) = (Pair::start(3), setting("INSIDB_MOVE_KEYS", 4_000));
    let (key, _) = pair.clusters[SOURCE].create_key(0, "shop");
    fill(&mut pair.client(SOURCE, &key), keys);
    let before = filled(&mut pair.client(SOURCE, &key));
    assert_eq!(pair.run(&["--profile", "source", "limits", "set", "shop", "--connections", "900"], None).0, Some(0));
    pair.succeed("shop", &["--prepare"]);
    let traffic = Traffic::across(&pair.clusters.each_ref(), &key);
    traffic.await_writes(100);
    let (exit, printed) = if fault == Fault::KillCommand {
        STEPS.iter().for_each(|step| drop(pair.carry("shop", &[], Some((&[step], fault)))));
        pair.carry("shop", &[], None)
    } else {
        pair.carry("shop", &[], Some((&STEPS, fault)))
    };
    assert_eq!(exit, Some(0), "{printed}");
    println!("{printed}");
    traffic.await_writes(100);
    traffic.stop();
    pair.restart_killed();
    assert_eq!(pair.statuses(SOURCE, &key), [421].into());
    let mut client = pair.client(TARGET, &key);
    assert!(before.len() as u64 == keys && before == filled(&mut client));
    assert_eq!(client.get("/limits").json()["max_limits"]["connections"], 900);
    // The recount at the end knows only the keys of the traffic.
    let mut clear = || Some(client.post("/vs/clear", json!({"prefix": "old/"}))).filter(|answer| answer.status == 200);
    while wait_for("a clear", &mut clear).json()["done"] != true {}
    traffic.end_and_check(&mut pair.clusters[TARGET]);
}

#[test]
fn the_history_is_linearizable_when_the_command_is_killed_at_each_step() {
    move_with_fault_at_each_step(Fault::KillCommand);
}

#[test]
fn the_history_is_linearizable_when_the_sources_leader_is_killed_at_each_step() {
    move_with_fault_at_each_step(Fault::KillLeader(SOURCE));
}

#[test]
fn the_history_is_linearizable_when_the_targets_leader_is_killed_at_each_step() {
    move_with_fault_at_each_step(Fault::KillLeader(TARGET));
}

#[test]
fn an_abort_at_each_step_leaves_one_cluster_that_serves() {
    let mut pair = Pair::start(1);
    for step in STEPS {
        let (key, _) = pair.clusters[SOURCE].create_key(0, step);
        fill(&mut pair.client(SOURCE, &key), 10);
        pair.carry(step, &[], Some((&[step], Fault::KillCommand)));
        let is_frozen = matches!(step, "freeze" | "handover");
        let (_, list) = pair.run(&["--profile", "source", "keys", "list"], None);
        assert_eq!(list.contains("is frozen"), is_frozen, "{list}");
        if is_frozen {
            assert_eq!(pair.statuses(SOURCE, &key), [503].into());
            let (exit, printed) = pair.run(&["--profile", "source", "keys", "delete", step], None);
            assert!(exit != Some(0) && printed.contains("is moving"), "{printed}");
        }
        let (exit, printed) = pair.carry(step, &["--abort"], None);
        let expected = if matches!(step, "handover" | "finish") { (1, 421, 200) } else { (0, 200, 401) };
        let found = (exit, pair.statuses(SOURCE, &key), pair.statuses(TARGET, &key));
        assert_eq!(found, (Some(expected.0), [expected.1].into(), [expected.2].into()), "{step}: {printed}");
    }
}

#[test]
fn a_copy_begins_again_if_the_source_has_lost_its_history() {
    let mut pair = Pair::start(1);
    let (key, _) = pair.clusters[SOURCE].create_key(0, "shop");
    fill(&mut pair.client(SOURCE, &key), 4_000);
    pair.carry("shop", &[], Some((&["write"], Fault::KillCommand)));
    assert_eq!(pair.client(SOURCE, &key).post("/vs/clear", json!({"prefix": "old/1"})).status, 200);
    let before = filled(&mut pair.client(SOURCE, &key));
    pair.clusters[SOURCE].kill(0);
    pair.clusters[SOURCE].restart(0);
    assert!(pair.succeed("shop", &[]).contains("begins again"));
    assert!(before == filled(&mut pair.client(TARGET, &key)));
}

#[test]
fn everything_of_the_tenant_arrives_and_clients_follow() {
    let mut pair = Pair::start(1);
    let (former, id) = pair.clusters[SOURCE].create_key(0, "shop");
    let admin = |pair: &Pair, side: usize, route: &str, mut body: Value| {
        body["key_uuid"] = id.as_str().into();
        pair.clusters[side].admin(0, "POST", &format!("/admin/{route}"), &body.to_string())
    };
    let mut client = pair.client(SOURCE, &former);
    let grant = json!({"name": "reader", "read": ["flag"], "write": []});
    let alias = client.post("/alias/grant", grant).json()["alias"].as_str().unwrap().to_owned();
    let bump = |client: &mut Client| {
        client.request_with("POST", "/vs/bump", "Idempotency-Key: once\r\n", br#"{"key":"n","value":"1"}"#)
    };
    assert_eq!(bump(&mut client).json()["data"], "1");
    let members = (0..9_000).map(|number| json!(format!("{number:040}")));
    let push = Vec::from_iter([json!("RPUSH"), json!({"base64": "/w=="})].into_iter().chain(members));
    let commands = json!([push, ["ZADD", "z", 1.5, "a"], ["SET", "flag", "on", "EX", 1_000]]);
    assert_eq!(client.post("/redis/0/multi-exec", commands).status, 200);
    assert_eq!(client.post("/redis/0", large_sorted_set()).status, 200);
    // The stream takes more than one chunk.
    let add = |number| json!(["XADD", "jobs", number, "n", format!("{number:09000}")]);
    let deliver = |consumer| json!(["XREADGROUP", "GROUP", "g", consumer, "COUNT", 5, "STREAMS", "jobs", ">"]);
    let commands = (1..=40).map(add).chain([json!(["XGROUP", "CREATE", "jobs", "g", 0]), deliver("ada")]);
    assert_eq!(client.post("/redis/0/multi-exec", commands.collect()).status, 200);
    let revision = |answer: crate::harness::Answer| answer.header("x-insidb-revision").unwrap().parse::<u64>().unwrap();
    let write = |client: &mut Client, store| revision(client.post(store, json!({"key": "last", "value": ""})));
    let revisions = ["/vs", "/cache"].map(|store| write(&mut client, store));

    // The target gets what has changed since the move was prepared.
    pair.succeed("shop", &["--prepare"]);
    assert_eq!(pair.client(TARGET, &former).get("/limits").json()["code"], "no_leader");
    pair.carry("shop", &[], Some((&["write"], Fault::KillCommand)));
    let changes =
        json!([deliver("grace"), ["XACK", "jobs", "g", 2], ["XDEL", "jobs", 3], add(41), ["ZADD", "top", -1, 9]]);
    assert_eq!(client.post("/redis/0/multi-exec", changes).json()[1]["result"], 1);
    let key = admin(&pair, SOURCE, "api/rotate", json!({})).json()["key"].as_str().unwrap().to_owned();
    let limits = json!({"limits": {"bytes_on_disk": 7_000_000, "cache_when_full": "evict"}});
    assert_eq!(admin(&pair, SOURCE, "limits/set", limits).status, 200);
    let describe = |pair: &Pair, side| {
        let mut entity = admin(pair, side, "insight/entity", json!({})).json()["entity"].take();
        entity.as_object_mut().unwrap().retain(|field, _| !["data_scope_uuid", "move_state"].contains(&&**field));
        entity["usage"]["usage"]["bytes_in_memory"].take();
        let reads = json!([
            ["LRANGE", {"base64": "/w=="}, 0, -1],
            ["ZRANGE", "z", 0, -1, "WITHSCORES"],
            ["ZRANGE", "top", 0, -1, "WITHSCORES"],
            ["ZRANK", "top", 1_500],
            ["XRANGE", "jobs", "-", "+"],
            ["XINFO", "STREAM", "jobs"],
            ["XINFO", "GROUPS", "jobs"],
            ["XPENDING", "jobs", "g"],
        ]);
        let contents = pair.client(side, &key).post("/redis/0/pipeline", reads).json();
        assert_eq!(contents[7]["result"], json!([9, "1-0", "10-0", [["ada", "4"], ["grace", "5"]]]));
        (
            entity,
            admin(pair, side, "rights/get", json!({})).json(),
            contents,
            revision(pair.client(side, &alias).get("/vs?key=flag")),
        )
    };
    let (before, mut redis) = (describe(&pair, SOURCE), pair.clusters[SOURCE].redis(0, &key, 0));
    assert!(pair.succeed("shop", &[]).starts_with("7 keys moved to"));

    assert!(before == describe(&pair, TARGET));
    let (mut moved, [old, new]) = (pair.client(TARGET, &former), pair.clusters.each_ref().map(|it| urls(it).remove(0)));
    assert_eq!((bump(&mut moved).json()["data"].take(), moved.get("/cache?key=last").status), (json!("1"), 404));
    assert!(["/vs", "/cache"].into_iter().zip(revisions).all(|(store, before)| write(&mut moved, store) > before));
    assert!(moved.get("/vs?key=flag").header("x-insidb-ttl-ms").unwrap().parse::<u64>().unwrap() > 600_000);
    assert_eq!(pair.client(TARGET, &alias).get("/vs?key=n").status, 403);

    let refused = pair.client(SOURCE, &alias).get("/vs?key=flag");
    assert_eq!((refused.status, refused.header("x-insidb-moved-to")), (421, Some(&*new)));
    assert!(redis.ask(&["GET", "flag"]).contains(&new));
    assert_eq!(admin(&pair, SOURCE, "api/rotate", json!({})).status, 409);
    assert_eq!(
        pair.run(&["--url", &format!("{old},{new}"), "--key", &key, "get", "flag"], None),
        (Some(0), "on".into())
    );
    let (exit, printed) = pair.run(&["--url", &old, "--key", &key, "get", "flag"], None);
    assert!(exit == Some(3) && printed.contains(&new), "{printed}");

    // The way back is open once the old copy is deleted.
    let back = ["--profile", "target", "keys", "move", "shop", "--to", "source"];
    assert!(pair.run(&back, None).1.contains("has this API key already"));
    for (profile, exit) in [("target", 1), ("source", 0)] {
        assert_eq!(pair.run(&["--profile", profile, "keys", "delete", "--if-moved", &id], None).0, Some(exit));
    }
    assert_eq!(pair.run(&back, None).0, Some(0));
    assert!(before == describe(&pair, SOURCE));
    write(&mut pair.client(SOURCE, &key), "/cache");
}
