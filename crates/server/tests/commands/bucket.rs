//! Tests backups to a bucket: working ones, in `moto` and MinIO, and failing ones.

mod reads;

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    path::Path,
    process::Command,
    sync::OnceLock,
    thread,
};

use serde_json::json;
use tempfile::tempdir;

use crate::{
    backup::restore,
    harness::{Server, backups::fill, events, insid, metric, names::Names, self_signed, wait_for},
    minio::{Minio, SECRET, write_credentials},
    mock_bucket::{Fault, MockBucket, Operation},
    moto::Moto,
    schedule::{FAILURES, LAST_FAILURE, LAST_RETENTION_FAILURE, LAST_SUCCESS, RETENTION_FAILED, STORED},
};

const YEARLY: (&str, &str) = ("INSIDB_BACKUP_EVERY", "365d");

/// Starts a node that makes a backup every second, and logs to `log` in `home`.
fn start(home: &Path, endpoint: &str, more: &[(&str, &str)]) -> Server {
    let credentials = write_credentials(home, "");
    let settings = [
        ("INSIDB_BACKUP_EVERY", "1s"),
        ("INSIDB_BACKUP_BUCKET", "s3://backups/db"),
        ("INSIDB_BACKUP_ENDPOINT", endpoint),
        ("INSIDB_BACKUP_CREDENTIALS_FILE", credentials.to_str().unwrap()),
        ("NO_PROXY", "127.0.0.1,localhost"),
    ];
    Server::start_with_log(&home.join("data"), &home.join("log"), &[&settings, more].concat())
}

/// Waits for the first event with this message, and returns one of its fields.
fn first(home: &Path, message: &str, field: &str) -> String {
    wait_for(message, || Some(events(&home.join("log"), message).first()?[field].as_str()?.to_owned()))
}

fn first_failure(home: &Path) -> String {
    first(home, "a scheduled backup has failed", "reason")
}

/// A service that answers every request with this status and a long page, or never. Returns its URL.
fn failing(status: Option<u16>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        let page = format!("<html>{}</html>", "<p>Sorry</p>".repeat(2_000));
        let mut open = Vec::new();
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            if let Some(status) = status {
                let length = page.len();
                drop(write!(
                    stream,
                    "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{page}"
                ));
            }
            open.push(stream);
        }
    });
    url
}

#[test]
fn a_bucket_that_fails_costs_no_write_and_is_counted() {
    for status in [Some(500), Some(403), Some(200), None] {
        let home = tempdir().unwrap();
        let server = start(home.path(), &failing(status), &[("INSIDB_BACKUP_TIME_MAX_MS", "1500")]);
        let mut client = server.client(&server.root_key);
        let failure = wait_for("a failure", || {
            assert_eq!(client.post("/vs", json!({"key": "k", "value": "v"})).status, 200);
            events(&home.path().join("log"), "a scheduled backup has failed").pop()
        });
        let reason = failure["reason"].as_str().unwrap();
        assert!(reason.len() < 1_000 && !reason.contains(SECRET), "{reason}");
        assert!(metric(server.private, FAILURES) > 0.0 && metric(server.private, LAST_SUCCESS) == 0.0, "{status:?}");
        assert!(metric(server.private, LAST_FAILURE) > 0.0);
        server.signal("TERM");
        assert_eq!(server.wait(), Some(0));
    }
}

#[test]
fn the_log_names_the_cause_of_a_failure() {
    let home = tempdir().unwrap();
    let bucket = MockBucket::start(|operation, _, _| (operation == Operation::Part).then_some(Fault::Refuse(403)));
    let _server = start(home.path(), &bucket.url(), &[]);
    let reason = first_failure(home.path());
    assert!(reason.starts_with("cannot upload part 1: ") && reason.contains("<Code>Refused403</Code>"), "{reason}");
    assert!(bucket.contents().count(Operation::Abort) > 0);

    // Another node's HTTPS listener plays a service whose certificate is not trusted.
    let (home, other) = (tempdir().unwrap(), tempdir().unwrap());
    let ([trusted, _], [certificate, key]) = (self_signed(home.path()), self_signed(other.path()));
    let tls = [
        ("INSIDB_PUBLIC_TLS_CERTIFICATE", certificate.to_str().unwrap()),
        ("INSIDB_PUBLIC_TLS_KEY", key.to_str().unwrap()),
    ];
    let service = Server::start_with(&other.path().join("data"), &[], &tls);
    let url = format!("https://{}", service.public);
    let _server = start(home.path(), &url, &[("INSIDB_BACKUP_CA_FILE", trusted.to_str().unwrap())]);
    let reason = first_failure(home.path());
    assert!(reason.contains("invalid peer certificate"), "{reason}");
}

