//! Tests watches with real clients: curl through nginx, and `fetch` in Chromium.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    os::unix::{net::UnixStream, process::CommandExt},
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Sender},
    thread,
};

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use tempfile::tempdir;

use crate::harness::{BASE, PATIENCE, cluster::Cluster, skip, wait_for, watcher::Watcher};

const NGINX: &str = "/usr/sbin/nginx";
const CHROMIUM: &str = "/usr/bin/chromium-headless-shell";

/// A program, which is killed with its children when this is dropped.
struct Program(Child);

impl Program {
    fn start(command: &mut Command) -> Self {
        Self(command.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap())
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            drop(Command::new("kill").args(["-KILL", "--", &format!("-{}", self.0.id())]).status());
            drop(self.0.wait());
        }
    }
}

/// Starts nginx with the installed configuration, but with its files in `dir` and `server` as its only site.
fn nginx(dir: &Path, server: &str) -> Program {
    let replaced =
        ["user ", "pid ", "error_log ", "access_log ", "include /etc/nginx/conf.d", "include /etc/nginx/sites"];
    let installed = fs::read_to_string("/etc/nginx/nginx.conf").unwrap();
    let kept: Vec<_> =
        installed.lines().filter(|line| !replaced.iter().any(|it| line.trim().starts_with(it))).collect();
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path {it};")).concat();
    let config = kept.join("\n").replacen("http {", &format!("http {{ access_log off; {paths} {server}"), 1);
    fs::write(dir.join("nginx.conf"), config).unwrap();
    let foreground = "daemon off; master_process off; pid nginx.pid;";
    Program::start(Command::new(NGINX).arg("-p").arg(dir).args(["-c", "nginx.conf", "-e", "stderr", "-g", foreground]))
}

#[test]
fn curl_follows_changes_through_nginx_and_outlasts_the_timeouts() {
    if !Path::new(NGINX).exists() {
        return skip("nginx is not installed");
    }
    let cluster = Cluster::start_with(3, "idle_timeout_ms = 2000\nwrite_timeout_ms = 2000\nrequest_timeout_ms = 5000");
    let (key, _) = cluster.create_key(0, "tenant");
    let dir = tempdir().unwrap();
    let (socket, node) = (dir.path().join("socket"), cluster.nodes[1].public);
    let site = format!("server {{ listen unix:{}; location / {{ proxy_pass http://{node}; }} }}", socket.display());
    let _nginx = nginx(dir.path(), &site);
    wait_for("nginx", || UnixStream::connect(&socket).ok());

    let mut curl = Program::start(
        Command::new("curl")
            .args(["-sSN", "--compressed", "--noproxy", "*", "--max-time", "120", "--unix-socket"])
            .arg(&socket)
            .args(["-H", &format!("Authorization: Bearer {key}")])
            .arg(format!("http://localhost{BASE}/vs/watch?prefix=flags/&snapshot=true")),
    );
    let mut watcher = Watcher::of(curl.0.stdout.take().unwrap());
    assert_eq!(watcher.next().unwrap().name(), "live");
    let set =
        |name: &str| assert_eq!(cluster.client(2, &key).post("/vs", json!({"key": name, "value": "on"})).status, 200);
    set("flags/a");
    assert_eq!(watcher.lines(1), [r#"id: 1 | event: set | data: {"key":"flags/a","value":"on","revision":1}"#]);
    set("other");
    // A quiet prefix still moves on.
    while watcher.next_any().unwrap().text != "id: 2\nevent: alive\ndata: {}" {}
    set("flags/b");
    assert_eq!(watcher.next().unwrap().id(), 3);

    assert_eq!(cluster.admin(0, "POST", "/admin/api/delete", &json!({"key": key}).to_string()).status, 200);
    assert!(watcher.next().is_none());
    assert!(curl.0.wait().unwrap().success());
}

/// Serves the page, or passes on its report.
fn serve_page(mut socket: &TcpStream, reports: &Sender<Value>) {
    let head: Vec<_> =
        BufReader::new(socket).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    if let Some(report) = head.first().and_then(|line| line.split(' ').nth(1)?.strip_prefix("/report?")) {
        reports.send(serde_json::from_str(&percent_decode_str(report).decode_utf8().unwrap()).unwrap()).unwrap();
    }
    let page = include_str!("watch_clients.html");
    drop(write!(socket, "HTTP/1.0 200 OK\r\nContent-Type: text/html\r\nContent-Length: {}\r\n\r\n{page}", page.len()));
}

#[test]
fn a_page_of_another_origin_follows_changes_with_fetch() {
    if !Path::new(CHROMIUM).exists() {
        return skip("chromium-headless-shell is not installed");
    }
    let site = TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = format!("http://{}", site.local_addr().unwrap());
    let (reports, reported) = mpsc::channel();
    thread::spawn(move || {
        for socket in site.incoming() {
            let reports = reports.clone();
            thread::spawn(move || serve_page(&socket.unwrap(), &reports));
        }
    });
    let cluster = Cluster::start_with(3, &format!("cors_origins = [\"{origin}\"]"));
    let (key, _) = cluster.create_key(0, "tenant");
    let nodes = cluster.nodes.iter().map(|node| format!("&node={}", node.public)).collect::<Vec<_>>().concat();
    // The page resumes on this node, which must have the history however late it hears of the page's first watch.
    let _recording = cluster.client(2, &key).watch("/vs/watch");
    let profile = tempdir().unwrap();
    // Chromium's sandbox does not start as root. The browser resolves no name, so it reaches only these servers.
    let _chromium = Program::start(
        Command::new(CHROMIUM)
            .args(["--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-proxy-server"])
            .arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .arg(format!("{origin}/?key={key}&private={}{nodes}", cluster.nodes[0].private)),
    );
    let set = |id, key| format!("id: {id}\nevent: set\ndata: {{\"key\":\"{key}\",\"value\":\"on\",\"revision\":{id}}}");
    assert_eq!(
        reported.recv_timeout(4 * PATIENCE).unwrap(),
        json!({
            "live": "id: 0\nevent: live\ndata: {\"revision\":0}",
            "headers": ["\"1\"", "1"],
            "changed": set(1, "a"),
            "resumed": set(2, "b"),
            "withoutKey": 401,
            "private": "TypeError",
        })
    );
}
