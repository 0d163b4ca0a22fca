//! Collects statistics and health reports from all nodes, and answers the same questions from other nodes.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use api::{
    findings::Finding,
    operating::{Attention, Endpoints, NodeMemory, NodeVolume},
};
use consensus::env;
use futures_util::{FutureExt, future::BoxFuture};
use node::peer_service::Reporter;
use peer::{
    message::{Advertised, Presence},
    turned_away::Caller,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use service::{
    activity::Question,
    metrics::disk_space,
    stats::{Report, Selection},
};
use state::ids::{NodeId, Store};

use crate::{
    App,
    settings::{Examined, Listeners},
};

/// How long to wait for the other nodes.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Ten times what a rented disk takes.
const SYNC_TIME_MAX: Duration = Duration::from_millis(20);

/// A node's operational state. The order of fields is a format.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Health {
    pub(crate) node: NodeId,
    pub(crate) is_ready: bool,
    pub(crate) has_reload_failed: bool,
    /// The free bytes and the size of the data directory's disk.
    pub(crate) disk: Option<(u64, u64)>,
    /// When each listener's certificate expires, in seconds since the Unix epoch.
    pub(crate) certificates: Vec<(String, i64)>,
}

/// A node's settings, and what it finds wrong with itself. It travels as JSON, so later releases may add to it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Checkup {
    pub(crate) node: String,
    pub(crate) agreed: BTreeMap<String, String>,
    pub(crate) would_found: bool,
    /// Each message is the end of a sentence about the node.
    pub(crate) findings: Vec<Attention>,
    pub(crate) memory: Option<NodeMemory>,
    pub(crate) volume: Option<NodeVolume>,
}

/// The checkups of the nodes that answer.
pub(crate) async fn checkups(app: &App) -> Vec<Checkup> {
    let (mut nodes, own) =
        tokio::join!(ask_with(app, &Question::Checkup, |bytes| serde_json::from_slice(bytes).ok()), own_checkup(app));
    nodes.push(own);
    nodes
}

async fn own_checkup(app: &App) -> Checkup {
    let (settings, sync_time) = (app.settings.clone(), app.service.metrics.sync_time());
    let Examined { agreed, would_found, mut findings } =
        env::blocking(&*app.service.env, move || settings.examine()).await;
    findings.extend(
        (sync_time > SYNC_TIME_MAX)
            .then(|| (Finding::SlowSyncs, format!("needs {} ms to sync its log.", sync_time.as_millis()))),
    );
    let failure = app.backups.failure.lock().clone().filter(|_| app.service.values().status().is_leader);
    findings.extend(failure.map(|reason| (Finding::BackupFailed, format!("cannot store a backup: {reason}"))));
    let tried = app.backups.findings.lock().clone();
    let findings = findings.into_iter().map(|(finding, text)| finding.saying(text)).chain(tried).collect();
    let mut volume = NodeVolume::default();
    volume.used.extend(app.backups.volume.balance().uses().map(|(name, bytes)| (name.to_owned(), bytes)));
    Checkup {
        node: app.service.values().member().node.to_string(),
        agreed,
        would_found,
        findings,
        memory: Some(app.service.memory()),
        volume: Some(volume),
    }
}

/// The sum of the nodes' statistics, and the number of nodes that it includes.
pub(crate) async fn stats(app: &App, selection: Selection) -> Result<(Report, usize), service::Error> {
    let question = Question::Stats(selection.clone());
    let (sum, others) = tokio::join!(own_stats(app, selection), ask_with(app, &question, Report::decode));
    let (mut sum, nodes) = (sum?, 1 + others.len());
    others.into_iter().for_each(|report| sum.merge(report));
    Ok((sum, nodes))
}

/// The health of the nodes that answer, in the order of their ids.
pub(crate) async fn health(app: &App) -> Vec<Health> {
    let mut nodes = ask_all(app, &Question::Health, own_health).await;
    nodes.sort_by_key(|health| health.node);
    nodes.dedup_by_key(|health| health.node);
    nodes
}