#[test]
fn an_upload_goes_on_after_a_stall_an_outage_and_a_lost_answer() {
    let home = tempdir().unwrap();
    let bucket = MockBucket::start(|operation, _, earlier| match (operation, earlier) {
        (Operation::Part, 1) => Some(Fault::Stall),
        (Operation::Part, 2) => Some(Fault::Refuse(400)),
        (Operation::Part, 3..=5) => Some(Fault::Refuse(503)),
        (Operation::Complete, 0) => Some(Fault::LoseAnswer),
        _ => None,
    });
    fill(&Server::start(&home.path().join("data")), 9);
    // The first timeout of a request is a sixteenth of this time.
    let server = start(home.path(), &bucket.url(), &[YEARLY, ("INSIDB_BACKUP_TIME_MAX_MS", "40000")]);
    let name = first(home.path(), STORED, "name");
    assert_eq!((bucket.contents().count(Operation::Begin), metric(server.private, FAILURES)), (1, 0.0));
    let (_, contents) = ::backup::check(&bucket.contents().objects[&format!("db/{name}")][..]).unwrap();
    assert_eq!(contents.totals.keys, 9);
}

#[test]
fn a_backup_that_counts_as_failed_leaves_no_object() {
    let home = tempdir().unwrap();
    // The first upload is stored short. After that, the credentials may not read.
    let bucket = MockBucket::start(|operation, _, earlier| match (operation, earlier) {
        (Operation::Part, 0) => Some(Fault::Truncate),
        (Operation::Head, 1..) => Some(Fault::Refuse(403)),
        _ => None,
    });
    let server = start(home.path(), &bucket.url(), &[YEARLY]);
    assert!(first_failure(home.path()).starts_with("the bucket has stored "));
    let name = first(home.path(), STORED, "name");
    assert_eq!(bucket.contents().objects.keys().collect::<Vec<_>>(), [&format!("db/{name}")]);
    assert_eq!(metric(server.private, FAILURES), 1.0);
}

#[test]
fn retention_goes_past_objects_that_cannot_be_deleted_or_listed() {
    let home = tempdir().unwrap();
    let locked = OnceLock::new();
    let bucket = MockBucket::start(move |operation, key, _| {
        (operation == Operation::Delete && locked.get_or_init(|| key.to_owned()) == key).then_some(Fault::Refuse(403))
    });
    // The S3 client cannot parse this key.
    bucket.contents().objects.insert("db//notes".to_owned(), Vec::new());
    let server = start(home.path(), &bucket.url(), &[("INSIDB_BACKUP_KEEP", "1")]);
    let (oldest, reason) = (first(home.path(), STORED, "name"), first(home.path(), RETENTION_FAILED, "reason"));
    assert!(reason.contains(&format!("cannot delete {oldest}")), "{reason}");
    let is_stored = |name: &str| bucket.contents().objects.contains_key(&format!("db/{name}"));
    wait_for("the second backup to be deleted", || {
        let stored = events(&home.path().join("log"), STORED);
        (!is_stored(stored[1]["name"].as_str().unwrap())).then_some(())
    });
    assert!(is_stored(&oldest) && is_stored("/notes"));
    assert!(metric(server.private, LAST_RETENTION_FAILURE) > 0.0 && metric(server.private, FAILURES) == 0.0);
}

#[test]
fn a_virtual_host_address_names_the_bucket_in_the_host() {
    let home = tempdir().unwrap();
    let (bucket, names) = (MockBucket::start(|_, _, _| None), Names::new(home.path(), 0));
    names.resolve_only("backups.s3.localhost");
    let settings = [[YEARLY, ("INSIDB_BACKUP_ADDRESSING", "virtual-host")], names.variables()].concat();
    let _server = start(home.path(), &format!("http://s3.localhost:{}/", bucket.port), &settings);
    let name = first(home.path(), STORED, "name");
    let contents = bucket.contents();
    assert!(contents.urls.contains(&format!("backups.s3.localhost:{}/db/{name}", bucket.port)), "{:?}", contents.urls);
}

