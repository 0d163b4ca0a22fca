//! A cluster of real processes. Every suite starts its clusters here, from a [`Plan`].

mod plan;

use std::{
    collections::BTreeMap,
    fs::File,
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

use serde_json::{Value, json};

pub use self::plan::Plan;
use crate::{
    Answer, Client, PATIENCE,
    names::{Names, name_of},
    network::Network,
    redis::Redis,
    wait_for,
};

pub const SECRET: &str = "the-tests-own-secret";

pub fn root_key(program: &Path, config: &Path, secret: &str) -> String {
    let mut command = Command::new(program);
    command.args(["root-key", "--config"]).arg(config).env("INSIDB_INSTANCE_SECRET", secret);
    let printed = command.env_remove("RUST_LOG").output().unwrap();
    assert!(printed.status.success(), "insid root-key: {}", String::from_utf8_lossy(&printed.stderr));
    String::from_utf8(printed.stdout).unwrap().trim().to_owned()
}

/// Returns a free port below the ephemeral range, so that no outgoing connection takes it meanwhile. Each test process
/// starts at a different port, so that concurrent clusters do not collide.
pub fn free_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 20_000;
    let begin = std::process::id().wrapping_mul(97);
    loop {
        let port = FIRST + begin.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % COUNT;
        let port = u16::try_from(port).unwrap();
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

/// One node, running or not.
pub struct Node {
    pub dir: PathBuf,
    pub public: SocketAddr,
    pub private: SocketAddr,
    pub peer: SocketAddr,
    /// For Redis clients.
    pub resp: SocketAddr,
    /// Further variables for this node alone.
    pub environment: Vec<(&'static str, String)>,
    child: Option<Child>,
}

/// Nodes 0 to n-1. Everything that still runs is killed when it is dropped.
pub struct Cluster {
    pub nodes: Vec<Node>,
    pub root_key: String,
    /// The `insid` that nodes are started with from now on.
    pub program: PathBuf,
    /// Further variables for the nodes that are started from now on.
    pub environment: Vec<(String, String)>,
    /// Whether nodes that are configured from now on listen for Redis clients. Early releases do not know the setting.
    pub has_resp: bool,
    settings: String,
    secret: String,
    has_founded: bool,
    /// A network namespace for each node; none on loopback.
    namespaces: Vec<String>,
    /// The resolver of the nodes' host names; `None` if they use IP addresses.
    pub names: Option<Names>,
    dir: PathBuf,
    _temporary: Option<tempfile::TempDir>,
}

impl Cluster {
    /// Starts the default [plan](Cluster::plan).
    pub fn start(count: usize) -> Self {
        Self::plan(count).start()
    }

    /// As [`Cluster::start`], with further settings for all nodes.
    pub fn start_with(count: usize, settings: &str) -> Self {
        Self::plan(count).settings(settings).start()
    }

    /// Starts all nodes as they are configured, and returns when they vote in both groups and serve.
    pub fn start_all(&mut self) {
        for number in 0..self.nodes.len() {
            self.spawn(number);
            if !self.has_founded {
                self.await_ready(number);
                self.has_founded = true;
            }
        }
        self.await_whole();
    }

    /// Adds a node with its own addresses, without starting it.
    pub fn reserve(&mut self) -> usize {
        let number = self.nodes.len();
        let addresses: Vec<SocketAddr> = if self.namespaces.is_empty() {
            (0..4).map(|_| SocketAddr::from(([127, 0, 0, 1], free_port()))).collect()
        } else {
            (8080..8084).map(|port| SocketAddr::new(Network::address(number), port)).collect()
        };
        let address = |n: usize| addresses[n];
        let dir = self.dir.join(format!("node{number}"));
        let node = Node {
            dir,
            public: address(0),
            private: address(1),
            peer: address(2),
            resp: address(3),
            environment: Vec::new(),
            child: None,
        };
        self.nodes.push(node);
        number
    }

    /// Further settings for nodes that are configured from now on.
    pub fn add_settings(&mut self, settings: &str) {
        self.settings = format!("{}\n{settings}", self.settings);
    }

    /// Replaces the settings for nodes that are configured from now on.
    pub fn replace_settings(&mut self, settings: &str) {
        settings.clone_into(&mut self.settings);
    }

    pub fn config(&self, number: usize) -> PathBuf {
        self.dir.join(format!("node{number}.toml"))
    }

    /// Writes a node's configuration. Node 0 has no `join` list until it has founded the cluster.
    pub fn configure(&self, number: usize) {
        let join: Vec<String> =
            (0..self.nodes.len()).map(|number| format!("\"{}\"", self.advertised(number))).collect();
        let join = if number == 0 && !self.has_founded { String::new() } else { join.join(", ") };
        let Node { dir, public, private, peer, resp, .. } = &self.nodes[number];
        let advertised = self.names.is_some().then(|| format!("peer_advertise = \"{}\"\n", self.advertised(number)));
        let advertise = advertised.unwrap_or_default();
        let resp = if self.has_resp { format!("resp_address = \"{resp}\"\n") } else { String::new() };
        let toml = format!(
            "data_dir = \"{}\"\npublic_address = \"{public}\"\nprivate_address = \"{private}\"\n\
             peer_address = \"{peer}\"\n{resp}{advertise}join = [{join}]\n{}\n",
            dir.display(),
            self.settings
        );
        std::fs::write(self.config(number), toml).unwrap();
    }

    /// The address at which the other nodes reach this one.
    fn advertised(&self, number: usize) -> String {
        let peer = self.nodes[number].peer;
        if self.names.is_some() { format!("{}:{}", name_of(number), peer.port()) } else { peer.to_string() }
    }

    pub fn spawn(&mut self, number: usize) {
        let secret = self.secret.clone();
        self.spawn_with_secret(number, &secret);
    }

    /// As [`Cluster::spawn`], for a node that may have the secret of another cluster.
    pub fn spawn_with_secret(&mut self, number: usize, secret: &str) {
        assert!(self.nodes[number].child.is_none());
        drop(std::fs::remove_file(self.nodes[number].dir.join("addresses.json")));
        let log = File::options().create(true).append(true).open(self.log(number)).unwrap();
        let mut command = self.run_command(number, secret);
        // The node ends with the test's process, however that ends.
        command.arg("--stop-with-stdin").stdin(Stdio::piped());
        self.nodes[number].child = Some(command.stdout(Stdio::null()).stderr(log).spawn().unwrap());
    }

    fn run_command(&self, number: usize, secret: &str) -> Command {
        let mut command = Command::new(&self.program);
        if let Some(namespace) = self.namespaces.get(number) {
            command = Command::new("ip");
            command.args(["netns", "exec", namespace]).arg(&self.program);
        }
        command.args(["run", "--config"]).arg(self.config(number));
        command.env_remove("RUST_LOG").env("INSIDB_INSTANCE_SECRET", secret);
        let settings = std::fs::read_to_string(self.config(number)).unwrap_or_default();
        let is_set = |variable: &str| {
            settings.lines().any(|line| format!("INSIDB_{}", line.to_uppercase()).starts_with(variable))
        };
        if self.program == crate::insid() {
            command.envs(crate::BUDGET.into_iter().take_while(|(variable, _)| !is_set(variable)));
        }
        command.envs([crate::CACHE_AT_1].into_iter().filter(|(variable, _)| !is_set(variable)));
        command.envs(self.environment.iter().cloned()).envs(self.nodes[number].environment.iter().cloned());
        if let Some(names) = &self.names {
            names.serve(&mut command);
        }
        command
    }

    pub fn log(&self, number: usize) -> PathBuf {
        self.dir.join(format!("node{number}.log"))
    }

    /// The log of all of a node's processes.
    pub fn log_text(&self, number: usize) -> String {
        std::fs::read_to_string(self.log(number)).unwrap()
    }

    /// Starts a node and waits until it serves.
    pub fn restart(&mut self, number: usize) {
        self.configure(number);
        self.spawn(number);
        self.await_ready(number);
    }

    pub fn await_ready(&mut self, number: usize) {
        wait_for(&format!("node {number} to be ready"), || {
            if let Some(status) = self.nodes[number].child.as_mut().unwrap().try_wait().unwrap() {
                panic!("node {number} ended with {status}");
            }
            self.is_ready(number).then_some(())
        });
    }

    pub fn is_ready(&self, number: usize) -> bool {
        let Ok(mut client) = Client::try_connect(self.nodes[number].private) else { return false };
        client.try_request("GET", "/readyz", "").is_ok_and(|answer| answer.status == 200)
    }

    /// The CPU time that the node's process has used.
    pub fn cpu_time(&self, number: usize) -> Duration {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid(number))).unwrap();
        // User and system time, in hundredths of a second. Fields are counted after the name, which may contain blanks.
        let fields: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
        let ticks: u64 = fields[11..=12].iter().map(|ticks| ticks.parse::<u64>().unwrap()).sum();
        Duration::from_millis(ticks * 10)
    }

    pub fn pid(&self, number: usize) -> u32 {
        self.nodes[number].child.as_ref().unwrap().id()
    }

    /// The exit status of a node whose process has ended. From then on the node counts as not running.
    pub fn ended(&mut self, number: usize) -> Option<ExitStatus> {
        let status = self.nodes[number].child.as_mut()?.try_wait().unwrap()?;
        self.nodes[number].child = None;
        Some(status)
    }

    pub fn is_running(&self, number: usize) -> bool {
        self.nodes[number].child.is_some()
    }

    pub fn kill(&mut self, number: usize) {
        let mut child = self.nodes[number].child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Stops the node with SIGTERM, and returns its exit code.
    pub fn stop(&mut self, number: usize) -> Option<i32> {
        self.signal(number, "TERM");
        wait_for("the node to stop", || self.ended(number)).code()
    }

    /// Waits until the node's process exits by itself, and returns its exit code.
    pub fn await_end(&mut self, number: usize) -> Option<i32> {
        wait_for("the node to end by itself", || self.ended(number)).code()
    }

    pub fn signal(&self, number: usize, name: &str) {
        let pid = self.pid(number).to_string();
        assert!(Command::new("kill").args([&format!("-{name}"), &pid]).status().unwrap().success());
    }

    /// Starts a node that must refuse to run, and returns its error message.
    pub fn refusal(&self, number: usize) -> String {
        let output = self.run_command(number, SECRET).output().unwrap();
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8(output.stderr).unwrap()
    }

    /// Deletes the data directory of a stopped node.
    pub fn wipe(&self, number: usize) {
        assert!(self.nodes[number].child.is_none());
        std::fs::remove_dir_all(&self.nodes[number].dir).unwrap();
    }

    /// Gives a stopped node a new peer address for its next start.
    pub fn move_peer(&mut self, number: usize) {
        self.nodes[number].peer.set_port(free_port());
    }

    /// Copies the data directory of a node that does not run.
    pub fn copy_data(&self, number: usize, to: &Path) {
        assert!(self.nodes[number].child.is_none());
        let copied = Command::new("cp").arg("-a").arg(&self.nodes[number].dir).arg(to).status().unwrap();
        assert!(copied.success());
    }

    pub fn client(&self, number: usize, key: &str) -> Client {
        Client::connect(self.nodes[number].public).key(key)
    }

    /// As [`Cluster::client`]; `None` if the node cannot be reached.
    pub fn connect(&self, number: usize, key: &str) -> Option<Client> {
        Client::try_connect(self.nodes[number].public).ok().map(|client| client.key(key))
    }

    /// A Redis client of a node, which has selected this database.
    pub fn redis(&self, number: usize, key: &str, database: usize) -> Redis {
        let mut redis = Redis::connect(self.nodes[number].resp);
        wait_for("AUTH", || (redis.ask(&["AUTH", key]) == "OK").then_some(()));
        assert_eq!(redis.ask(&["SELECT", &database.to_string()]), "OK");
        redis
    }

    /// Repeats a write until the node acknowledges it. That is safe, because every try writes the same value.
    pub fn set_until_done(&self, number: usize, key: &str, store: &str, name: &str, value: &str) {
        let body = json!({"key": name, "value": value}).to_string();
        wait_for("a write", || {
            let answer = self.connect(number, key)?.try_request("POST", store, &body).ok()?;
            (answer.status == 200).then_some(())
        });
    }

    /// All nodes but one.
    pub fn others(&self, than: usize) -> Vec<usize> {
        (0..self.nodes.len()).filter(|number| *number != than).collect()
    }

    pub fn root(&self, number: usize) -> Client {
        let key = self.root_key.clone();
        self.client(number, &key)
    }

    pub fn admin(&self, number: usize, method: &str, path: &str, body: &str) -> Answer {
        Client::connect(self.nodes[number].private).key(&self.root_key).request(method, path, body)
    }

    /// Creates a tenant with the default quotas and a rate limit that tests never reach. Returns its API key and the
    /// key's public id.
    pub fn create_key(&self, number: usize, name: &str) -> (String, String) {
        let made = self.admin(number, "POST", "/admin/api/create", &json!({ "key_name": name }).to_string());
        assert_eq!(made.status, 200, "{}", made.text());
        let (key, uuid) = (made.json()["key"].as_str().unwrap().to_owned(), made.json()["key_uuid"].clone());
        let limits = json!({"key_uuid": uuid, "limits": {"rate_per_second_data_limit": 10_000_000}});
        let set = self.admin(number, "POST", "/admin/limits/set", &limits.to_string());
        assert_eq!(set.status, 200, "{}", set.text());
        (key, uuid.as_str().unwrap().to_owned())
    }

    /// `/admin/cluster/status` of a node.
    pub fn status(&self, number: usize) -> Value {
        let answer = self.admin(number, "GET", "/admin/cluster/status", "");
        assert_eq!(answer.status, 200, "{}", answer.text());
        answer.json()
    }

    /// Waits until a node's status has a finding of this name, or has none.
    pub fn await_finding(&self, number: usize, name: &str, is_found: bool) {
        wait_for(&format!("{name} to be {is_found}"), || {
            let answer = self.admin(number, "GET", "/admin/cluster/status", "");
            (answer.status == 200 && answer.text().contains(&format!(r#""name":"{name}""#)) == is_found).then_some(())
        });
    }

    /// The id that the node reports.
    pub fn id(&self, number: usize) -> String {
        self.root(number).get("/ping").json()["node"].as_str().unwrap().to_owned()
    }

    /// Which running node leads the group of the Value Store.
    pub fn leader(&self) -> usize {
        wait_for("a leader", || {
            let running: Vec<usize> = (0..self.nodes.len()).filter(|number| self.is_running(*number)).collect();
            let ids: BTreeMap<String, usize> = running
                .iter()
                .filter_map(|number| {
                    let mut client = Client::try_connect(self.nodes[*number].public).ok()?.key(&self.root_key);
                    let answer = client.try_request("GET", "/ping", "").ok().filter(|answer| answer.status == 200)?;
                    Some((answer.json()["node"].as_str()?.to_owned(), *number))
                })
                .collect();
            running.iter().find_map(|number| {
                let mut client = Client::try_connect(self.nodes[*number].public).ok()?.key(&self.root_key);
                let answer = client.try_request("GET", "/ping", "").ok().filter(|answer| answer.status == 200)?;
                ids.get(answer.json()["leader"].as_str()?).copied()
            })
        })
    }

    /// Waits until every node that runs is ready and votes in both groups.
    pub fn await_voters(&mut self) {
        self.await_members(false);
    }

    /// As [`Cluster::await_voters`], and waits until all nodes have applied the same entries.
    pub fn await_whole(&mut self) {
        self.await_members(true);
    }

    fn await_members(&mut self, equal: bool) {
        let running: Vec<usize> = (0..self.nodes.len()).filter(|number| self.is_running(*number)).collect();
        for number in &running {
            self.await_ready(*number);
        }
        let deadline = Instant::now() + PATIENCE;
        loop {
            let status = self.status(running[0]);
            let nodes = status["nodes"].as_array().unwrap();
            let is_whole = |group: &str| {
                let members: Vec<&Value> = nodes.iter().map(|node| &node[group]).collect();
                let votes = |member: &&Value| matches!(member["role"].as_str(), Some("leader" | "voter"));
                let applied = members[0]["applied_index"].as_u64();
                members.iter().all(votes)
                    && applied.is_some()
                    && members.iter().all(|member| !equal || member["applied_index"].as_u64() == applied)
            };
            if nodes.len() == running.len() && is_whole("values") && is_whole("cache") {
                return;
            }
            assert!(Instant::now() < deadline, "the cluster does not become whole: {status:#}");
            std::thread::park_timeout(Duration::from_millis(20));
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            if let Some(mut child) = node.child.take() {
                drop(child.kill());
                drop(child.wait());
            }
        }
        if std::thread::panicking() {
            for number in 0..self.nodes.len() {
                let log = std::fs::read_to_string(self.log(number)).unwrap_or_default();
                let lines: Vec<&str> = log.lines().filter(|line| !line.contains("\"request\"")).collect();
                let tail = &lines[lines.len().saturating_sub(40)..];
                #[allow(clippy::print_stderr, reason = "for whoever reads a failed test")]
                {
                    eprintln!("--- node {number}\n{}", tail.join("\n"));
                }
            }
        }
    }
}
