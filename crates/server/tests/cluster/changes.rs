//! Tests changes of members, API keys and leadership while a cluster serves.

use serde_json::json;

use crate::harness::{Client, cluster::Cluster, wait_for};

#[test]
fn a_stranger_is_refused_and_both_sides_say_why() {
    let mut cluster = Cluster::start(1);
    let logs = |cluster: &Cluster, number: usize, sentence: &str, reason: &str| {
        wait_for(&format!("node {number} to log {sentence:?} and {reason:?}"), || {
            cluster.log_text(number).lines().any(|line| line.contains(sentence) && line.contains(reason)).then_some(())
        });
    };
    let is_named = |cluster: &Cluster, reason: &str| {
        wait_for(&format!("the status to say {reason:?}"), || {
            let status = cluster.status(0);
            let mut messages = status["attention"].as_array().unwrap().iter().map(|it| it["message"].as_str().unwrap());
            messages.find(|it| it.contains(&format!("at 127.0.0.1 is turned away: {reason}"))).map(str::to_owned)
        })
    };
    // Another secret.
    let stranger = cluster.reserve();
    cluster.configure(stranger);
    cluster.spawn_with_secret(stranger, "some-other-cluster's-secret");
    logs(&cluster, 0, "a peer is refused", "the same instance secret");
    logs(&cluster, stranger, "the peer refuses this node's messages", "the same instance secret");
    assert!(is_named(&cluster, "the TLS handshake fails").contains("Configure it like the other nodes"));
    assert!(!cluster.is_ready(stranger));
    cluster.kill(stranger);
    // A node with the same secret but the data directory of another cluster, whose other nodes are down and cannot
    // elect it.
    let mut other = Cluster::start(2);
    other.kill(1);
    other.kill(0);
    assert!(!cluster.nodes[stranger].dir.exists(), "a node that was never let in has nothing to keep");
    std::fs::rename(&other.nodes[1].dir, &cluster.nodes[stranger].dir).unwrap();
    cluster.spawn(stranger);
    logs(&cluster, 0, "a peer is refused", "is of cluster");
    logs(&cluster, stranger, "the peer refuses this node's messages", "is of cluster");
    is_named(&cluster, "the sender, node");
    assert!(!cluster.is_ready(stranger));
    assert_eq!(cluster.status(0)["nodes"].as_array().unwrap().len(), 1, "none of them was taken in");
    cluster.await_finding(0, "node_turned_away", true);
    cluster.kill(stranger);
    cluster.await_finding(0, "node_turned_away", false);
}

#[test]
fn every_node_tells_how_far_all_have_come() {
    let cluster = Cluster::start(3);
    for number in 0..3 {
        wait_for(&format!("node {number} to know lag and contact of all"), || {
            let status = cluster.status(number);
            let followers = |group: &str| {
                let nodes = status["nodes"].as_array().unwrap().iter();
                let of_group = nodes.map(|node| node[group].clone()).filter(|member| member["role"] == "voter");
                of_group.filter(|member| member["lag"] == 0 && member["last_contact_ms"].is_u64()).count()
            };
            (followers("values") == 2 && followers("cache") == 2).then_some(())
        });
    }
}

#[test]
fn a_change_of_keys_is_in_force_everywhere_when_it_is_acknowledged() {
    let cluster = Cluster::start(3);
    for round in 0..20 {
        let (key, uuid) = cluster.create_key(round % 3, "short-lived");
        let mut clients: Vec<Client> = (0..3).map(|number| cluster.client(number, &key)).collect();
        for client in &mut clients {
            assert_eq!(client.get("/ping").status, 200, "a new key is known everywhere at once");
        }
        let gone =
            cluster.admin((round + 1) % 3, "POST", "/admin/api/delete", &json!({ "key_uuid": uuid }).to_string());
        assert_eq!(gone.status, 200, "{}", gone.text());
        for (number, client) in clients.iter_mut().enumerate() {
            assert_eq!(client.get("/vs?key=k&consistency=stale").status, 401, "round {round}, node {number}");
        }
    }
}

