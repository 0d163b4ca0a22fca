//! Tests that a node with a full disk refuses writes with 503, keeps serving reads, and recovers when space is freed.
//!
//! The test mounts a small in-memory file system. Where that is not permitted, it prints a notice and is skipped. The
//! lower crates test the same rules on simulated disks.

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use serde_json::json;

use crate::{
    harness::{PATIENCE, Server, books::Landmarks, cluster::Cluster, history::Traffic, time_bounds, wait_for},
    small_disk::SmallDisk,
};

#[test]
fn a_full_disk_refuses_writes_and_serves_reads_until_there_is_room() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(dir.path(), "160m") else { return };
    let data = dir.path().join("data");
    let server = Server::start(&data);
    let key = server.create_key("tenant");
    let mut client = server.client(&key);
    assert_eq!(client.post("/vs", json!({"key": "before", "value": "kept"})).status, 200);

    let ballast = disk.fill();
    let value = "x".repeat(500_000);
    let mut acknowledged = Vec::new();
    let refusal = wait_for("a refusal", || {
        let name = format!("k{}", acknowledged.len());
        let answer = client.post("/vs", json!({"key": name, "value": value}));
        match answer.status {
            200 => acknowledged.push(name),
            503 => return Some(answer),
            status => panic!("a write on a full disk was answered {status}: {}", answer.text()),
        }
        None
    });
    assert!(refusal.header("retry-after").is_some());
    assert!(refusal.text().contains("disk"), "{}", refusal.text());
    assert_eq!(client.get("/vs?key=before").json(), json!({"data": "kept"}));
    for name in &acknowledged {
        assert_eq!(client.get(&format!("/vs?key={name}")).json()["data"], json!(value), "{name}");
    }
    // A node that starts on a full disk serves what it has.
    let listeners = [server.public, server.private, server.resp.unwrap()];
    server.kill();
    // Start twice with no free space: first with the address file from the last run, then without it. The ballast gives the space for it.
    for is_written_down in [true, false] {
        if !is_written_down {
            std::fs::remove_file(data.join("addresses.json")).unwrap();
        }
        let rest = disk.fill_with("rest");
        assert_eq!(disk.free_bytes(), 0);
        let server = Server::start_at(&data, listeners);
        assert_eq!(server.client(&key).get("/vs?key=before").json(), json!({"data": "kept"}));
        assert!(data.join("addresses.json").exists());
        server.kill();
        std::fs::remove_file(rest).unwrap();
    }
    let server = Server::start(&data);
    let mut client = server.client(&key);
    assert_eq!(client.get("/vs?key=before").json(), json!({"data": "kept"}));
    assert_eq!(client.post("/vs", json!({"key": "k", "value": value})).status, 503);
    // The cache has nothing to do with the disk.
    assert_eq!(client.post("/cache", json!({"key": "k", "value": "v"})).status, 200);

    std::fs::remove_file(ballast).unwrap();
    wait_for("writes to go on", || {
        let answer = client.post("/vs", json!({"key": "after", "value": "kept too"}));
        (answer.status == 200).then_some(())
    });
    server.kill();
    let server = Server::start(&data);
    let mut client = server.client(&key);
    for (name, value) in [("before", "kept"), ("after", "kept too")] {
        assert_eq!(client.get(&format!("/vs?key={name}")).json(), json!({ "data": value }));
    }
    for name in &acknowledged {
        assert_eq!(client.get(&format!("/vs?key={name}")).json()["data"], json!(value), "{name}");
    }
    drop(server);
    drop(disk);
}

#[test]
fn a_low_disk_is_a_finding_until_other_files_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(dir.path(), "400m") else { return };
    let server = Server::start(&dir.path().join("data"));
    let is_found = || server.admin("GET", "/admin/cluster/status", "").text().contains("disk_low");
    let ballast = disk.fill();
    wait_for("the finding", || is_found().then_some(()));
    std::fs::remove_file(ballast).unwrap();
    wait_for("its end", || (!is_found()).then_some(()));
}

/// Moves a stopped node's data to another place.
pub(crate) fn move_data(cluster: &mut Cluster, number: usize, to: &Path) {
    let from = cluster.nodes[number].dir.clone();
    let copied = Command::new("cp").arg("-a").arg(&from).arg(to).status().unwrap();
    assert!(copied.success());
    // It has the size that suits the other volume.
    std::fs::remove_file(to.join("ballast")).unwrap();
    std::fs::remove_dir_all(&from).unwrap();
    cluster.nodes[number].dir = to.to_owned();
}

