//! Checks that a cluster stays live during a lasting fault that leaves a majority able to talk.
//!
//! 1. Before the fault, clients begin to wait on every node: a subscriber, and for each store a watcher and a blocked pop.
//! 2. During the fault, a majority of the nodes must serve both stores again.
//! 3. What the clients wait for is then written. Each must get it, or an error, or the end of its connection.
//! 4. The cluster's status must call no other node ready than those that serve, and must name a problem if there is one.

use api::path;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{
    Clients, Cluster, Listener,
    wire::{self, Connection},
};
use crate::Random;
use crate::redis::Reply;

/// How long a node may go on serving on the strength of a lease from before the fault.
const LEASE_MS: u64 = 3_500;
/// How long each step may take. A cluster needs less than a third of it.
const STEP_MS: u64 = 30_000;
const PAUSE_MS: u64 = 200;
const DATABASES: [(usize, &str); 2] = [(0, path::VS), (1, path::CACHE)];

/// The waiting clients of one check.
pub struct Liveness<'a, C: Cluster> {
    clients: Clients<'a, C>,
    root_key: &'a str,
    key: String,
    waiters: Vec<Waiter<'a, C>>,
    /// Blocked pops whose list stays empty.
    idle_pops: Vec<Connection<'a, C>>,
}

struct Waiter<'a, C: Cluster> {
    name: String,
    connection: Connection<'a, C>,
    is_watcher: bool,
}

impl<'a, C: Cluster> Liveness<'a, C> {
    /// Creates a tenant, and lets its clients wait. All nodes must serve.
    ///
    /// # Errors
    /// If that takes too long.
    pub async fn prepare(cluster: &'a C, root_key: &'a str, random: Random) -> Result<Self, String> {
        let mut this = Self {
            clients: Clients::new(cluster, random),
            root_key,
            key: String::new(),
            waiters: Vec::new(),
            idle_pops: Vec::new(),
        };
        let body = json!({"key_name": "liveness"});
        let create = async || {
            Some(wire::json(&this.clients.post(root_key, path::ADMIN_CREATE, &body).await?)["key"].as_str()?.to_owned())
        };
        this.key = this.eventually("a tenant to be created", create).await?;
        for node in 0..cluster.nodes() {
            let waiters = this.eventually("the clients to wait", async || this.wait_at(node).await).await?;
            this.waiters.extend(waiters);
            for (database, _) in DATABASES {
                let idle = this.eventually("a pop to wait", async || this.pop(node, database, "empty").await).await?;
                this.idle_pops.push(idle);
            }
        }
        // A pop waits only once its first attempt has returned.
        cluster.sleep(PAUSE_MS).await;
        Ok(this)
    }

    /// Runs the checks. Call it when the fault has begun, and end the fault afterwards. Returns the number of nodes that
    /// serve.
    ///
    /// # Errors
    /// The first check that has failed.
    pub async fn check(&mut self) -> Result<usize, String> {
        let nodes = self.clients.cluster.nodes();
        self.clients.cluster.sleep(LEASE_MS).await;
        let majority = async || Some(self.serving().await).filter(|serving| 2 * serving.len() > nodes);
        let serving = self.eventually("a majority to serve both stores", majority).await?;

        for (database, _) in DATABASES {
            let mut commands =
                vec![format!("SELECT {database}"), "SET watched v".to_owned(), "PUBLISH news v".to_owned()];
            commands.extend((0..nodes).map(|node| format!("RPUSH jobs{node} v")));
            let write = async || self.execute(self.clients.pick(&serving), &commands).await;
            self.eventually("the writes that the clients wait for", write).await?;
        }
        let until_ns = self.clients.after(STEP_MS);
        for Waiter { name, connection, is_watcher } in &mut self.waiters {
            connection.until_ns = until_ns;
            let heard = if *is_watcher {
                connection.text("watched").await.map(drop)
            } else {
                connection.reply().await.map(drop)
            };
            if heard.is_none() && self.clients.cluster.now_ns() >= until_ns {
                return Err(format!(
                    "{name} has waited in silence for {STEP_MS} ms, while the nodes {serving:?} serve"
                ));
            }
        }
        self.eventually("the status to name the nodes that do not serve", async || self.count_if_status_agrees().await)
            .await
    }