/// The listeners of the nodes that answer.
pub(crate) async fn listeners(app: &App) -> Vec<(NodeId, Listeners)> {
    ask_all(app, &Question::Listeners, own_listeners).await
}

/// The warnings of the nodes that answer.
pub(crate) async fn warnings(app: &App) -> Vec<(NodeId, Vec<String>)> {
    let mut nodes = ask_all(app, &Question::Warnings, own_warnings).await;
    nodes.sort();
    nodes
}

/// The endpoints of the nodes that answer.
pub(crate) async fn endpoints(app: &App) -> Vec<Endpoints> {
    let mut nodes = ask_with(app, &Question::Endpoints, |bytes| serde_json::from_slice(bytes).ok()).await;
    nodes.push(own_endpoints(app));
    nodes.sort_by(|one, other| one.url.cmp(&other.url));
    nodes
}

/// How the nodes that answer fare with the archive.
pub(crate) async fn archives(app: &App) -> Vec<(NodeId, service::history::Health)> {
    let mut nodes = ask_all(app, &Question::Archive, own_archive).await;
    nodes.sort_by_key(|(node, _)| *node);
    nodes
}

fn own_archive(app: &App) -> (NodeId, service::history::Health) {
    (app.service.values().member().node, app.backups.health.lock().clone())
}

/// The callers that one node turns away, each with the reason.
pub(crate) type TurnedAway = (NodeId, Vec<(Caller, String)>);

/// The callers that are turned away by the nodes that answer.
pub(crate) async fn turned_away(app: &App) -> Vec<TurnedAway> {
    let mut nodes = ask_all(app, &Question::TurnedAway, own_turned_away).await;
    nodes.sort();
    nodes
}

fn own_turned_away(app: &App) -> TurnedAway {
    (app.service.values().member().node, app.service.peer_service().turned_away.list())
}

fn own_endpoints(app: &App) -> Endpoints {
    let mut endpoints = app.endpoints.clone();
    (endpoints.certificate_hosts, endpoints.certificate_pem) = app.settings.public_certificate();
    endpoints
}

fn own_warnings(app: &App) -> (NodeId, Vec<String>) {
    let mut warnings = app.settings.warnings();
    warnings.extend(app.service.findings().and_then(|findings| findings.warning.clone()));
    (app.service.values().member().node, warnings)
}

fn own_listeners(app: &App) -> (NodeId, Listeners) {
    (app.service.values().member().node, app.settings.listeners())
}

/// The answers of the other nodes, and this node's `own`.
async fn ask_all<T: DeserializeOwned>(app: &App, question: &Question, own: fn(&App) -> T) -> Vec<T> {
    let mut nodes = ask_with(app, question, |bytes| postcard::from_bytes(bytes).ok()).await;
    nodes.push(own(app));
    nodes
}

async fn ask_with<T>(app: &App, question: &Question, decode: fn(&[u8]) -> Option<T>) -> Vec<T> {
    app.service.ask_others(question, WAIT_MAX).await.iter().filter_map(|bytes| decode(bytes)).collect()
}

async fn own_stats(app: &App, selection: Selection) -> Result<Report, service::Error> {
    let service = app.service.clone();
    env::blocking(&*app.service.env, move || service.report_stats(&selection)).await
}

fn own_health(app: &App) -> Health {
    let certificates = app.settings.certificate_expiries().into_iter();
    Health {
        node: app.service.peer_service().status().node,
        is_ready: app.check_readiness().is_ok(),
        has_reload_failed: app.settings.has_reload_failed(),
        disk: disk_space(&app.backups.data_dir),
        certificates: certificates.map(|(listener, unix_s)| (listener.to_owned(), unix_s)).collect(),
    }
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(message).expect("text and numbers always serialize")
}