/// With one of three disks full, reads keep working, a leader with disk space accepts writes, nothing is lost, and the
/// node recovers when space is freed. First the leader's disk fills, and it may answer `disk_full` until it has
/// transferred the leadership. Then a follower's disk fills.
#[test]
fn a_full_disk_on_one_of_three_costs_no_acknowledged_write() {
    let dir = tempfile::tempdir().unwrap();
    // Once the ballast is gone there is room for all that is written.
    let Some(disk) = SmallDisk::mount(dir.path(), "320m") else { return };
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let full = (0..3).find(|number| *number != cluster.leader()).unwrap();
    cluster.kill(full);
    move_data(&mut cluster, full, &dir.path().join("data"));
    cluster.restart(full);
    cluster.await_voters();
    let landmarks = Landmarks::plant(&cluster, &key);
    let traffic = Traffic::start(&cluster, &key);
    for leads in [true, false] {
        transfer(&cluster, if leads { full } else { (full + 1) % 3 });
        traffic.await_writes(100);
        let ballast = disk.fill();
        let taken = write_on_a_full_disk(&cluster, &key, full, leads);
        println!("the full node led: {leads}; large writes taken before a refusal or all the time: {}", taken.len());
        // Traffic reads through every node, the full one as well.
        traffic.await_more(50);
        assert_a_client_reads_on(&cluster, &key, full, leads);
        if let Some(fit) = (0..3).find(|number| *number != full && *number != cluster.leader()) {
            refuse_removal(&cluster, fit);
        }
        std::fs::remove_file(ballast).unwrap();
        traffic.await_writes(100);
        cluster.await_voters();
        for number in 0..3 {
            let mut client = cluster.client(number, &key);
            for name in &taken {
                assert_eq!(client.get(&format!("/vs?key={name}")).status, 200, "{name} through node {number}");
            }
        }
    }
    traffic.end_and_check(&mut cluster);
    landmarks.assert_intact(&cluster, &key);
    drop(cluster);
    drop(disk);
}

/// A node that cannot catch up for a read because its disk is full refuses immediately. After a leader change it may
/// report a missing lease instead. A client that also knows another node sees no error.
fn assert_a_client_reads_on(cluster: &Cluster, key: &str, full: usize, led: bool) {
    let name = format!("kon{led}");
    let mut client = cluster.client((full + 1) % 3, key).problems();
    cluster.set_until_done((full + 1) % 3, key, "/vs", &name, "v");
    // The node first uses up its ballast, and the space that it preallocated before the disk filled.
    let mut more = 0..;
    let answer = wait_for("the full node to fall behind", || {
        let set = client.post("/vs", json!({"key": format!("{name}{:?}", more.next()), "value": "x".repeat(500_000)}));
        assert!(matches!(set.status, 200 | 503), "{}", set.text());
        Some(cluster.client(full, key).problems().get("/vs?key=nothing")).filter(|answer| answer.status != 404)
    });
    let code = answer.json()["code"].as_str().unwrap_or_default().to_owned();
    assert!(answer.status == 503 && (code == "disk_full" || led && code == "no_leader"), "{}", answer.text());
    let urls = [full, (full + 1) % 3].map(|number| format!("http://{}", cluster.nodes[number].public));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let client = insidb_client::Client::builder().urls(urls).key(key).build().unwrap();
        assert!(client.values().get(&name).await.unwrap().value.is_some(), "{name}");
        client.values().set(&format!("{name}-by-client"), "v").await.unwrap();
    });
}

/// With two of three disks full, writes fail and all data stays readable. The leader keeps leading even if its own disk
/// is full, since no other node could commit either.
#[test]
fn full_disks_on_two_of_three_leave_the_reads_and_the_cache_and_refuse_writes_in_time() {
    for leads in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::start(3);
        let (key, _) = cluster.create_key(0, "tenant");
        let mut disks = Vec::new();
        for number in 1..3 {
            let at = dir.path().join(format!("disk{number}"));
            std::fs::create_dir(&at).unwrap();
            let Some(disk) = SmallDisk::mount(&at, "160m") else { return };
            cluster.kill(number);
            move_data(&mut cluster, number, &at.join("data"));
            cluster.restart(number);
            cluster.await_voters();
            disks.push(disk);
        }
        transfer(&cluster, if leads { 1 } else { 0 });
        let leader = cluster.leader();
        let mut ballast = vec![disks[1].fill()];
        let mut taken = Vec::new();
        if leads {
            // Wait for this report. Otherwise the leader would transfer the leadership before it knows that the
            // majority is full.
            let says_so =
                |cluster: &Cluster| ["no room", "does not fit"].iter().any(|it| cluster.log_text(2).contains(it));
            write_until(&cluster, &key, &mut taken, |_| says_so(&cluster));
        }
        ballast.push(disks[0].fill());
        write_until(&cluster, &key, &mut taken, |refused| refused.is_some_and(|code| code != "no_leader"));
        assert!(!leads || cluster.leader() == leader, "the full leader has handed over");
        assert_refused_at_once(&cluster, &key);
        let leader = cluster.leader();
        for _ in 0..20 {
            for number in 0..3 {
                let mut client = cluster.client(number, &key).problems();
                for name in taken.iter().rev().take(3) {
                    let answer = client.get(&format!("/vs?key={name}"));
                    // A follower whose disk filled slightly earlier may lack the last writes.
                    let lacks_it = number != leader && answer.status == 503 && answer.json()["code"] == "disk_full";
                    assert!(answer.status == 200 || lacks_it, "leads: {leads}, node {number}: {}", answer.text());
                }
                let set = client.post("/cache", json!({"key": "k", "value": "v"}));
                assert_eq!(set.status, 200, "leads: {leads}, node {number}: {}", set.text());
                assert_eq!(client.get("/cache?key=k").status, 200, "leads: {leads}, node {number}");
            }
        }
        assert_eq!(cluster.leader(), leader, "leads: {leads}");
        ballast.iter().for_each(|path| std::fs::remove_file(path).unwrap());
        cluster.await_voters();
        wait_for("writes to be taken again", || {
            (cluster.client(0, &key).post("/vs", json!({"key": "again", "value": "v"})).status == 200).then_some(())
        });
        for number in 0..3 {
            let mut client = cluster.client(number, &key);
            for name in &taken {
                assert_eq!(client.get(&format!("/vs?key={name}")).status, 200, "{name} through node {number}");
            }
        }
        drop(cluster);
    }
}

