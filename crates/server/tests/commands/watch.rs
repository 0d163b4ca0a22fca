//! The SDK's watch and mirror, `insic watch` and waiting locks, against real nodes.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Read},
    os::unix::process::{CommandExt, ExitStatusExt},
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, channel},
    time::Duration,
};

use insidb_client::{Batch, Client, Keyspace, Mirror, Store, WatchEvent, WatchOptions, WriteOptions, many::Iterate};
use serde_json::json;
use tokio::time::timeout;

use crate::harness::{self, PATIENCE, Server, cluster::Cluster, wait_for};

/// A child process whose output is read line by line. It is killed when dropped.
pub(crate) struct Running {
    child: Child,
    lines: Receiver<String>,
}

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (sender, lines) = channel();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        std::thread::spawn(move || stdout.lines().try_for_each(|line| sender.send(line.unwrap())));
        Self { child, lines }
    }

    #[track_caller]
    pub(crate) fn line(&self) -> String {
        self.lines.recv_timeout(PATIENCE).unwrap()
    }

    #[track_caller]
    fn prints(&self, lines: &[&str]) {
        assert_eq!(lines.iter().map(|_| self.line()).collect::<Vec<_>>(), lines);
    }

    fn signal(&self, name: &str) {
        kill(name, &self.child.id().to_string());
    }

    /// Waits for the exit, and checks its code as a shell reports it and a part of standard error.
    #[track_caller]
    pub(crate) fn ends(mut self, code: i32, says: &str) {
        let status = wait_for("the exit", || self.child.try_wait().unwrap());
        let mut said = String::new();
        self.child.stderr.take().unwrap().read_to_string(&mut said).unwrap();
        assert_eq!(status.code().or(status.signal().map(|signal| 128 + signal)), Some(code), "{said}");
        assert!(said.contains(says), "{said}");
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

fn insic(urls: &str, key: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(crate::tour::programs().join("insic"));
    command.env_clear().env("PATH", std::env::var("PATH").unwrap()).env("XDG_CONFIG_HOME", "/nonexistent");
    command.env("INSIDB_URL", urls).env("INSIDB_API_KEY", key).args(arguments);
    command
}

/// One node with one tenant.
struct Tenant {
    server: Server,
    key: String,
    _dir: tempfile::TempDir,
}

impl Tenant {
    fn start(environment: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start_with(dir.path(), &[], environment);
        Self { key: server.create_key("app"), server, _dir: dir }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        insic(&format!("http://{}", self.server.public), &self.key, arguments)
    }

    fn insic(&self, arguments: &[&str]) -> Running {
        Running::start(&mut self.command(arguments))
    }

    /// Starts a command, and waits until its watch is open.
    fn watching(&self, arguments: &[&str]) -> Running {
        self.await_watches(0.0);
        let opened = self.requests(200);
        let running = self.insic(arguments);
        wait_for("the watch", || (self.requests(200) > opened).then_some(()));
        running
    }

    fn await_watches(&self, count: f64) {
        wait_for("the watches", || (harness::metric(self.server.private, "insidb_watches") == count).then_some(()));
    }

    /// The number of answers with this status to requests for either store.
    fn requests(&self, status: u16) -> u64 {
        let page = harness::Client::connect(self.server.private).get("/metrics");
        let counts = page.text().lines().filter(|line| line.starts_with("insidb_http_requests_total"));
        let counts = counts.filter(|line| line.contains(&format!("\"{status}\"")) && !line.contains("system"));
        counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    #[track_caller]
    fn post(&self, path: &str, body: serde_json::Value) {
        let answer = self.server.client(&self.key).post(path, body);
        assert!(answer.status < 300, "{}", answer.text());
    }
}

#[test]
fn insic_prints_each_event_as_text_or_json() {
    let tenant = Tenant::start(&[]);
    tenant.post("/vs", json!({"key": "f/a", "value": "1"}));
    let text = tenant.insic(&["watch", "f/", "--snapshot"]);
    let json = tenant.insic(&["--json", "watch", "f/", "--snapshot"]);
    let exact = tenant.insic(&["watch", "f/b", "--snapshot", "--exact", "--no-values"]);
    text.prints(&["1\tentry\tf/a\t1", "1\tlive"]);
    json.prints(&[r#"{"event":"entry","key":"f/a","value":"1","revision":1}"#, r#"{"event":"live","revision":1}"#]);
    exact.prints(&["1\tlive"]);
    let writes = json!([
        {"op": "set", "key": "f/b\n", "value": "\u{1b}[2J\t"},
        {"op": "set", "key": "f/b", "value_base64": "/wA="},
        {"op": "delete", "key": "f/a"},
    ]);
    tenant.post("/vs/batch", json!({ "writes": writes }));
    tenant.post("/vs/touch", json!({"key": "f/b", "ttl_ms": 1}));
    text.prints(&["2\tset\tf/b\\n\t\\u{1b}[2J\\t", "3\tset\tf/b\t(2 bytes of binary data)", "4\tdelete\tf/a"]);
    text.prints(&["5\ttouch\tf/b\t1ms", "6\tdelete\tf/b\texpired"]);
    json.prints(&[
        r#"{"event":"set","key":"f/b\n","value":"\u001b[2J\t","revision":2,"more":true}"#,
        r#"{"event":"set","key":"f/b","value_base64":"/wA=","revision":3,"more":true}"#,
        r#"{"event":"delete","key":"f/a","revision":4}"#,
        r#"{"event":"touch","key":"f/b","revision":5,"ttl_ms":1}"#,
        r#"{"event":"delete","key":"f/b","revision":6,"reason":"expired"}"#,
    ]);
    exact.prints(&["3\tset\tf/b"]);
    tenant.insic(&["watch", "", "--after", "5"]).prints(&["6\tdelete\tf/b\texpired"]);
    text.signal("-TERM");
    text.ends(143, "");
}

#[test]
fn insic_ends_at_a_reset_a_closed_pipe_and_a_refusal() {
    let tenant = Tenant::start(&[]);
    let reset = tenant.insic(&["watch", "f/", "--after", "99"]);
    reset.prints(&["-\treset"]);
    reset.ends(4, "start again with --snapshot");
    tenant.insic(&["watch", "f/", "--after", "99", "--", "true"]).ends(4, "changes may have been missed");
    tenant.insic(&["watch", "f/", "--", "no-such-program"]).ends(2, "cannot run no-such-program");
    tenant.insic(&["watch", "f/", "echo"]).ends(2, "put `--` before the command");
    tenant.insic(&["watch", "f/", "--key", "insi_wrong"]).ends(3, "check --key");

    let mut quiet = tenant.command(&["watch", "f/", "--snapshot"]).stdout(Stdio::piped()).spawn().unwrap();
    BufReader::new(quiet.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    assert!(wait_for("the exit without a further change", || quiet.try_wait().unwrap()).success());
}

#[test]
fn insic_runs_a_command_for_each_change_in_order() {
    let tenant = Tenant::start(&[]);
    let set = |key: &str, value: &str| tenant.post("/vs", json!({"key": key, "value": value}));
    let script = r#"echo "$INSIDB_WATCH_REVISION $INSIDB_WATCH_EVENT $INSIDB_WATCH_KEY [$INSIDB_WATCH_REASON]"
        case $INSIDB_WATCH_KEY in unread) ;; fails) exit 7 ;; waits) sh -c 'echo child; exec sleep 600'; : ;; *) cat; echo ;; esac"#;
    set("$(echo x); y", "first");
    let running = tenant.insic(&["watch", "", "--snapshot", "--", "sh", "-c", script]);
    running.prints(&["1 entry $(echo x); y []", "first"]);
    set("unread", &"x".repeat(1_000_000));
    set("nul\0", "skipped");
    tenant.post("/vs", json!({"key": "brief", "value": "$HOME", "ttl_ms": 1}));
    running.prints(&["2 set unread []", "4 set brief []", "$HOME", "5 delete brief [expired]", ""]);
    set("fails", "");
    set("waits", "");
    running.prints(&["6 set fails []"]);
    running
        .ends(1, "for revision 3: its key has a NUL byte or more than 100000 bytes\nerror: sh failed with exit code 7");

    let again = tenant.insic(&["watch", "", "--after", "5", "--", "sh", "-c", script]);
    again.ends(1, "go on with --after 5");
    let running = tenant.insic(&["watch", "", "--after", "6", "--", "sh", "-c", script]);
    running.prints(&["7 set waits []", "child"]);
    running.signal("-TERM");
    // Standard error ends only when the command has ended too.
    running.ends(143, "");
}

#[test]
fn a_waiting_lock_sends_no_request_until_the_release_or_the_expiry() {
    let tenant = Tenant::start(&[]);
    let release = json!({"writes": [{"op": "delete", "key": "l"}]});
    // Polling would send five requests or more in the last second of the lock.
    for (path, end) in [("/vs/batch", release), ("/vs/touch", json!({"key": "l", "ttl_ms": 1_000}))] {
        tenant.post("/vs", json!({"key": "l", "value": "another"}));
        let waiter = tenant.watching(&["lock", "l", "--", "echo", "mine"]);
        let before = [200, 409].map(|status| tenant.requests(status));
        tenant.post(path, end);
        waiter.prints(&["mine"]);
        waiter.ends(0, "");
        // The test's own request, one to take the lock, and one to release it.
        assert_eq!([200, 409].map(|status| tenant.requests(status)), [before[0] + 3, before[1]], "{path}");
    }
}

#[test]
fn a_waiting_lock_polls_beyond_watches_max() {
    let tenant = Tenant::start(&[("INSIDB_WATCHES_MAX", "1")]);
    tenant.post("/vs", json!({"key": "l", "value": "another"}));
    let _only = tenant.watching(&["watch", "other"]);
    let waiter = tenant.insic(&["lock", "l", "--", "echo", "mine"]);
    wait_for("polling", || (tenant.requests(409) > 3).then_some(()));
    tenant.post("/vs/batch", json!({"writes": [{"op": "delete", "key": "l"}]}));
    waiter.prints(&["mine"]);
    waiter.ends(0, "");
    assert_eq!(tenant.requests(429), 1);
    tenant.insic(&["watch", "l"]).ends(3, "watches_max");
}

/// Takes the lock `l` for a script whose child has a process group of its own, and handles SIGTERM by `trap`. Returns the ids
/// of the process that holds the lock, of that child, and of the script.
fn locked(tenant: &Tenant, options: &[&str], trap: &str, rest: &str) -> (Running, [String; 3]) {
    let script = format!(r#"set -m; sh -c "trap '{trap}' TERM; echo $PPID \$\$ $$; exec sleep 600" & set +m; {rest}"#);
    let running = tenant.insic(&[&["lock", "l"], options, &["--", "bash", "-c", &script]].concat());
    let ids = Vec::from_iter(running.line().split(' ').map(str::to_owned)).try_into().unwrap();
    (running, ids)
}

fn kill(signal: &str, id: &str) {
    assert!(Command::new("kill").args([signal, id]).status().unwrap().success());
}

fn is_running(id: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn a_lock_is_not_free_before_all_processes_of_its_command_have_ended() {
    let tenant = Tenant::start(&[]);
    for (victim, signal, trap, code) in [
        ("insic", "-TERM", "-", 143),
        ("insic", "-HUP", "", 129),
        ("insic", "-KILL", "", 137),
        ("holder", "-KILL", "", 137),
    ] {
        let (running, [holder, work, _]) = locked(&tenant, &["--ttl", "3s"], trap, "wait");
        let next = tenant.insic(&["lock", "l", "--", "sh", "-c", "! grep -s ') [^Z] ' /proc/$0/stat", &work]);
        if victim == "holder" {
            kill(signal, &holder)
        } else {
            running.signal(signal)
        }
        next.ends(0, "");
        running.ends(code, "");
    }
    // The script kills the process group of `insic`.
    let script = "set -m; sleep 600 & set +m; echo $!; sleep 1; kill -KILL 0";
    let mut job = tenant.command(&["lock", "l", "--ttl", "1s", "--", "bash", "-c", script]);
    let running = Running::start(job.process_group(0));
    tenant.insic(&["lock", "l", "--", "sh", "-c", "! grep -s ') [^Z] ' /proc/$0/stat", &running.line()]).ends(0, "");

    let (running, [_, work, _]) = locked(&tenant, &["--ttl", "3s"], "", "wait");
    tenant.post("/vs", json!({"key": "l", "value": "another"}));
    running.ends(4, "the lock was lost, and the command was ended");
    assert!(!is_running(&work));
}

#[test]
fn a_lock_waits_for_background_processes_but_not_for_daemons() {
    let tenant = Tenant::start(&[]);
    let (running, [holder, work, shell]) = locked(&tenant, &[], "-", "exit 7");
    wait_for("the command's exit", || (!std::path::Path::new("/proc").join(&shell).exists()).then_some(()));
    kill("-TSTP", &holder);
    tenant.insic(&["lock", "l", "--wait", "0s", "--", "true"]).ends(1, "somebody else");
    kill("-TERM", &work);
    running.ends(7, "");

    let running = tenant.insic(&["lock", "l", "--", "sh", "-c", "setsid sleep 600 >/dev/null 2>&1 & echo $!"]);
    let daemon = running.line();
    running.ends(0, "");
    kill("-TERM", &daemon);

    let insic = crate::tour::programs().join("insic");
    tenant
        .insic(&["lock", "l", "--", insic.to_str().unwrap(), "delete", "l"])
        .ends(4, "lost before the command exited");
}

#[test]
fn a_waiting_lock_that_is_killed_leaves_no_process() {
    let tenant = Tenant::start(&[]);
    tenant.post("/vs", json!({"key": "l", "value": "another"}));
    for (signal, code) in [("-KILL", 137), ("-TERM", 143)] {
        let waiter = tenant.watching(&["lock", "l", "--", "true"]);
        waiter.signal(signal);
        // Standard error ends only when the holder has ended too.
        waiter.ends(code, "");
    }
}

/// Writes batch number `round`: it gives two keys the same value, creates one and deletes another.
async fn write<S: Keyspace>(store: &Store<S>, round: u64) -> u64 {
    let (value, plain) = (round.to_string(), WriteOptions::new);
    let batch = Batch::new()
        .set("w/left", value.as_str(), plain())
        .set("elsewhere", "", plain())
        .set(&format!("w/{round}"), "", plain())
        .delete(&format!("w/{}", round / 2), plain())
        .set("w/right", value.as_str(), plain());
    store.batch(&batch).await.unwrap().revision.unwrap()
}

/// Waits until the mirror has reached `revision`, and compares it with the store.
async fn compare<S: Keyspace>(mirror: &mut Mirror, store: &Store<S>, revision: u64) {
    let mut view = mirror.view();
    while view.revision() < revision {
        view = timeout(PATIENCE, mirror.changed()).await.unwrap().unwrap();
    }
    let mut page = Iterate::default();
    (page.prefix, page.limit) = (Some("w/".to_owned()), Some(1_000));
    let (stored, _) = store.entries(page).await.unwrap().value;
    let stored: BTreeMap<_, _> = stored.iter().map(|it| (it.key.as_bytes(), (&*it.value, it.revision))).collect();
    assert_eq!(view.iter().map(|(key, it)| (key, (&*it.value, it.revision))).collect::<BTreeMap<_, _>>(), stored);
}

#[test]
fn watchers_resume_on_another_node_when_theirs_is_killed_under_writes() {
    const ROUNDS: u64 = 60;
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "app");
    let victim = cluster.leader();
    let url = |node: usize| format!("http://{}", cluster.nodes[node].public);
    let urls: Vec<_> = [victim].into_iter().chain(cluster.others(victim)).map(url).collect();
    let printing = Running::start(&mut insic(&urls.join(","), &key, &["watch", "w/right", "--snapshot"]));
    printing.prints(&["0\tlive"]);
    let connect = |urls: &[String]| Client::builder().urls(urls).key(&key).tries_max(30).build().unwrap().values();
    let (reader, writer) = (connect(&urls), connect(&urls[1..]));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut watch = reader.watch("w/", WatchOptions::new()).await.unwrap();
        let mut mirror = reader.mirror("w/").await.unwrap();
        let (killed, mut is_killed) = tokio::sync::watch::channel(false);
        let writing = tokio::spawn({
            let writer = writer.clone();
            async move {
                let mut revision = 0;
                for round in 1..=ROUNDS {
                    // The kill comes amid the writes, however slow the watcher is.
                    is_killed.wait_for(|is_killed| *is_killed || round < ROUNDS - 10).await.unwrap();
                    revision = write(&writer, round).await;
                }
                revision
            }
        });
        let (mut round, mut outages) = (0, 0);
        while round < ROUNDS {
            match timeout(PATIENCE, watch.next()).await.unwrap().unwrap() {
                WatchEvent::Changes { changes, .. } => {
                    round += 1;
                    let ends = [changes.first().unwrap(), changes.last().unwrap()];
                    let value = round.to_string();
                    let expected = ["w/left", "w/right"].map(|key| (Some(key), Some(value.as_str())));
                    assert_eq!(ends.map(|change| (change.key_text(), change.text())), expected);
                    assert_eq!(changes.len(), 3 + usize::from(round % 2 == 0), "{changes:?}");
                }
                WatchEvent::Disconnected(_) => outages += 1,
                event => assert!(matches!(event, WatchEvent::Alive { .. }), "{event:?}"),
            }
            let view = mirror.view();
            assert_eq!(view.get("w/left").map(|it| &it.value), view.get("w/right").map(|it| &it.value));
            if round == 10 && !killed.send_replace(true) {
                cluster.kill(victim);
            }
        }
        assert!(outages > 0);
        let revision = writing.await.unwrap();
        writer.touch("w/left", Some(Duration::from_secs(3_600)), WriteOptions::new()).await.unwrap();
        compare(&mut mirror, &writer, revision + 1).await;
    });
    for round in 1..=ROUNDS {
        let line = printing.line();
        assert!(line.ends_with(&format!("\tset\tw/right\t{round}")), "{line}");
    }
    printing.signal("-TERM");
    printing.ends(143, "reconnected");
}

#[test]
fn a_mirror_of_the_cache_begins_anew_with_the_next_generation() {
    let Tenant { server, key, _dir: dir } = Tenant::start(&[]);
    let addresses = [server.public, server.private, server.resp.unwrap()];
    let cache =
        Client::builder().url(format!("http://{}", server.public)).key(key).tries_max(30).build().unwrap().cache();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut mirror = cache.mirror("w/").await.unwrap();
        compare(&mut mirror, &cache, write(&cache, 1).await).await;
        server.kill();
        let _server = Server::start_at(dir.path(), addresses);
        compare(&mut mirror, &cache, write(&cache, 7).await).await;
        assert!(mirror.get("w/1").is_none() && mirror.get("w/7").is_some());
    });
}