impl Reporter for App {
    fn report(self: Arc<Self>, question: Vec<u8>) -> BoxFuture<'static, Option<Vec<u8>>> {
        async move {
            Some(match postcard::from_bytes(&question).ok()? {
                Question::Stats(selection) => own_stats(&self, selection).await.ok()?.encode(),
                Question::Health => encode(&own_health(&self)),
                Question::Listeners => encode(&own_listeners(&self)),
                Question::Warnings => encode(&own_warnings(&self)),
                Question::Activity(viewer, task) => self.service.answer_activity(viewer, task).await,
                Question::Endpoints => serde_json::to_vec(&own_endpoints(&self)).ok()?,
                Question::TurnedAway => encode(&own_turned_away(&self)),
                Question::Archive => encode(&own_archive(&self)),
                Question::Checkup => serde_json::to_vec(&own_checkup(&self).await).ok()?,
                Question::Clock => encode(&self.service.env.unix_ms()),
                Question::OpenPorts => self.service.answer_open_ports()?,
            })
        }
        .boxed()
    }

    fn presence(&self) -> Presence {
        Presence {
            node: self.service.values().member().node,
            advertised: Advertised { resp: self.endpoints.redis.clone(), sentinel: self.endpoints.sentinel.clone() },
            serves_values: self.service.is_in_touch(Store::Values),
            serves_cache: self.service.is_in_touch(Store::Cache),
            is_stopping: self.is_draining.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use insidb_testkit::recorded;

    use super::{Endpoints, Health, Listeners, NodeId, Question, Report, TurnedAway};

    /// Nodes of the last release exchanged these bytes.
    #[test]
    fn recorded_reports_keep_their_bytes() {
        for (label, bytes) in recorded::messages("Report::") {
            let question = recorded::round_trip(&label, &bytes);
            let is_same = match label.as_str() {
                "TimedStats" => matches!(question, Question::Stats(_)),
                "Health" => matches!(question, Question::Health),
                "Listeners" => matches!(question, Question::Listeners),
                "Warnings" => matches!(question, Question::Warnings),
                "Activity" => matches!(question, Question::Activity(..)),
                "Endpoints" => matches!(question, Question::Endpoints),
                "TurnedAway" => matches!(question, Question::TurnedAway),
                "OpenPorts" => matches!(question, Question::OpenPorts),
                "Archive" => matches!(question, Question::Archive),
                "Checkup" => matches!(question, Question::Checkup),
                "Clock" => matches!(question, Question::Clock),
                _ => false,
            };
            assert!(is_same, "{label} {bytes:02x?}");
        }
        recorded::check::<Health>("Reported::Health");
        recorded::check::<(NodeId, Listeners)>("Reported::Listeners");
        recorded::check::<(NodeId, Vec<String>)>("Reported::Warnings");
        recorded::check::<TurnedAway>("Reported::TurnedAway");
        recorded::check::<(NodeId, service::findings::OpenPorts)>("Reported::OpenPorts");
        recorded::check::<(NodeId, service::history::Health)>("Reported::Archive");
        recorded::check::<u64>("Reported::Clock");
        for bytes in recorded::labelled("Reported::Checkup") {
            assert!(!serde_json::from_slice::<super::Checkup>(&bytes).unwrap().agreed.is_empty());
        }
        for mut bytes in recorded::labelled("Reported::TimedStats") {
            // The tenants come in the order of a hash table.
            let mut encoded = Report::decode(&bytes).unwrap().encode();
            bytes.sort_unstable();
            encoded.sort_unstable();
            assert_eq!(encoded, bytes);
        }
        for bytes in recorded::labelled("Reported::Activity") {
            assert_eq!(serde_json::from_slice::<api::activity::Activity>(&bytes).unwrap().nodes_answered, 1);
        }
        for bytes in recorded::labelled("Reported::Endpoints") {
            assert!(serde_json::from_slice::<Endpoints>(&bytes).unwrap().sentinel.is_some());
        }
    }
}
