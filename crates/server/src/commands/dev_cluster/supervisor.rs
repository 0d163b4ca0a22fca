//! Starts, monitors and stops the nodes of a development cluster.

use std::{io::Write, path::Path, process::ExitStatus, time::Duration};

use anyhow::{Context, bail, ensure};
use consensus::env::{Env, System};
use host::files;
use node::data_dir::restore_target::CONFIG_FILE;
use timing::STOP_TIME_MAX;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};

use super::{
    directory::Cluster,
    process::{Process, say},
    watch::all_vote,
};
use crate::{
    commands::shell::{console_url, insic_exports, quoted},
    config::Environment,
    secret,
    server::{addresses::ADDRESSES_FILE, signals::Signals},
};

/// How often the supervisor checks the processes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// For this long after SIGUSR1, nodes that exit are restarted too. After `kill -9 PID; kill -USR1 …`, the signal may
/// arrive before the exit is visible.
const RESTART_WINDOW: Duration = Duration::from_secs(2);
/// How long to wait for a node to exit whose previous supervisor was killed.
const LEFTOVER_TIME_MAX: Duration = Duration::from_secs(20);
/// How long to wait for the last log lines of a node that has exited.
const LOG_TIME_MAX: Duration = Duration::from_secs(1);

/// The supervisor's record of one node.
struct Node {
    number: usize,
    process: Option<Process>,
    /// Whether the current process has begun to serve requests.
    serves: bool,
}

pub(super) struct Supervisor<'a> {
    cluster: Cluster,
    environment: &'a Environment,
    /// The value of `--log-level`, which is passed to every node.
    log_level: Option<&'a str>,
    env: System,
    nodes: Vec<Node>,
    is_announced: bool,
}

impl<'a> Supervisor<'a> {
    pub(super) fn new(cluster: Cluster, environment: &'a Environment, log_level: Option<&'a str>) -> Self {
        let nodes = (1..=cluster.nodes.len()).map(|number| Node { number, process: None, serves: false }).collect();
        Self { cluster, environment, log_level, env: System::new(), nodes, is_announced: false }
    }

    /// Runs the nodes until a signal stops them.
    ///
    /// # Errors
    /// When a node exits before the cluster is ready, or does not shut down cleanly.
    pub(super) async fn run(mut self) -> anyhow::Result<()> {
        let mut signals = Signals::new(None)?;
        let ended = tokio::select! {
            failed = self.supervise() => failed,
            () = signals.next() => Ok(()),
        };
        let stopped = tokio::select! {
            stopped = self.stop() => Some(stopped),
            () = signals.next() => None,
        };
        let Some(stopped) = stopped else {
            self.kill();
            std::process::exit(1);
        };
        ended.and(stopped)
    }

    /// Starts the nodes and monitors them. Returns only on a fatal error.
    async fn supervise(&mut self) -> anyhow::Result<()> {
        // The restart signal is SIGUSR1, because a closing terminal sends SIGHUP.
        let mut restart = signal(SignalKind::user_defined1()).context("cannot wait for signals")?;
        self.start_missing().await?;
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut restart_until = Instant::now();
        loop {
            tokio::select! {
                _ = restart.recv() => restart_until = Instant::now() + RESTART_WINDOW,
                _ = polls.tick() => {}
            }
            self.poll().await?;
            if Instant::now() < restart_until {
                self.start_missing().await?;
            }
        }
    }

    /// Starts every node that does not run.
    async fn start_missing(&mut self) -> anyhow::Result<()> {
        for node in &mut self.nodes {
            if node.process.is_some() {
                continue;
            }
            let number = node.number;
            let dir = self.cluster.node_dir(number);
            self.cluster.configure(number)?;
            await_unlocked(&dir, number).await?;
            // Remove the stale file. The new process writes it again once it serves.
            drop(std::fs::remove_file(dir.join(ADDRESSES_FILE)));
            let name = format!("node{number}");
            let (config, env) = (dir.join(CONFIG_FILE), &self.env as &dyn Env);
            let process =
                Process::start(&name, &config, (self.log_level, &self.cluster.shared_settings), self.environment, env)?;
            say(&format!("node {number} starts (pid {})", process.pid()));
            node.process = Some(process);
            node.serves = false;
        }
        Ok(())
    }

