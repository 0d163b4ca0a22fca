//! Reads the [journals](crate::journal) of all nodes, clears slow logs, and closes connections.
//!
//! 1. The caller's rights become a [`Viewer`], which goes to every node with the request.
//! 2. Each node selects the journals that the viewer may see, and reports them without the data that it may not read
//!    (`report.rs`).
//! 3. The caller's node adds the reports up (`sum.rs`).

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use api::activity::{Activity, Killed};
use consensus::env;
use futures_util::future::AbortRegistration;
use serde::{Deserialize, Serialize};
use state::{
    ids::{ApiKeyId, ScopeId},
    rights::Rights,
};

use crate::{
    Error, Service,
    admission::callers::KnownCaller,
    journal::{Connection, Journal},
    ledger::Held,
};

pub use self::questions::Question;

mod questions;
mod report;
mod sum;

/// How long to wait for the other nodes. Some Redis clients give up after a second.
const WAIT_MAX: Duration = Duration::from_millis(700);
/// The memory that a request reserves before it knows the size of the reports, and then for each of their items.
const REQUEST_BYTES: usize = 2 << 20;
const ITEM_BYTES: usize = 3 * 1024;

/// Who asks about which tenants. Nodes exchange it, so the order of fields is a format.
#[derive(Clone, Serialize, Deserialize)]
pub struct Viewer {
    /// The tenant, or `None` for all.
    subject: Option<ScopeId>,
    /// Set for an alias that has fewer rights than its API key, or may not write. It sees only itself.
    alias: Option<ApiKeyId>,
    /// The caller's own scope, and its rights there.
    scope: ScopeId,
    rights: Rights,
    /// The HTTP connection that asks, which is on the caller's node.
    #[serde(skip)]
    connection: Option<u64>,
}

impl Viewer {
    /// A tenant that asks about itself.
    pub fn own(known: &KnownCaller) -> Self {
        let caller = &known.caller;
        let is_narrow = caller.rights != caller.entity.rights || is_read_only(&caller.rights);
        let alias = (caller.id != caller.entity.id && is_narrow).then_some(caller.id);
        Self { alias, ..Self::operator(known, Some(known.scope())) }
    }

    /// The same viewer, who asks over this HTTP connection.
    #[must_use]
    pub fn over_http(self, connection: u64) -> Self {
        Self { connection: Some(connection), ..self }
    }

    /// An operator that asks about one tenant, or about all.
    pub fn operator(known: &KnownCaller, subject: Option<ScopeId>) -> Self {
        Self { subject, alias: None, scope: known.scope(), rights: known.caller.rights.clone(), connection: None }
    }

    /// Whether the viewer is an alias that may not write. Web pages publish such an alias, so its HTTP clients are strangers to
    /// each other.
    fn is_public(&self) -> bool {
        self.alias.is_some() && is_read_only(&self.rights)
    }

    /// Whether the viewer may see and close a connection of a journal that it sees.
    fn sees(&self, connection: &Connection) -> bool {
        !self.is_public() || self.connection == Some(connection.id) || connection.status().protocol != "http"
    }

    /// Whether the viewer may read all that the requests of a journal could.
    fn may_read(&self, scope: ScopeId, journal: &Journal) -> bool {
        let may_read = |prefix: &str| self.rights.may_read(prefix.as_bytes());
        scope == self.scope
            && match &journal.rights {
                Rights::All => may_read(""),
                Rights::Prefixes { read, write } => read.iter().chain(write).all(|prefix| may_read(prefix)),
            }
    }
}

fn is_read_only(rights: &Rights) -> bool {
    matches!(rights, Rights::Prefixes { write, .. } if write.is_empty())
}

/// The parts of an [`Activity`] that are wanted. The order of the variants is the peers' format.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Topic {
    /// Everything.
    All,
    /// The slow log.
    Slow,
    /// The commands and errors.
    Commands,
    /// The list of the Redis connections.
    RedisConnections,
}

/// What each node is asked to do. The order of the variants is the peers' format.
#[derive(Clone, Serialize, Deserialize)]
pub enum Task {
    /// Report up to this many items of each list.
    Report(Topic, usize),
    /// Empty the slow log.
    ClearSlowLog,
    /// Close the connections with these ascending ids, and report their number as `connection_count`.
    Kill(Vec<u64>),
}

