//! `insid` under a service manager and behind a load balancer.

use std::{
    fs::{self, File},
    os::unix::net::UnixDatagram,
    path::Path,
    process::{Command, Stdio},
};

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::harness::{Client, PATIENCE, Server, events, metric, spawn, wait_for};

#[test]
fn the_manager_is_told_and_the_probe_fails_before_the_port_closes() {
    let home = tempdir().unwrap();
    let socket = home.path().join("notify");
    let manager = UnixDatagram::bind(&socket).unwrap();
    manager.set_read_timeout(Some(PATIENCE)).unwrap();
    let told = || {
        let mut message = [0; 256];
        let length = manager.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    let settings = [("NOTIFY_SOCKET", socket.to_str().unwrap()), ("INSIDB_DRAIN_MS", "3000")];
    let server = Server::start_with(&home.path().join("data"), &[], &settings);
    assert_eq!([told(), told()], ["READY=1\nSTATUS=waiting for its cluster", "READY=1\nSTATUS=serving"]);
    let probe = |path| Client::connect(server.public).get(path);
    assert_eq!((probe("/readyz").text(), probe("/metrics").status), ("ok", 404));
    for name in ["insidb_ready", "insidb_disk_free_bytes", "process_resident_memory_bytes", "process_open_fds"] {
        assert!(metric(server.private, name) > 0.0, "{name}");
    }

    server.signal("TERM");
    assert!(told().starts_with("STOPPING=1\n"));
    let failed = wait_for("the probe to fail", || Some(probe("/readyz")).filter(|answer| answer.status != 200));
    assert_eq!((failed.status, failed.text(), probe("/livez").status), (503, "", 200));
    assert_eq!(server.client(&server.root_key).post("/vs", json!({"key": "k", "value": "v"})).status, 200);
    assert_eq!(server.wait(), Some(0));
}

#[test]
fn only_the_ends_that_want_a_person_have_their_exit_code() {
    let exit_code =
        |dir: &Path| spawn(dir, &[], &[("INSIDB_ATTENTION_EXIT_CODE", "3")]).wait_with_output().unwrap().status.code();
    for damaged in ["node.json", "store/manifest"] {
        let dir = tempdir().unwrap();
        let server = Server::start(dir.path());
        assert_eq!(exit_code(dir.path()), Some(1), "the other process may end");
        server.signal("TERM");
        assert_eq!(server.wait(), Some(0));
        fs::write(dir.path().join(damaged), "garbage").unwrap();
        assert_eq!(exit_code(dir.path()), Some(3), "{damaged}");
    }
}

#[test]
fn an_installed_node_is_checked_reloaded_and_found_outdated() {
    let home = tempdir().unwrap();
    let [program, config, log] = ["insid", "insid.toml", "log"].map(|name| home.path().join(name));
    let install =
        || assert!(Command::new("install").arg(env!("CARGO_BIN_EXE_insid")).arg(&program).status().unwrap().success());
    let configure = |level: &str| {
        let listeners = "public_address = '127.0.0.1:0'\nprivate_address = '127.0.0.1:0'";
        fs::write(&config, format!("data_dir = 'data'\n{listeners}\nlog_level = '{level}'")).unwrap();
    };
    let insid = |verb: &str| {
        let mut command = Command::new(&program);
        command.args([verb, "--config"]).arg(&config).env("INSIDB_INSTANCE_SECRET", "secret").env_remove("RUST_LOG");
        command
    };
    let health = || insid("health").output().unwrap().status.code();
    install();
    configure("warn");
    let mut node = insid("run")
        .arg("--stop-with-stdin")
        .stdin(Stdio::piped())
        .stderr(File::create(&log).unwrap())
        .spawn()
        .unwrap();
    wait_for("the node to be healthy", || (health() == Some(0)).then_some(()));
    let addresses: Value = serde_json::from_slice(&fs::read(home.path().join("data/addresses.json")).unwrap()).unwrap();
    let root_key = String::from_utf8(insid("root-key").output().unwrap().stdout).unwrap();
    let mut admin = Client::connect(addresses["private"].as_str().unwrap().parse().unwrap()).key(root_key.trim());
    assert_eq!(admin.get("/admin/cluster/status").json()["outdated_nodes"], json!([]));

    configure("info");
    assert_eq!(admin.request("POST", "/admin/reload", "").json()["applied"], json!(["log_level"]));
    let first = wait_for("a request in the log", || events(&log, "request").first().cloned());
    assert_eq!(first["route"], "/db/api/v1/admin/reload");

    install();
    let status = admin.get("/admin/cluster/status").json();
    assert_eq!(status["outdated_nodes"], json!([status["node"]]));
    assert!(node.wait().unwrap().success());
    assert_eq!(health(), Some(1));
}
