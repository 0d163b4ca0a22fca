//! What the integration tests share.
//!
//! - [`Server`] runs one real `insid` as a child process, and [`cluster::Cluster`] runs several.
//! - [`Client`] and [`redis::Redis`] speak HTTP/1.1 and the Redis protocol on a blocking socket.
//! - [`network::Network`] gives each node a network namespace, and cuts links.
//! - [`pauses::undisturbed`] repeats a failed round of a test only if the machine has paused.
//! - [`history::Traffic`] puts a cluster under load and checks the answers for linearizability.
//! - [`scripted::Server`] stands in for a node in the tests of the SDK and of `insic`.
//! - [`skip()`] reports a test that cannot run on this machine.
//!
//! Functions panic on any failure, unless they return it as a `Result` or an `Option`.

#![allow(clippy::unwrap_used)]
#![allow(missing_docs, reason = "only tests use it, and most names say enough")]
#![allow(clippy::disallowed_methods, reason = "tests have real threads")]

pub mod archive;
pub mod backups;
pub mod books;
pub mod cluster;
pub mod history;
mod http;
pub mod names;
pub mod network;
pub mod pauses;
pub mod preload;
pub mod redis;
pub mod scripted;
pub mod scripted_tls;
mod skip;
pub mod watcher;

use std::{
    io::{BufRead, BufReader, Read},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

pub use insidb_testkit::{http::Answer, time_bounds};

pub use self::{
    http::{Client, Late, encode, https},
    skip::skip,
};

/// How long anything may take before the test fails.
pub const PATIENCE: Duration = Duration::from_secs(30);
pub const BASE: &str = "/db/api/v1";

/// Reads a number from the environment, such as a count of rounds or a seed.
pub fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// Waits until `condition` yields a value; panics with `what` when it never does.
pub fn wait_for<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        // The pause only paces the polling.
        std::thread::yield_now();
        std::thread::park_timeout(Duration::from_millis(2));
    }
}

/// The message that a leader logs when the sorted sets of feature level 6 in one store have their trees of ranks.
pub const RANKS_INDEXED: &str = "indexed the ranks of sorted sets";

/// Writes a certificate for `localhost` and its key into a folder.
pub fn self_signed(dir: &Path) -> [PathBuf; 2] {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let files = [("tls.crt", made.cert.pem()), ("tls.key", made.signing_key.serialize_pem())];
    files.map(|(name, text)| {
        std::fs::write(dir.join(name), text).unwrap();
        dir.join(name)
    })
}

/// A metric of the node with this private listener, by its name and labels.
pub fn metric(private: SocketAddr, name: &str) -> f64 {
    let page = Client::connect(private).get("/metrics");
    let value = page.text().lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("no {name} in {}", page.text())).parse().unwrap()
}

/// The events of a log in JSON that have this message.
pub fn events(log: &Path, message: &str) -> Vec<serde_json::Value> {
    let text = std::fs::read_to_string(log).unwrap();
    let events = text.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    events.filter(|event| event["message"] == message).collect()
}

/// `insid dev` as a child process on free ports. Killed when dropped.
pub struct Server {
    child: Child,
    pub public: SocketAddr,
    pub private: SocketAddr,
    /// The address of the Redis listener.
    pub resp: Option<SocketAddr>,
    pub root_key: String,
    pub dir: PathBuf,
}

impl Server {
    /// Starts a server on `dir`, and returns when it says that it is ready.
    pub fn start(dir: &Path) -> Self {
        Self::start_with(dir, &[], &[])
    }

    pub fn start_with(dir: &Path, args: &[&str], env: &[(&str, &str)]) -> Self {
        Self::start_by(Command::new(insid()), dir, args, env)
    }

    /// Starts a server at these addresses, public, private and for Redis clients; returns when it says that it is ready.
    pub fn start_at(dir: &Path, [public, private, resp]: [SocketAddr; 3]) -> Self {
        let addresses = [public, private, resp].map(|address| address.to_string());
        let mut program = Command::new(insid());
        program.arg("dev").arg("--data-dir").arg(dir).args(["--public", &addresses[0], "--private", &addresses[1]]);
        program.args(["--resp", &addresses[2]]).envs([CACHE_AT_1]);
        let mut child = piped(program);
        let mut said = BufReader::new(child.stdout.take().unwrap()).lines();
        let is_ready = said.any(|line| line.unwrap().contains("InsiDB is ready"));
        if !is_ready {
            let mut why = String::new();
            child.stderr.take().unwrap().read_to_string(&mut why).unwrap();
            panic!("insid ended at its start: {why}");
        }
        std::thread::spawn(move || drop(said.last()));
        drain(&mut child);
        let root_key = std::fs::read_to_string(dir.join("root.key")).unwrap().trim().to_owned();
        Self { child, public, private, resp: Some(resp), root_key, dir: dir.to_owned() }
    }

