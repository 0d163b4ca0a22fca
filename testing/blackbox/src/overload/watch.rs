//! Polls the nodes' health and their leader during the overload, as an operator would.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use anyhow::Context as _;
use insidb_client::operating::ClusterStatus;
use tokio::{
    runtime::Builder,
    time::{sleep, timeout},
};

use super::{nodes::Nodes, request};
use crate::connection::Connection;

/// The pause between two probes.
const PACE: Duration = Duration::from_millis(200);
/// A probe that is not answered within this time has failed.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The results of the polling.
#[derive(Clone, Debug, Default)]
pub struct Sight {
    /// Answers to `/livez` and to `cluster status`.
    pub answered: u64,
    /// The number of failed probes.
    pub failed: u64,
    /// Why the last one failed.
    pub last_failure: String,
    /// How long the slowest answer took.
    pub slowest: Duration,
    /// Each distinct combination of leaders and terms of both groups. There is only one if no election happened.
    pub leaderships: BTreeSet<String>,
    /// The most files and connections that the nodes had open together.
    pub files: usize,
}

/// Probes the nodes until `stop` is set, and at least once.
pub(super) fn watch(nodes: &Nodes, stop: &AtomicBool) -> anyhow::Result<Sight> {
    let runtime = Builder::new_current_thread().enable_all().build().context("cannot start a runtime")?;
    runtime.block_on(async {
        let mut sight = Sight::default();
        let operator = nodes.operator()?;
        loop {
            sight.files = sight.files.max(nodes.nodes.iter().map(super::nodes::Node::open_files).sum());
            for node in &nodes.nodes {
                let live = async {
                    let mut connection = Connection::open(node.private).await?;
                    connection.exchange(&request("GET", "/livez", "none", "")).await
                };
                let began = Instant::now();
                let answer = timeout(PROBE_WAIT_MAX, live).await;
                sight.saw("livez", began, answer.is_ok_and(|answer| answer.is_ok_and(|it| it.status == 200)));
            }
            let began = Instant::now();
            let cluster = timeout(PROBE_WAIT_MAX, operator.admin().cluster_status()).await;
            sight.saw("cluster status", began, matches!(cluster, Ok(Ok(_))));
            if let Ok(Ok(ClusterStatus { cluster, .. })) = cluster {
                let term = |leader: &Option<String>, of_cache: bool| {
                    let node = cluster.nodes.iter().find(|node| Some(&node.node) == leader.as_ref());
                    node.and_then(|node| if of_cache { node.cache.as_ref()?.term } else { node.values.term })
                };
                let (values, cache) = (term(&cluster.leader, false), term(&cluster.cache_leader, true));
                // Skip a probe whose status lacks a term because the leader was busy.
                if let (Some(values), Some(cache_term)) = (values, cache) {
                    let (leader, cache_leader) =
                        (cluster.leader.unwrap_or_default(), cluster.cache_leader.unwrap_or_default());
                    sight.leaderships.insert(format!(
                        "values: {leader} in term {values}; cache: {cache_leader} in term {cache_term}, generation {}",
                        cluster.cache_generation
                    ));
                }
            }
            if stop.load(Ordering::Relaxed) {
                return Ok(sight);
            }
            sleep(PACE).await;
        }
    })
}

impl Sight {
    fn saw(&mut self, what: &str, began: Instant, is_well: bool) {
        let took = began.elapsed();
        if is_well {
            self.answered += 1;
            self.slowest = self.slowest.max(took);
        } else {
            self.failed += 1;
            self.last_failure = format!("{what} after {} ms", took.as_millis());
        }
    }
}