    /// Closes the pops that had nothing to take. Returns how many have ended with an unknown outcome, which only an attempt
    /// that was in flight when a link or a node failed can cause.
    pub async fn unknown_idle_pops(&mut self) -> u64 {
        let mut count = 0;
        for mut connection in self.idle_pops.drain(..) {
            connection.until_ns = self.clients.cluster.now_ns();
            let reply = connection.reply().await;
            count += u64::from(matches!(reply, Some(Reply::Error(text)) if text.starts_with("ERR outcome unknown")));
        }
        count
    }

    /// Deletes the tenant.
    ///
    /// # Errors
    /// If that takes too long.
    pub async fn finish(mut self) -> Result<(), String> {
        self.waiters.clear();
        let body = json!({"key": self.key});
        let delete = async || {
            self.clients
                .post(self.root_key, path::ADMIN_DELETE, &body)
                .await
                .filter(|it| [200, 404].contains(&it.status))
        };
        self.eventually("the tenant to be deleted", delete).await.map(drop)
    }

    async fn wait_at(&self, node: usize) -> Option<Vec<Waiter<'a, C>>> {
        let waiter = |what: &str, connection, is_watcher| Waiter {
            name: format!("{what} on node {node}"),
            connection,
            is_watcher,
        };
        let subscribed = self.execute(node, &["SUBSCRIBE news".to_owned()]).await?;
        let mut waiters = vec![waiter("the subscriber", subscribed, false)];
        for (database, root) in DATABASES {
            let blocked = self.pop(node, database, &format!("jobs{node}")).await?;
            waiters.push(waiter(&format!("the pop in database {database}"), blocked, false));
            let url = format!("{root}/watch?prefix=watched");
            let (response, watching) = self.clients.request(node, &self.key, ("GET", &url, "", "")).await?;
            (response.status == 200)
                .then(|| waiters.push(waiter(&format!("the watcher of {root}"), watching, true)))?;
        }
        Some(waiters)
    }

    async fn pop(&self, node: usize, database: usize, key: &str) -> Option<Connection<'a, C>> {
        let mut blocked = self.execute(node, &[format!("SELECT {database}")]).await?;
        blocked.commands(&[format!("BLPOP {key} 0")]).await;
        Some(blocked)
    }

    /// Runs Redis commands on a new connection, and returns it if all have succeeded.
    async fn execute(&self, node: usize, commands: &[String]) -> Option<Connection<'a, C>> {
        let mut connection = self.clients.connect(node, Listener::Redis).await?;
        connection.commands(&[&[format!("AUTH {}", self.key)], commands].concat()).await;
        for _ in 0..=commands.len() {
            connection.reply().await.filter(|reply| !matches!(reply, Reply::Error(_)))?;
        }
        Some(connection)
    }

    /// The nodes at which a client can write to both stores, and then read them.
    async fn serving(&self) -> Vec<usize> {
        let serves = async |node| {
            for command in ["SET probe v", "GET probe"] {
                self.execute(node, &[command, "SELECT 1", command].map(str::to_owned)).await?;
            }
            Some(node)
        };
        join_all((0..self.clients.cluster.nodes()).map(serves)).await.into_iter().flatten().collect()
    }

    /// The number of nodes that serve, if the status at each of them agrees.
    async fn count_if_status_agrees(&self) -> Option<usize> {
        let (serving, nodes) = (self.serving().await, self.clients.cluster.nodes());
        for node in &serving {
            let status =
                wire::json(&self.clients.exchange(*node, self.root_key, ("GET", path::CLUSTER_STATUS, "")).await?);
            let ready = status["health"].as_array()?.iter().filter(|health| health["is_ready"] == Value::Bool(true));
            let has_problem = status["attention"].as_array().is_some_and(|problems| !problems.is_empty());
            (ready.count() <= serving.len() && (has_problem || serving.len() == nodes)).then_some(())?;
        }
        (2 * serving.len() > nodes).then_some(serving.len())
    }

    async fn eventually<T>(&self, what: &str, attempt: impl AsyncFn() -> Option<T>) -> Result<T, String> {
        let until_ns = self.clients.after(STEP_MS);
        while self.clients.cluster.now_ns() < until_ns {
            if let Some(done) = attempt().await {
                return Ok(done);
            }
            self.clients.cluster.sleep(PAUSE_MS).await;
        }
        Err(format!("waited {STEP_MS} ms in vain for {what}"))
    }
}
