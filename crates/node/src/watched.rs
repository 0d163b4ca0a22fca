//! Makes every node keep the history of the scopes that are watched on any node, so that a watcher can resume anywhere.
//!
//! A node announces a scope before its first watcher starts, and then announces all its watched scopes every second, for
//! the sake of nodes that have restarted. A lost announcement is safe: a watcher that resumes on that node gets a reset.

use std::{sync::Arc, time::Duration};

use consensus::Group;
use feed::History;
use futures_util::future::join_all;
use peer::message::{Ask, Told};
use state::{
    Fault,
    ids::{ScopeId, Store},
};
use storage::Engine;
use tokio::time::sleep;

use crate::cluster::Cluster;

/// The interval between announcements.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long an announcement waits for a node. A new watcher waits as long.
const WAIT_MAX: Duration = Duration::from_millis(200);

/// Announces this node's watched scopes, and drops unused histories. Never returns.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    loop {
        sleep(INTERVAL).await;
        let in_cache = cluster.cache.load_full().map(|cache| cache.group.feed().sweep()).unwrap_or_default();
        for (store, scopes) in [(Store::Values, cluster.values.feed().sweep()), (Store::Cache, in_cache)] {
            if !scopes.is_empty() {
                cluster.ask_others(&Ask::Watched { store, scopes }, WAIT_MAX).await;
            }
        }
    }
}

/// Returns the scope's history in `group`, once the other nodes keep one too.
pub(crate) async fn begin<E: Engine>(
    cluster: &Cluster,
    group: &Group<E>,
    scope: ScopeId,
) -> Result<Arc<History>, Fault> {
    let history = keep(group, scope).await?;
    if !history.has_cursors() {
        let store = group.local().store();
        cluster.ask_others(&Ask::Watched { store, scopes: vec![scope] }, WAIT_MAX).await;
    }
    Ok(history)
}

/// Answers another node's announcement.
pub(crate) async fn note(cluster: &Cluster, store: Store, scopes: Vec<ScopeId>) -> Told {
    match (store, cluster.cache.load_full()) {
        (Store::Values, _) => keep_all(&cluster.values, scopes).await,
        (Store::Cache, Some(cache)) => keep_all(&cache.group, scopes).await,
        (Store::Cache, None) => {}
    }
    Told::Done
}

async fn keep_all<E: Engine>(group: &Group<E>, scopes: Vec<ScopeId>) {
    // A state that cannot be read stops the node when it next applies an entry.
    join_all(scopes.into_iter().map(|scope| keep(group, scope))).await;
}

async fn keep<E: Engine>(group: &Group<E>, scope: ScopeId) -> Result<Arc<History>, Fault> {
    group.feed().watch(scope, || Ok(group.local().usage(scope)?.revision)).await
}
