//! What this node's Sentinel has found out about the cluster. The Redis port, the cluster's status and the other nodes read it here.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use state::ids::NodeId;

use crate::{Service, activity::Question};

/// Whether a node can connect to the Redis port of each other node. A node is missing while that is unknown.
pub type OpenPorts = BTreeMap<NodeId, bool>;

/// The findings of a Sentinel.
#[derive(Debug, Default)]
pub struct Findings {
    /// The results of this node's probes.
    pub open_ports: OpenPorts,
    /// Whether the master is another node, which serves both stores.
    pub is_master_elsewhere: bool,
    /// For the cluster's status: why this node cannot be the master.
    pub warning: Option<String>,
}

impl Service {
    /// The latest findings, or `None` on a node without a Sentinel.
    pub fn findings(&self) -> Option<Arc<Findings>> {
        self.findings.load_full()
    }

    /// Replaces the findings.
    pub fn note_findings(&self, findings: Findings) {
        self.findings.store(Some(Arc::new(findings)));
    }

    /// The answer to [`Question::OpenPorts`]. A node without a Sentinel gives none.
    pub fn answer_open_ports(&self) -> Option<Vec<u8>> {
        postcard::to_stdvec(&(self.values.member().node, &self.findings()?.open_ports)).ok()
    }

    /// The results of the other nodes' probes, from the nodes that answer within `wait_max`.
    pub async fn ask_open_ports(&self, wait_max: Duration) -> BTreeMap<NodeId, OpenPorts> {
        let answers = self.ask_others(&Question::OpenPorts, wait_max).await;
        answers.iter().filter_map(|bytes| postcard::from_bytes(bytes).ok()).collect()
    }
}