    /// Starts a server with this limit on open files.
    pub fn start_with_files(dir: &Path, files: u32, env: &[(&str, &str)]) -> Self {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("ulimit -n {files} && exec \"$0\" \"$@\"")]).arg(insid());
        Self::start_by(shell, dir, &[], env)
    }

    /// Starts a server that writes its log to a file.
    pub fn start_with_log(dir: &Path, log: &Path, env: &[(&str, &str)]) -> Self {
        let mut shell = Command::new("sh");
        shell.args(["-c", "exec \"$0\" \"$@\" 2>\"$INSID_LOG\""]).arg(insid()).env("INSID_LOG", log);
        Self::start_by(shell, dir, &[], env)
    }

    fn start_by(program: Command, dir: &Path, args: &[&str], env: &[(&str, &str)]) -> Self {
        let addresses = dir.join("addresses.json");
        // The file of a killed process would name ports that nobody listens on.
        drop(std::fs::remove_file(&addresses));
        let mut child = spawn_by(program, dir, args, env);
        let found = wait_for("addresses.json", || {
            if let Some(status) = child.try_wait().unwrap() {
                let mut said = String::new();
                child.stderr.take().unwrap().read_to_string(&mut said).unwrap();
                panic!("insid ended at its start with {status}: {said}");
            }
            let json = std::fs::read(&addresses).ok()?;
            serde_json::from_slice::<serde_json::Value>(&json).ok()
        });
        let address = |name: &str| found[name].as_str().unwrap().parse().unwrap();
        drain(&mut child);
        Self {
            public: address("public"),
            private: address("private"),
            resp: found["resp"].as_str().map(|address| address.parse().unwrap()),
            root_key: std::fs::read_to_string(dir.join("root.key")).unwrap().trim().to_owned(),
            dir: dir.to_owned(),
            child,
        }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Kills the process with SIGKILL.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends a signal by its name: `TERM`, `INT`, `STOP`, `CONT`.
    pub fn signal(&self, name: &str) {
        let status = Command::new("kill").args([&format!("-{name}"), &self.pid().to_string()]).status().unwrap();
        assert!(status.success());
    }

    /// Waits until the process exits by itself, and returns its exit code.
    pub fn wait(mut self) -> Option<i32> {
        wait_for("the server to end", || self.child.try_wait().unwrap()).code()
    }

    /// Creates a tenant with the default quotas and a rate limit that tests never reach. Returns its API key.
    pub fn create_key(&self, name: &str) -> String {
        let (key, uuid) = self.create_key_with_id(name);
        let limits = serde_json::json!({"key_uuid": uuid, "limits": {"rate_per_second_data_limit": 10_000_000}});
        let answer = self.admin("POST", "/admin/limits/set", &limits.to_string());
        assert_eq!(answer.status, 200, "{}", answer.text());
        key
    }

    /// A tenant's key with the default limits, and its public id.
    pub fn create_key_with_id(&self, name: &str) -> (String, String) {
        let body = serde_json::json!({ "key_name": name }).to_string();
        let answer = self.admin("POST", "/admin/api/create", &body);
        assert_eq!(answer.status, 200, "{}", answer.text());
        let json = answer.json();
        (json["key"].as_str().unwrap().to_owned(), json["key_uuid"].as_str().unwrap().to_owned())
    }

    /// A request to the private listener with the root key.
    pub fn admin(&self, method: &str, path: &str, body: &str) -> Answer {
        Client::connect(self.private).key(&self.root_key).request(method, path, body)
    }

    /// A client of the public listener with this key.
    pub fn client(&self, key: &str) -> Client {
        Client::connect(self.public).key(key)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Starts `insid dev` without waiting for it.
pub fn spawn(dir: &Path, args: &[&str], env: &[(&str, &str)]) -> Child {
    spawn_by(Command::new(insid()), dir, args, env)
}

/// The `insid` that was built with the running test, which is `PROFILE/deps/NAME` in Cargo's target directory.
pub fn insid() -> PathBuf {
    let program = std::env::current_exe().unwrap().ancestors().nth(2).unwrap().join("insid");
    assert!(program.exists(), "{} does not exist: run `cargo build --bin insid`", program.display());
    program
}

/// The budget of a node whose test sets none, which an empty `memory` turns off. New tenants keep the quota that they have without it.
const BUDGET: [(&str, &str); 2] = [("INSIDB_MEMORY", "512MiB"), ("INSIDB_NEW_KEY_BYTES_IN_MEMORY", "250MiB")];

/// Most tests reach the Cache by `SELECT 1`, so their nodes have this variable unless they are given [`DURABLE`].
pub const CACHE_AT_1: (&str, &str) = ("INSIDB_NEW_KEY_CACHE_DATABASES", "1");
/// The default of that setting.
pub const DURABLE: (&str, &str) = (CACHE_AT_1.0, "");

fn spawn_by(mut program: Command, dir: &Path, args: &[&str], env: &[(&str, &str)]) -> Child {
    program
        .arg("dev")
        .arg("--data-dir")
        .arg(dir)
        .args(["--public", "127.0.0.1:0", "--private", "127.0.0.1:0", "--resp", "127.0.0.1:0"])
        .args(args)
        .envs(BUDGET)
        .envs([CACHE_AT_1])
        .envs(env.iter().copied());
    piped(program)
}

fn piped(mut program: Command) -> Child {
    program.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Discards the child's output, so that a full pipe never blocks it.
fn drain(child: &mut Child) {
    fn pump(stream: Option<impl Read + Send + 'static>) {
        let Some(mut stream) = stream else { return };
        std::thread::spawn(move || drop(std::io::copy(&mut stream, &mut std::io::sink())));
    }
    pump(child.stdout.take());
    pump(child.stderr.take());
}
