//! Tests cluster administration: founding from a shared configuration, rotating the cluster secret, and taking a node
//! out.

use serde_json::json;

use crate::harness::{
    cluster::{Cluster, SECRET, root_key},
    history::Traffic,
    wait_for,
};

#[test]
fn the_founder_founds_only_when_no_node_has_data() {
    let mut cluster = Cluster::plan(3).founder().configure();
    (0..3).for_each(|node| cluster.spawn(node));
    cluster.await_whole();
    assert_eq!(cluster.root(0).post("/vs", json!({"key": "k", "value": "v"})).status, 200);
    cluster.await_whole();

    (0..3).for_each(|node| cluster.kill(node));
    cluster.wipe(0);
    std::fs::remove_file(cluster.log(0)).unwrap();
    cluster.spawn(0);
    wait_for("it to wait", || cluster.log_text(0).contains("no node of a cluster answers yet").then_some(()));
    (1..3).for_each(|node| cluster.spawn(node));
    cluster.await_whole();
    assert_eq!(cluster.root(0).get("/vs?key=k").json()["data"], "v");
}

#[test]
fn the_instance_secret_changes_node_by_node_under_traffic() {
    let previous = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(previous.path(), SECRET).unwrap();
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let [old_root, new_root] = [SECRET, "new"].map(|secret| root_key(&cluster.program, &cluster.config(0), secret));
    let traffic = Traffic::start(&cluster, &key);
    cluster.root_key.clone_from(&new_root);
    for (settings, old_status) in
        [(format!("instance_secret_previous_file = {:?}", previous.path()), 200), (String::new(), 401)]
    {
        cluster.replace_settings(&settings);
        for node in 0..3 {
            assert_eq!(cluster.stop(node), Some(0));
            cluster.configure(node);
            cluster.spawn_with_secret(node, "new");
            cluster.await_voters();
            assert_eq!(
                [&old_root, &new_root].map(|key| cluster.client(node, key).get("/ping").status),
                [old_status, 200]
            );
            traffic.await_writes(20);
        }
    }
    traffic.end_and_check(&mut cluster);
}

#[test]
fn a_removed_node_asks_not_to_be_restarted() {
    let mut cluster = Cluster::start_with(3, "attention_exit_code = 3");
    let body = json!({"node": cluster.id(2)}).to_string();
    assert_eq!(cluster.admin(0, "POST", "/admin/cluster/remove", &body).status, 200);
    assert_eq!(cluster.await_end(2), Some(3));
}
