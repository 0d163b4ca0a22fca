//! Tests taking a backup from a serving node, verifying it, and restoring it while the original cluster runs.

use std::{
    fs,
    path::Path,
    process::{Command, Output},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
};

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::{
    harness::{
        Client, Server,
        backups::{CUT_OFF, begin, fill},
        cluster::Cluster,
        metric, wait_for,
    },
    tour::programs,
};

/// Runs `insic backup` against a private listener with the root key.
pub(crate) fn insic(private: impl std::fmt::Display, root_key: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(programs().join("insic"));
    command.args(["--admin-url", &format!("http://{private}"), "backup"]).args(arguments);
    command.env("INSIDB_API_KEY", root_key).output().unwrap()
}

/// Runs `insid restore`, and returns its exit code and what it said.
pub(crate) fn restore(file: &Path, dir: &Path) -> (Option<i32>, String) {
    let mut command = Command::new(programs().join("insid"));
    let output = command.arg("restore").arg(file).arg("--data-dir").arg(dir).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn revision(server: &mut Client, key: &str) -> u64 {
    server.get(&format!("/vs?key={key}")).header("x-insidb-revision").unwrap().parse().unwrap()
}

#[test]
fn a_backup_under_load_is_one_moment_and_is_restored_beside_the_cluster() {
    let cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let (is_over, written) = (AtomicBool::new(false), AtomicU64::new(0));
    let home = tempdir().unwrap();
    let file = home.path().join("backup");
    let (before, after) = thread::scope(|scope| {
        scope.spawn(|| {
            let mut client = cluster.client(0, &cluster.root_key);
            // Three keys that are always written together, far from each other.
            for n in 1_u64.. {
                let set = |key| json!({"op": "set", "key": key, "value": format!("{n:0200}")});
                let more = json!({"op": "set", "key": format!("n{}", n % 5_000), "value": "x".repeat(500)});
                let writes: Vec<Value> = ["a", "m", "z"].into_iter().map(set).chain([more]).collect();
                let answer = client.post("/vs/batch", json!({"writes": writes}));
                assert_eq!(answer.status, 200, "{}", answer.text());
                written.store(n, Ordering::SeqCst);
                if is_over.load(Ordering::SeqCst) {
                    return;
                }
            }
        });
        wait_for("some writes", || (written.load(Ordering::SeqCst) > 500).then_some(()));
        assert_eq!(cluster.client(1, &key).post("/vs", json!({"key": "k", "value": "v"})).status, 200);
        let before = written.load(Ordering::SeqCst);
        let follower = cluster.others(cluster.leader())[0];
        let taken = insic(cluster.nodes[follower].private, &cluster.root_key, &[file.to_str().unwrap()]);
        assert!(taken.status.success(), "{taken:?}");
        let after = written.load(Ordering::SeqCst) + 1;
        is_over.store(true, Ordering::SeqCst);
        (before, after)
    });
    let checked = insic("127.0.0.1:1", "", &["--check", file.to_str().unwrap()]);
    let said = String::from_utf8(checked.stdout).unwrap();
    assert!(checked.status.success() && said.contains(" is whole: ") && said.contains("1 API keys"), "{said}");

    let dir = home.path().join("restored");
    let (code, said) = restore(&file, &dir);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("cluster_id = \""), "{said}");
    // The restored node has another instance secret, and so another root key. The tenants' API keys still work.
    let restored = Server::start(&dir);
    assert_ne!(restored.root_key, cluster.root_key);
    assert_eq!(restored.client(&key).get("/vs?key=k").json()["data"], "v");
    let mut client = restored.client(&restored.root_key);
    let value = |client: &mut Client, key: &str| {
        let answer = client.get(&format!("/vs?key={key}"));
        answer.json()["data"].as_str().unwrap().parse::<u64>().unwrap()
    };
    let found = ["a", "m", "z"].map(|key| value(&mut client, key));
    assert!(found.iter().all(|number| *number == found[0]), "{found:?}");
    assert!((before..=after).contains(&found[0]), "{before} <= {found:?} <= {after}");

    // Both clusters accept writes, and their revisions do not overlap.
    assert_eq!(client.post("/vs", json!({"key": "new", "value": "here"})).status, 200);
    let mut original = cluster.client(2, &cluster.root_key);
    assert_eq!(original.post("/vs", json!({"key": "new", "value": "there"})).status, 200);
    assert!(revision(&mut client, "new") > revision(&mut original, "new") + 1_000_000);
    assert_eq!(original.get("/vs?key=new").json()["data"], "there");
}

#[test]
fn what_is_no_whole_backup_is_refused_and_leaves_nothing() {
    let home = tempdir().unwrap();
    let server = Server::start(&home.path().join("data"));
    for n in 0..200 {
        let value = format!("{n}").repeat(2_000);
        let set = json!({"key": format!("k{n}"), "value": value});
        assert_eq!(server.client(&server.root_key).post("/vs", set).status, 200);
    }
    let file = home.path().join("backup");
    let path = file.to_str().unwrap();
    assert!(insic(server.private, &server.root_key, &[path]).status.success());
    // A file that exists stays.
    let again = insic(server.private, &server.root_key, &[path]);
    assert_eq!(again.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&again.stderr).contains("exists, and stays as it is"));

    let whole = fs::read(&file).unwrap();
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    let (bad, dir) = (home.path().join("bad"), home.path().join("restored"));
    for (content, expected) in [
        (&whole[..whole.len() / 2], "damaged or cut off, within its first "),
        (&damaged[..], "damaged or cut off, within its first "),
        (b"key;value\r\n", "no backup of InsiDB"),
        (b"", "no backup of InsiDB"),
    ] {
        fs::write(&bad, content).unwrap();
        let (code, said) = restore(&bad, &dir);
        assert!(code == Some(1) && said.contains(expected), "{said}");
        assert!(!dir.exists());
        let checked = insic(server.private, "", &["--check", bad.to_str().unwrap()]);
        assert_eq!(checked.status.code(), Some(1));
        assert!(String::from_utf8_lossy(&checked.stderr).contains(expected), "{checked:?}");
    }
    let (code, said) = restore(&home.path().join("absent"), &dir);
    assert!(code == Some(2) && said.contains("cannot read"), "{said}");
    let (_, said) = restore(&file, &server.dir);
    assert!(said.contains("is not empty; nothing was changed"), "{said}");
    fs::create_dir(&dir).unwrap();
    assert_eq!(restore(&file, &dir).0, Some(0), "an empty directory will do");
}