/// Asserts that a leader which knows that a majority of the disks is full refuses writes immediately, and refuses to
/// remove a node that has disk space.
fn assert_refused_at_once(cluster: &Cluster, key: &str) {
    let set = json!({"key": "small", "value": "v"});
    let mut client = cluster.client(0, key).problems();
    wait_for("the leader to know", || {
        let answer = client.post("/vs", set.clone());
        (answer.status == 503 && answer.json()["code"] == "disk_full").then_some(())
    });
    for _ in 0..20 {
        let begin = Instant::now();
        let answer = client.post("/vs", set.clone());
        let code = answer.json()["code"].clone();
        assert!(answer.status == 503 && code == "disk_full", "{}", answer.text());
        time_bounds::check("a refusal", begin.elapsed(), Duration::from_secs(1));
    }
    refuse_removal(cluster, 0);
}

/// Asserts that a node cannot be removed while the cluster needs its disk space for a majority.
fn refuse_removal(cluster: &Cluster, node: usize) {
    let removal = json!({ "node": cluster.id(node) }).to_string();
    let other = (node + 1) % 3;
    let answer = cluster.admin(other, "POST", "/admin/cluster/remove", &removal);
    assert!(answer.status == 409 && answer.text().contains("room on its disks"), "{}", answer.text());
    assert_eq!(cluster.status(other)["nodes"].as_array().unwrap().len(), 3);
}

/// Sends large writes through the leader until `is_enough` accepts a response's error code. Adds the acknowledged keys
/// to `taken`.
fn write_until(cluster: &Cluster, key: &str, taken: &mut Vec<String>, is_enough: impl Fn(Option<&str>) -> bool) {
    let value = "x".repeat(500_000);
    // Writes get slower as the disk fills, so the time limit is for each of them. The disk's size limits their number.
    while !wait_for("a write, or its refusal", || {
        let name = format!("large{}", taken.len());
        let answer = cluster.client(cluster.leader(), key).problems().post("/vs", json!({"key": name, "value": value}));
        let code = match answer.status {
            200 => {
                taken.push(name);
                None
            }
            503 => answer.json()["code"].as_str().map(str::to_owned),
            status => panic!("answered {status}: {}", answer.text()),
        };
        let is_enough = is_enough(code.as_deref());
        (is_enough || code.is_none()).then_some(is_enough)
    }) {}
}

fn transfer(cluster: &Cluster, to: usize) {
    let body = json!({ "node": cluster.id(to) }).to_string();
    // Under load, a node can lose the election that a transfer starts.
    wait_for("the transfer", || {
        let done = cluster.admin(to, "POST", "/admin/cluster/transfer", &body);
        assert!(done.status == 200 || done.text().contains("not elected in time"), "{}", done.text());
        (done.status == 200).then_some(())
    });
    wait_for("the node to lead", || (cluster.leader() == to).then_some(()));
}

/// Writes through another node until the full disk's capacity is exceeded and the full node is no longer the leader.
/// Returns the acknowledged keys.
fn write_on_a_full_disk(cluster: &Cluster, key: &str, full: usize, leads: bool) -> Vec<String> {
    const WRITES: usize = 80;
    let value = "x".repeat(500_000);
    let mut client = cluster.client((full + 1) % 3, key).problems();
    let mut acknowledged = Vec::new();
    let deadline = Instant::now() + PATIENCE;
    while acknowledged.len() < WRITES || cluster.leader() == full {
        assert!(Instant::now() < deadline, "writes or the leadership stay, after {}", acknowledged.len());
        let name = format!("kd{leads}{}", acknowledged.len());
        let answer = client.post("/vs", json!({"key": name, "value": value}));
        match (answer.status, answer.status == 503 && answer.json()["code"] == "disk_full") {
            (200, _) => acknowledged.push(name),
            // A leader that hands over, or is replaced.
            (503, is_disk_full) if leads || !is_disk_full => {}
            (status, _) => panic!("answered {status}: {}", answer.text()),
        }
    }
    acknowledged
}