#[test]
fn backups_go_into_a_bucket_in_parts_and_come_back() {
    let home = tempdir().unwrap();
    let Some(moto) = Moto::start(home.path()) else { return };
    let listed = || moto.listing();
    moto.curl("PUT", "/db/notes.txt");
    fill(&Server::start(&home.path().join("data")), 10);

    let server = start(
        home.path(),
        &moto.url,
        &[("INSIDB_BACKUP_KEEP", "2"), ("INSIDB_BACKUP_CA_FILE", moto.certificate.to_str().unwrap())],
    );
    let stored = || events(&home.path().join("log"), STORED);
    let oldest = wait_for("three backups", || Some(stored()).filter(|all| all.len() >= 3)).remove(0);
    wait_for("the first one to go", || (!listed().contains(oldest["name"].as_str().unwrap())).then_some(()));
    let value = server.client(&server.root_key).get("/vs/raw?key=noise9").body;
    assert_eq!(metric(server.private, FAILURES), 0.0);
    server.kill();
    assert!(listed().contains("db/notes.txt"));

    let (file, dir) = (home.path().join("backup"), home.path().join("restored"));
    fs::write(&file, moto.curl("GET", &format!("/db/{}", stored().pop().unwrap()["name"].as_str().unwrap()))).unwrap();
    assert_eq!(restore(&file, &dir).0, Some(0));
    let restored = Server::start(&dir);
    assert!(restored.client(&restored.root_key).get("/vs/raw?key=noise9").body == value && value.len() == 1 << 20);
}

#[test]
fn an_upload_goes_on_with_a_renewed_token() {
    for status in [400, 403] {
        let home = tempdir().unwrap();
        let dir = home.path().to_owned();
        let bucket = MockBucket::start(move |operation, _, earlier| match (operation, earlier) {
            (Operation::Part, 0) => {
                fs::write(dir.join("credentials"), "aws_access_key_id = half written").unwrap();
                Some(Fault::Refuse(status))
            }
            _ => None,
        });
        let _server = start(home.path(), &bucket.url(), &[YEARLY]);
        let log = || fs::read_to_string(home.path().join("log")).unwrap();
        wait_for("a retry", || log().contains("cannot upload part 1: `backup_credentials_file`").then_some(()));
        write_credentials(home.path(), "renewed");
        first(home.path(), STORED, "name");
        let contents = bucket.contents();
        assert_eq!((contents.count(Operation::Begin), contents.token.as_deref()), (1, Some("renewed")));
    }
}

#[test]
fn a_site_is_rebuilt_from_a_bucket_with_object_lock() {
    let home = tempdir().unwrap();
    let Some(minio) = Minio::start(home.path()) else { return };
    minio.create_locked("backups");
    fill(&Server::start(&home.path().join("data")), 9);
    let server = start(home.path(), &minio.url, &[YEARLY, ("INSIDB_BACKUP_HISTORY", "1d")]);
    first(home.path(), STORED, "name");
    let key = server.create_key("later");
    assert_eq!(server.client(&key).post("/vs", json!({"key": "k", "value": "in a piece"})).status, 200);
    // A dry run waits for the archive, and reads it.
    let dry_run = json!({"key_uuid": "later", "at": "now", "dry_run": true}).to_string();
    wait_for("the history", || (server.admin("POST", "/admin/history/restore", &dry_run).status == 200).then_some(()));
    let stage = || server.admin("GET", "/admin/history/restores", "").json()["restores"][0]["stage"].clone();
    wait_for("the dry run", || (stage() == "done").then_some(()));
    wait_for("a scrub", || (server.admin("POST", "/admin/cluster/scrub", "").status == 200).then_some(()));
    let scrub = || server.admin("GET", "/admin/cluster/scrub", "");
    wait_for("its warning", || scrub().text().contains("the bucket's noncurrent versions").then_some(()));
    let value = server.client(&server.root_key).get("/vs/raw?key=noise8").body;
    server.kill();

    let (dir, mut rebuild) = (home.path().join("rebuilt"), Command::new(insid()));
    rebuild.args(["restore", "s3://backups/db", "--data-dir"]).arg(&dir).env("NO_PROXY", "127.0.0.1");
    let (config, url) = (home.path().join("lost.toml"), &minio.url);
    let table =
        format!("every = '1d'\nbucket = 's3://backups/db'\nendpoint = '{url}'\ncredentials_file = 'credentials'");
    fs::write(&config, format!("data_dir = 'data'\ninstance_secret_file = 'data/instance_secret'\n[backup]\n{table}"))
        .unwrap();
    let output = rebuild.arg("--config").arg(config).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let rebuilt = Server::start(&dir);
    assert_eq!(rebuilt.client(&key).get("/vs?key=k").json()["data"], "in a piece");
    assert!(rebuilt.client(&rebuilt.root_key).get("/vs/raw?key=noise8").body == value && value.len() == 1 << 20);
}