    /// Checks every node once, and reports those that have exited or begun to serve.
    async fn poll(&mut self) -> anyhow::Result<()> {
        for node in &mut self.nodes {
            let number = node.number;
            let Some(process) = &mut node.process else { continue };
            let pid = process.pid();
            if let Some(status) = process.ended() {
                if let Some(process) = node.process.take() {
                    let _ = timeout(LOG_TIME_MAX, process.await_log_end()).await;
                }
                if !self.is_announced {
                    let dir = self.cluster.node_dir(number);
                    bail!(
                        "node {number} has ended at its start ({status}); its log above says why. Its data directory is {}",
                        dir.display()
                    );
                }
                say(&format!(
                    "node {number} (pid {pid}) has ended ({status}); start it again with: kill -USR1 {}",
                    std::process::id()
                ));
            } else if !node.serves && self.cluster.node_dir(number).join(ADDRESSES_FILE).exists() {
                node.serves = true;
                if self.is_announced {
                    say(&format!("node {number} (pid {pid}) serves again"));
                }
            }
        }
        if !self.is_announced && self.nodes.iter().all(|node| node.serves) {
            self.announce_when_all_vote().await;
        }
        Ok(())
    }

    async fn announce_when_all_vote(&mut self) {
        let Cluster { nodes, root_key, .. } = &self.cluster;
        if all_vote(nodes[0].private, root_key, nodes.len()).await {
            self.is_announced = true;
            // The cluster keeps running if standard output is closed.
            drop(std::io::stdout().write_all(self.announcement().as_bytes()));
        }
    }

    /// The banner: the addresses, and commands to paste.
    fn announcement(&self) -> String {
        let Cluster { dir, nodes, root_key, for_clients, .. } = &self.cluster;
        let mut said = format!("InsiDB is ready, with {} nodes.\n\n", nodes.len());
        for (node, addresses) in self.nodes.iter().zip(nodes) {
            let pid = node.process.as_ref().map_or(0, Process::pid);
            let resp = addresses.resp.map_or_else(String::new, |resp| format!("  redis {resp}"));
            said += &format!(
                "  node {}  public http://{}  private http://{}  peer {}{resp}  pid {pid}\n",
                node.number, addresses.public, addresses.private, addresses.peer
            );
        }
        let key_path = dir.join(secret::ROOT_KEY_FILE);
        let (shown, key) = (key_path.display(), quoted(&key_path.to_string_lossy()));
        let urls = |of: fn(&super::NodeAddresses) -> std::net::SocketAddr| {
            nodes.iter().map(|node| format!("http://{}", of(node))).collect::<Vec<_>>().join(",")
        };
        let exports = insic_exports(&urls(|node| node.public), &urls(|node| node.private), &key_path.to_string_lossy());
        let path = format!("{}{}", api::path::BASE, api::path::VS);
        let (first, last) = (nodes[0].public, nodes[nodes.len() - 1].public);
        let console = console_url(&format!("http://{}", nodes[0].private), root_key);
        let own = std::process::id();
        said += &format!(
            "  root key  {shown}
  console   {console}
{for_clients}
Try it. Any node serves any request, and insic switches to another node when one is down:

  curl -H \"Authorization: Bearer $(cat {key})\" -d '{{\"key\":\"greeting\",\"value\":\"hello\"}}' http://{first}{path}
  curl -H \"Authorization: Bearer $(cat {key})\" 'http://{last}{path}?key=greeting'
  {exports}
  insic get greeting
  insic cluster status

Kill a node with `kill -9 PID`; restart killed nodes with `kill -USR1 {own}`; stop all with Ctrl-C.

"
        );
        said
    }

    /// Stops the nodes one at a time, so that each can hand its leadership to a node that still runs.
    async fn stop(&mut self) -> anyhow::Result<()> {
        let mut faults = Vec::new();
        for node in &mut self.nodes {
            let Some(process) = &mut node.process else { continue };
            process.ask_to_stop();
            let fault = match await_end(process, STOP_TIME_MAX).await {
                Some(status) if status.success() => None,
                Some(status) => Some(format!("node {} has ended with {status}", node.number)),
                None => {
                    process.kill();
                    let seconds = STOP_TIME_MAX.as_secs();
                    Some(format!("node {} did not stop within {seconds} s and was killed", node.number))
                }
            };
            faults.extend(fault);
            if let Some(process) = node.process.take() {
                let _ = timeout(LOG_TIME_MAX, process.await_log_end()).await;
            }
        }
        ensure!(faults.is_empty(), "{}", faults.join("; "));
        Ok(())
    }

    fn kill(&mut self) {
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            process.kill();
        }
    }
}

/// Waits for the exit status. Returns `None` after `time_max`.
async fn await_end(process: &mut Process, time_max: Duration) -> Option<ExitStatus> {
    let ended = async {
        loop {
            if let Some(status) = process.ended() {
                return status;
            }
            sleep(POLL_INTERVAL / 5).await;
        }
    };
    timeout(time_max, ended).await.ok()
}

/// Waits until a node's directory is unlocked. A node whose supervisor was killed may still be shutting down.
async fn await_unlocked(dir: &Path, number: usize) -> anyhow::Result<()> {
    let deadline = Instant::now() + LEFTOVER_TIME_MAX;
    loop {
        match files::lock(dir) {
            Ok(_) => return Ok(()),
            Err(error) if Instant::now() >= deadline => return Err(error.context(format!("node {number}"))),
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}
