//! A tenant with sixteen databases and a large value goes through an export, a move and a backup.

use std::process::Command;

use serde_json::{Value, json};
use tempfile::tempdir;

use super::{Pair, SOURCE, TARGET};
use crate::harness::{Client, DURABLE, Server, cluster::Cluster, insid, wait_for};

const IN_CACHE: [usize; 2] = [0, 7];

fn fill(client: &mut Client) {
    for number in 0..16 {
        let commands =
            json!([["SET", "k", number, "EX", 9_000], ["HSET", "h", "f", number], ["XADD", "x", "1-1", "f", number]]);
        assert_eq!(client.post(&format!("/databases/{number}/redis/multi-exec"), commands).status, 200);
    }
    for store in ["/vs", "/cache"] {
        assert_eq!(client.post(store, json!({"key": "k", "value": store})).status, 200);
    }
    let library = "#!lua name=kept\nredis.register_function('f', function() end)";
    assert_eq!(client.post("/redis/0", json!(["FUNCTION", "LOAD", library])).status, 200);
    let put = |client: &mut Client| client.request_with("PUT", "/databases/5/raw?key=large", "", &vec![7; 9 << 20]);
    wait_for("a large value", || matches!(put(client).status, 200 | 201).then_some(()));
}

/// What each database holds, and then what each store holds.
fn contents(mut client: Client) -> Vec<Value> {
    let routes =
        (0..16).map(|number| format!("/databases/{number}/redis")).chain(["/redis/0".into(), "/redis/1".into()]);
    let reads = json!([
        ["DBSIZE"],
        ["GET", "k"],
        ["HGETALL", "h"],
        ["XRANGE", "x", "-", "+"],
        ["STRLEN", "large"],
        ["FUNCTION", "LIST", "WITHCODE"]
    ]);
    routes.map(|route| client.post(&format!("{route}/pipeline"), reads.clone()).json()).collect()
}

fn durable(contents: &[Value]) -> Vec<&Value> {
    contents[..17].iter().enumerate().filter(|(number, _)| !IN_CACHE.contains(number)).map(|(_, it)| it).collect()
}

impl Pair {
    #[track_caller]
    fn insic(&mut self, words: &str) -> String {
        let (exit, printed) = self.run(&Vec::from_iter(words.split(' ')), None);
        assert_eq!(exit, Some(0), "{words}: {printed}");
        printed
    }

    fn create_for_redis(&mut self, profile: &str, name: &str) -> String {
        let printed = self.insic(&format!("--profile {profile} keys create {name} --for redis --cache-databases 0,7"));
        printed.split_whitespace().find(|word| word.starts_with("insi_")).unwrap().to_owned()
    }
}

#[test]
fn sixteen_databases_survive_an_export_a_move_and_a_backup() {
    let (mut pair, home) = (Pair::start(1), tempdir().unwrap());
    let (key, plain) = (pair.create_for_redis("source", "shop"), pair.clusters[TARGET].create_key(0, "plain").0);
    fill(&mut pair.client(SOURCE, &key));
    let limits = |mut client: Client| client.get("/limits").json()["max_limits"].take();
    let (before, limits_before) = (contents(pair.client(SOURCE, &key)), limits(pair.client(SOURCE, &key)));
    assert_eq!((&before[15][1]["result"], &before[5][4]["result"]), (&json!("15"), &json!(9 << 20)));

    let (copy, file) = (pair.create_for_redis("source", "copy"), home.path().join("file"));
    let (file_name, insic) = (file.display(), insid().with_file_name("insic"));
    for place in ["", "cache "] {
        let mut export = Command::new(&insic);
        export.env("INSIDB_URL", super::urls(&pair.clusters[SOURCE]).remove(0)).env("INSIDB_API_KEY", &key);
        let exported = export.args(place.split_whitespace()).arg("export").output().unwrap();
        assert!(exported.status.success(), "{}", String::from_utf8_lossy(&exported.stderr));
        std::fs::write(&file, exported.stdout).unwrap();
        pair.insic(&format!("--profile source --key {copy} {place}import {file_name}"));
    }
    assert_eq!(contents(pair.client(SOURCE, &copy)), before);

    pair.succeed("shop", &[]);
    assert_eq!(durable(&contents(pair.client(TARGET, &key))), durable(&before));
    assert_eq!(limits(pair.client(TARGET, &key)), limits_before);

    let (backup, restored) = (home.path().join("backup"), home.path().join("restored"));
    let direct = pair.clusters[TARGET].nodes[0].private;
    pair.insic(&format!("--profile target --admin-url http://{direct} backup {}", backup.display()));
    assert!(
        Command::new(insid()).arg("restore").arg(&backup).arg("--data-dir").arg(&restored).status().unwrap().success()
    );
    let server = Server::start(&restored);
    assert_eq!(durable(&contents(server.client(&key))), durable(&before));
    assert_eq!(limits(server.client(&key)), limits_before);
    assert_eq!(limits(server.client(&plain)).get("databases"), None);
}

#[test]
fn database_1_keeps_its_store_through_a_move_and_a_restore_to_a_cluster_with_another_default() {
    let (mut pair, home) = (Pair::start(1), tempdir().unwrap());
    pair.replace_target(Cluster::start_with(1, "new_key_cache_databases = []"));
    let (old, new) = (pair.clusters[SOURCE].create_key(0, "old").0, pair.clusters[TARGET].create_key(0, "new").0);
    pair.succeed("old", &[]);

    let (backup, restored) = (home.path().join("backup"), home.path().join("restored"));
    let direct = pair.clusters[TARGET].nodes[0].private;
    pair.insic(&format!("--profile target --admin-url http://{direct} backup {}", backup.display()));
    assert!(
        Command::new(insid()).arg("restore").arg(&backup).arg("--data-dir").arg(&restored).status().unwrap().success()
    );
    let server = Server::start_with(&restored, &[], &[DURABLE]);
    for (key, is_in_cache) in [(&old, true), (&new, false), (&server.root_key, false)] {
        let mut client = server.client(key);
        assert_eq!(client.post("/databases/1", json!({"key": "k", "value": "v"})).status, 200);
        assert_eq!(client.get("/cache?key=k").status == 200, is_in_cache);
    }
}
