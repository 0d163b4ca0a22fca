//! A password on the nodes of a cluster, and through a move and the restores.

use serde_json::{Value, json};
use tempfile::tempdir;

use super::{Pair, SOURCE, TARGET};
use crate::{
    harness::{archive::in_directory, books::until_served, cluster::Cluster, redis::Redis, wait_for},
    repeated_moves::{back_up, restored},
};

const PASSWORDS: [&str; 3] = ["first-0f9c41d7b2e85a", "second-36c0de41d7b2e", "third-85a36c0de0f9c4"];

fn start(nodes: usize, password: &str, settings: &str) -> Cluster {
    let mut cluster = Cluster::plan(nodes).settings(settings).configure();
    cluster.environment.push(("INSIDB_PASSWORD".to_owned(), password.to_owned()));
    cluster.start_all();
    cluster.set_until_done(0, password, "/vs", "k", "v");
    cluster
}

fn restart(cluster: &mut Cluster, node: usize, password: &str) {
    cluster.kill(node);
    cluster.nodes[node].environment = vec![("INSIDB_PASSWORD", password.to_owned())];
    cluster.restart(node);
}

/// The numbers of the passwords that reach the data. A node answers 503 to its own until it has acted on that.
fn working(cluster: &Cluster, node: usize) -> Vec<usize> {
    let works = |password| until_served(|| cluster.client(node, password).get("/vs?key=k")).status == 200;
    (0..PASSWORDS.len()).filter(|number| works(PASSWORDS[*number])).collect()
}

fn limits(cluster: &Cluster, password: &str) -> Value {
    until_served(|| cluster.client(0, password).get("/limits")).json()["max_limits"].clone()
}

#[test]
fn neither_a_restart_nor_a_stale_or_new_node_undoes_a_rotation() {
    let mut cluster = start(3, PASSWORDS[0], "");
    assert_eq!([0, 1, 2].map(|node| working(&cluster, node)), [[0]; 3]);
    restart(&mut cluster, 1, PASSWORDS[1]);
    wait_for("the rotation", || (working(&cluster, 1) == [1]).then_some(()));
    assert_eq!([0, 2].map(|node| working(&cluster, node)), [[1]; 2]);
    cluster.await_finding(0, "variable_ignored", true);

    restart(&mut cluster, 0, PASSWORDS[0]);
    assert_eq!(working(&cluster, 0), [1]);
    for (node, password) in [(2, PASSWORDS[0]), (0, PASSWORDS[2])] {
        cluster.kill(node);
        cluster.wipe(node);
        cluster.nodes[node].environment = vec![("INSIDB_PASSWORD", password.to_owned())];
        cluster.restart(node);
        cluster.await_voters();
        assert_eq!(working(&cluster, node), [1]);
    }
    // Both remember a password, but not the present one.
    restart(&mut cluster, 0, PASSWORDS[0]);
    assert_eq!(working(&cluster, 0), [1]);
    [0, 2].into_iter().for_each(|node| restart(&mut cluster, node, PASSWORDS[1]));
    cluster.await_finding(0, "variable_ignored", false);
    assert_eq!(cluster.ask_admin("/admin/insight/entities", &json!({})).text().matches("key_uuid").count(), 1);
}

#[test]
fn a_password_goes_with_its_tenant_and_never_leads_to_two() {
    let (archive, dir) = (tempdir().unwrap(), tempdir().unwrap());
    let mut pair = Pair::of([start(1, PASSWORDS[0], &in_directory(archive.path())), start(1, PASSWORDS[0], "")]);
    let (exit, printed) = pair.carry("default", &[], None);
    assert!(exit != Some(0) && printed.contains("has its password"), "{printed}");

    let source = &pair.clusters[SOURCE];
    let copy = source.copy_of("default", &source.position("default"));
    source.set_until_done(0, &copy, "/vs", "k", "of the copy");
    assert_eq!(source.client(0, PASSWORDS[0]).get("/vs?key=k").json()["data"], "v");
    assert_eq!(
        [PASSWORDS[0], &copy].map(|key| limits(source, key)["auto_quotas"].clone()),
        [json!("disk"), Value::Null],
        "the setting new_key_bytes_in_memory fixes the other quota"
    );
    let key = service::admission::password::derive(PASSWORDS[0]);
    assert_eq!(source.client(0, &key).get("/limits").status, 401, "the key would allow guesses without a limit");

    pair.replace_target(Cluster::start(1));
    pair.succeed("default", &[]);
    assert_eq!(working(&pair.clusters[TARGET], 0), [0]);
    assert!(limits(&pair.clusters[TARGET], PASSWORDS[0])["auto_quotas"].is_null(), "a guest has the whole target");
    assert_eq!(working(&restored(&back_up(&pair, TARGET, dir.path().join("backup"))), 0), [0]);
}

#[test]
fn a_password_gets_the_targets_salt_and_a_revoked_one_stays_revoked_there() {
    let mut pair = Pair::of([start(1, PASSWORDS[0], ""), Cluster::start(1)]);
    pair.insic_at(SOURCE, &["keys", "rotate", "default", "--grace", "0s"], 0);
    restart(&mut pair.clusters[SOURCE], 0, PASSWORDS[1]);
    assert_eq!(working(&pair.clusters[SOURCE], 0), [1]);
    let before = pair.record(SOURCE, "default").hash;
    pair.succeed("default", &["--prepare"]);
    assert_eq!(pair.clusters[TARGET].client(0, PASSWORDS[1]).get("/limits").status, 503, "clients pass over it");
    pair.succeed("default", &[]);
    assert_ne!(pair.record(TARGET, "default").hash, before);

    // A node that has not seen the password cannot salt it for the next cluster.
    pair.insic_at(SOURCE, &["keys", "delete", "default", "--if-moved"], 0);
    restart(&mut pair.clusters[TARGET], 0, PASSWORDS[0]);
    assert_eq!(until_served(|| pair.clusters[TARGET].client(0, PASSWORDS[0]).get("/limits")).status, 401);
    let back = ["--profile", "target", "keys", "move", "default", "--to", "source"];
    let (exit, printed) = pair.run(&back, None);
    assert!(exit != Some(0) && printed.contains("Log in with the password"), "{printed}");
    assert_eq!(working(&pair.clusters[TARGET], 0), [1]);
    assert_eq!(pair.run(&back, None).0, Some(0));
    assert_eq!(working(&pair.clusters[SOURCE], 0), [1]);
}

#[test]
fn the_end_of_an_upgrade_salts_the_password_under_its_open_connections() {
    let mut cluster = start(3, PASSWORDS[0], "feature_level_max = 10");
    cluster.replace_settings("");
    for node in [1, 2] {
        restart(&mut cluster, node, PASSWORDS[0]);
        assert_eq!(working(&cluster, node), [0]);
    }
    let mut open = [1, 2].map(|node| Redis::login_at(cluster.nodes[node].resp, PASSWORDS[0]));
    let remembered = |cluster: &Cluster| std::fs::read(cluster.nodes[1].dir.join("password.json")).unwrap();
    let unsalted = remembered(&cluster);
    restart(&mut cluster, 0, PASSWORDS[0]);
    wait_for("the salt", || (remembered(&cluster) != unsalted).then_some(()));
    assert_eq!(open.each_mut().map(|redis| redis.ask(&["GET", "k"])), ["v"; 2]);

    restart(&mut cluster, 0, PASSWORDS[1]);
    wait_for("the rotation", || (working(&cluster, 0) == [1]).then_some(()));
    assert!(open.iter_mut().all(|redis| redis.ask(&["GET", "k"]).starts_with("-NOAUTH")));
}