#[test]
fn a_node_is_removed_for_good_and_not_when_that_would_cost_the_majority() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let [gone, stays] = cluster.others(leader)[..] else { panic!("three nodes") };
    let (gone_id, stays_id) = (cluster.id(gone), cluster.id(stays));
    cluster.kill(gone);
    let remove = |cluster: &Cluster, node: &str| {
        cluster.admin(leader, "POST", "/admin/cluster/remove", &json!({ "node": node }).to_string())
    };
    wait_for("the dead node to count as dead", || {
        let status = cluster.status(leader);
        let dead = status["nodes"].as_array().unwrap().iter().find(|node| node["node"] == gone_id.as_str()).unwrap();
        (dead["values"]["last_contact_ms"].as_u64()? > 1_500).then_some(())
    });
    let refused = remove(&cluster, &stays_id);
    assert_eq!(refused.status, 409, "{}", refused.text());
    assert!(refused.text().contains("no majority"), "{}", refused.text());
    let done = remove(&cluster, &gone_id);
    assert_eq!(done.status, 200, "{}", done.text());
    cluster.await_whole();
    let refused = remove(&cluster, &gone_id);
    assert_eq!(refused.status, 409, "{}", refused.text());
    // Restarted with its old directory, the removed node is rejected and logs why.
    cluster.spawn(gone);
    assert_eq!(cluster.await_end(gone), Some(1));
    let log = cluster.log_text(gone);
    assert!(log.contains("this node was removed from the cluster"), "{log}");
    let (key, _) = cluster.create_key(leader, "tenant");
    assert_eq!(cluster.client(stays, &key).post("/vs", json!({"key": "k", "value": "v"})).status, 200);
    assert_eq!(cluster.status(leader)["nodes"].as_array().unwrap().len(), 2);
}

#[test]
fn a_node_that_was_removed_may_end_at_once_and_the_cache_stays() {
    let mut cluster = Cluster::start(2);
    let (key, _) = cluster.create_key(0, "tenant");
    let stays = cluster.leader();
    let gone = 1 - stays;
    let mut client = cluster.client(stays, &key);
    assert_eq!(client.post("/cache", json!({"key": "k", "value": "v"})).status, 200);
    let body = json!({ "node": cluster.id(gone) }).to_string();
    let removed = cluster.admin(stays, "POST", "/admin/cluster/remove", &body);
    assert_eq!(removed.status, 200, "{}", removed.text());
    cluster.kill(gone);
    let read = wait_for("the cache to answer", || Some(client.get("/cache?key=k")).filter(|read| read.status != 503));
    assert_eq!((read.status, read.json()["data"].as_str()), (200, Some("v")), "{}", read.text());
}

#[test]
fn leadership_is_handed_over_on_request() {
    let cluster = Cluster::start(3);
    for _ in 0..4 {
        let leader = cluster.leader();
        let to = cluster.others(leader)[1];
        let body = json!({ "node": cluster.id(to) }).to_string();
        let done = cluster.admin(cluster.others(leader)[0], "POST", "/admin/cluster/transfer", &body);
        assert_eq!(done.status, 200, "{}", done.text());
        wait_for("the other node to lead", || (cluster.leader() == to).then_some(()));
    }
    // Metrics and logs say so too.
    let leader = cluster.leader();
    for number in 0..3 {
        let leads = format!("insidb_raft_leads{{store=\"vs\"}} {}", u8::from(number == leader));
        let mut monitor = Client::connect(cluster.nodes[number].private);
        wait_for("the metrics to tell who leads", || {
            monitor.try_request("GET", "/metrics", "").unwrap().text().contains(&leads).then_some(())
        });
        let line = if number == leader { "this node leads" } else { "another node leads" };
        wait_for("the log to tell who leads", || cluster.log_text(number).contains(line).then_some(()));
    }
}

#[test]
fn a_follower_redirects_writes_when_it_is_told_to() {
    let cluster = Cluster::start_with(3, "on_follower_write = \"redirect\"");
    let (key, _) = cluster.create_key(0, "tenant");
    let leader = cluster.leader();
    let follower = cluster.others(leader)[0];
    let body = json!({"key": "k", "value": "v"});
    let answer = cluster.client(follower, &key).post("/vs?key=k", body.clone());
    assert_eq!(answer.status, 307, "{}", answer.text());
    let location = answer.header("location").unwrap().to_owned();
    assert_eq!(location, format!("http://{}/db/api/v1/vs?key=k", cluster.nodes[leader].public));
    assert_eq!(cluster.client(leader, &key).post("/vs", body).status, 200);
    assert_eq!(cluster.client(follower, &key).get("/vs?key=k").status, 200, "reads are served everywhere");
}