impl Task {
    fn limit(&self) -> usize {
        if let Self::Report(_, limit) = self { *limit } else { 0 }
    }
}

impl Service {
    /// Describes a new connection. Its task must end when the registration is aborted.
    pub fn open_connection(&self, peer: SocketAddr, protocol: &'static str) -> (Arc<Connection>, AbortRegistration) {
        Connection::new(self.next_connection_id.fetch_add(1, Ordering::Relaxed), peer, protocol)
    }

    /// Has all nodes do a task, and returns the sum of their reports, with the reservation of its memory.
    ///
    /// # Errors
    /// If the caller has no memory left.
    pub async fn activity(
        self: &Arc<Self>,
        caller: &KnownCaller,
        viewer: Viewer,
        task: Task,
    ) -> Result<(Activity, Held), Error> {
        let mut held = Held::default();
        held.resize(&self.in_flight.work_bytes, caller.scope_in_flight(), REQUEST_BYTES)?;
        let limit = task.limit();
        let _permit = if limit > 0 { Some(caller.meter.readers.asking.acquire().await) } else { None };
        let question = Question::Activity(viewer.clone(), task.clone());
        let (own, others) = tokio::join!(self.own_activity(viewer, task), self.ask_others(&question, WAIT_MAX));
        let bytes = REQUEST_BYTES + ITEM_BYTES * sum::items(&own) + 4 * others.iter().map(Vec::len).sum::<usize>();
        held.resize(&self.in_flight.work_bytes, caller.scope_in_flight(), bytes)?;
        let others = others.into_iter().filter_map(|bytes| serde_json::from_slice(&bytes).ok());
        let mut sum = fair::apart(|| sum::sum(others.chain([own]), limit));
        sum.busiest_keys.truncate(limit);
        sum.connection_groups.truncate(limit);
        report::finish(&mut sum);
        (sum.nodes, sum.slow_threshold_us) = (self.values().members().members.len() as u64, self.slow_ns / 1_000);
        Ok((sum, held))
    }

    /// Closes those of the connections that the viewer may see, on any node.
    ///
    /// # Errors
    /// As [`Service::activity`].
    pub async fn kill(
        self: &Arc<Self>,
        caller: &KnownCaller,
        viewer: Viewer,
        mut ids: Vec<u64>,
    ) -> Result<Killed, Error> {
        ids.sort_unstable();
        let ((sum, _), mut killed) = (self.activity(caller, viewer, Task::Kill(ids)).await?, Killed::default());
        (killed.killed, killed.nodes, killed.nodes_answered) = (sum.connection_count, sum.nodes, sum.nodes_answered);
        Ok(killed)
    }

    /// Does a task for another node. The report is JSON, so that later releases can add to it.
    pub async fn answer_activity(self: &Arc<Self>, viewer: Viewer, task: Task) -> Vec<u8> {
        let report = self.own_activity(viewer, task).await;
        env::blocking(&*self.env, move || serde_json::to_vec(&report).expect("text and numbers always serialize")).await
    }

    /// Does a task on this node, and charges a tenant that asks about itself.
    async fn own_activity(self: &Arc<Self>, viewer: Viewer, task: Task) -> Activity {
        let meter = self.stats.meters(Some(viewer.scope)).pop().map(|(_, meter)| meter).unwrap_or_default();
        let _permit = meter.readers.reading.acquire().await;
        meter.share.repay().await;
        let (service, share) = (self.clone(), meter.share.clone());
        env::blocking(&*self.env, move || {
            let (began, node) = (service.env.monotonic(), service.values().member().node.to_string());
            let meters = service.stats.meters(viewer.subject).into_iter();
            let journals = meters.flat_map(|(scope, it)| it.journals.all().into_iter().map(move |it| (scope, it)));
            let visible = journals.filter(|(_, journal)| viewer.alias.is_none_or(|id| id == journal.api_key));
            let reports = visible.map(|(scope, journal)| report::perform(&task, &viewer, (scope, &journal), &node));
            let mut sum = sum::sum(reports, task.limit());
            sum.nodes_answered = 1;
            share.charge(service.env.monotonic().saturating_sub(began));
            sum
        })
        .await
    }
}
