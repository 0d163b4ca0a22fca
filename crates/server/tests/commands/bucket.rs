//! Backups into a bucket: one that works, played by `moto`, and some that fail.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    path::Path,
    process::{Child, Command, Stdio},
    thread,
};

use serde_json::json;
use tempfile::tempdir;

use crate::{
    backup::restore,
    harness::{Server, backups::fill, events, metric, self_signed, wait_for},
    schedule::{FAILURES, LAST_SUCCESS, STORED},
    tour::programs,
};

const SECRET: &str = "the-buckets-secret";

/// Starts a node that makes a backup every second, and logs to `log` in `home`.
fn start(home: &Path, endpoint: &str, more: &[(&str, &str)]) -> Server {
    let credentials = home.join("credentials");
    fs::write(
        &credentials,
        format!("\u{feff}[default]\r\naws_access_key_id = id\r\naws_secret_access_key = {SECRET}\r\n"),
    )
    .unwrap();
    let settings = [
        ("INSIDB_BACKUP_EVERY", "1s"),
        ("INSIDB_BACKUP_BUCKET", "s3://backups/db"),
        ("INSIDB_BACKUP_ENDPOINT", endpoint),
        ("INSIDB_BACKUP_CREDENTIALS_FILE", credentials.to_str().unwrap()),
        ("NO_PROXY", "127.0.0.1,localhost"),
    ];
    Server::start_with_log(&home.join("data"), &home.join("log"), &[&settings, more].concat())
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
        server.signal("TERM");
        assert_eq!(server.wait(), Some(0));
    }
}

/// Killed when dropped.
struct Moto(Child);

impl Drop for Moto {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
#[allow(clippy::print_stderr, reason = "a test that cannot run says so")]
fn backups_go_into_a_bucket_in_parts_and_come_back() {
    let program = programs().join("../moto/bin/moto_server");
    if !program.exists() {
        return eprintln!("SKIPPED: there is no {}", program.display());
    }
    let home = tempdir().unwrap();
    let ([certificate, key], said) = (self_signed(home.path()), home.path().join("moto.log"));
    let mut moto = Command::new(program);
    moto.args(["-H", "127.0.0.1", "-p", "0", "-c"]).arg(&certificate).arg("-k").arg(key);
    let _moto = Moto(moto.stdout(Stdio::null()).stderr(File::create(&said).unwrap()).spawn().unwrap());
    let url = wait_for("moto's port", || {
        let said = fs::read_to_string(&said).unwrap();
        Some(format!("https://localhost:{}", said.split_once("https://127.0.0.1:")?.1.split_once('\n')?.0))
    });
    let curl = |method: &str, path: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "id:secret", "-X", method]);
        let output = curl.arg("--cacert").arg(&certificate).arg(format!("{url}/backups{path}")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    };
    let listed = || String::from_utf8(curl("GET", "?list-type=2")).unwrap();
    curl("PUT", "");
    curl("PUT", "/db/notes.txt");
    fill(&Server::start(&home.path().join("data")), 10);

    let server = start(
        home.path(),
        &url,
        &[("INSIDB_BACKUP_KEEP", "2"), ("INSIDB_BACKUP_CA_FILE", certificate.to_str().unwrap())],
    );
    let stored = || events(&home.path().join("log"), STORED);
    let first = wait_for("three backups", || Some(stored()).filter(|all| all.len() >= 3)).remove(0);
    wait_for("the first one to go", || (!listed().contains(first["name"].as_str().unwrap())).then_some(()));
    let value = server.client(&server.root_key).get("/vs/raw?key=noise9").body;
    assert_eq!(metric(server.private, FAILURES), 0.0);
    server.kill();
    assert!(listed().contains("db/notes.txt"));

    let (file, dir) = (home.path().join("backup"), home.path().join("restored"));
    fs::write(&file, curl("GET", &format!("/db/{}", stored().pop().unwrap()["name"].as_str().unwrap()))).unwrap();
    assert_eq!(restore(&file, &dir).0, Some(0));
    let restored = Server::start(&dir);
    assert!(restored.client(&restored.root_key).get("/vs/raw?key=noise9").body == value && value.len() == 1 << 20);
}