#[test]
fn one_tenant_is_brought_back_out_of_a_backup() {
    let home = tempdir().unwrap();
    let server = Server::start(&home.path().join("data"));
    let [shop, other, new] = ["shop", "other", "new"].map(|name| server.create_key(name));
    for (key, name) in [(&shop, "of the shop"), (&other, "of others")] {
        for n in 0..1_500 {
            let mut set = json!({"key": format!("k{n:04}"), "value": name});
            if n == 7 {
                set["ttl_ms"] = json!(600_000);
            }
            assert_eq!(server.client(key).post("/vs", set).status, 200);
        }
    }
    assert_eq!(server.client(&shop).request_with("PUT", "/vs/raw?key=bytes", "", b"\xff\x00").status, 201);
    let file = home.path().join("backup");
    assert!(insic(server.private, &server.root_key, &[file.to_str().unwrap()]).status.success());
    let public = format!("http://{}", server.public);
    let run = |key: &str, arguments: &[&str]| {
        let mut command = Command::new(programs().join("insic"));
        let output = command.args(["--url", &public]).args(arguments).env("INSIDB_API_KEY", key).output().unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
    };

    let (code, lines, _) = run("", &["backup", "extract", file.to_str().unwrap(), "--key", "shop"]);
    assert_eq!((code, lines.lines().count()), (Some(0), 1_501));
    let extracted = home.path().join("shop.jsonl");
    fs::write(&extracted, &lines).unwrap();
    let (code, said, errors) = run(&new, &["import", extracted.to_str().unwrap()]);
    assert_eq!((code, said.as_str()), (Some(0), "1501 keys imported\n"), "{errors}");
    assert_eq!(server.client(&new).get("/vs?key=k0001").json()["data"], "of the shop");
    assert_eq!(server.client(&new).get("/vs/raw?key=bytes").body, b"\xff\x00");
    // An export has the same records, apart from the expiry times.
    let (_, exported, _) = run(&new, &["export"]);
    let without_times = |text: &str| {
        let line = |line: &str| {
            let mut record: Value = serde_json::from_str(line).unwrap();
            let expires = record.as_object_mut().unwrap().remove("expires_at_ms");
            assert_eq!(expires.is_some(), record["key"] == "k0007", "{line}");
            record
        };
        text.lines().map(line).collect::<Vec<Value>>()
    };
    assert_eq!(without_times(&exported), without_times(&lines));

    let (code, _, errors) = run("", &["backup", "extract", file.to_str().unwrap(), "--key", "nobody"]);
    assert!(code == Some(2) && errors.contains("no API key in the backup is called nobody"), "{errors}");
    let mut extract = Command::new(programs().join("insic"));
    extract.args(["backup", "extract", file.to_str().unwrap(), "--key", "shop"]);
    let full = extract.stdout(fs::File::options().write(true).open("/dev/full").unwrap()).output().unwrap();
    let errors = String::from_utf8(full.stderr).unwrap();
    assert!(!full.status.success() && errors.starts_with("error: cannot write to standard output"), "{errors}");
    let (code, _, errors) = run("", &["backup", "--check", home.path().to_str().unwrap()]);
    assert!(code == Some(1) && errors.starts_with("error: cannot read "), "{errors}");
    fs::write(&extracted, "key,value\r\na,1\r\n,2\r\n").unwrap();
    let (code, _, errors) = run(&new, &["import", extracted.to_str().unwrap()]);
    assert!(code != Some(0) && errors.contains("line 3: "), "{errors}");
}

#[test]
fn a_backup_whose_reader_stalls_lets_go_of_the_store() {
    let home = tempdir().unwrap();
    let settings = [("INSIDB_BACKUP_TIME_MAX_MS", "1500"), ("INSIDB_WRITE_TIMEOUT_MS", "3600000")];
    let server = Server::start_with(home.path(), &[], &settings);
    fill(&server, 48);
    let mut stalled = begin(&server).unwrap();
    wait_for("its end", || (metric(server.private, CUT_OFF) == 1.0).then_some(()));
    // The node allows the next backup once the stalled one has released its view.
    wait_for("the next backup's turn", || begin(&server));
    assert!(!stalled.read_to_close().ends_with(b"\r\n0\r\n\r\n"), "the part looks whole");
}

#[test]
fn a_second_backup_is_told_about_the_first() {
    let home = tempdir().unwrap();
    let server = Server::start_with(home.path(), &[], &[("INSIDB_WRITE_TIMEOUT_MS", "3600000")]);
    fill(&server, 48);
    let _stalled = begin(&server).unwrap();
    let second = insic(server.private, &server.root_key, &["--json", "-"]);
    let error = &serde_json::from_slice::<Value>(&second.stderr).unwrap()["error"];
    assert_eq!(error["code"], "overloaded");
    assert!(error["hint"].as_str().unwrap().contains("one backup at a time"), "{error}");
}
