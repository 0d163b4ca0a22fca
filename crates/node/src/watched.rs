//! Makes every node keep the history of the scopes that are watched on any node, so that a watcher can resume anywhere.
//!
//! A node announces a scope before its first watcher starts, and then announces all its watched scopes every second, for
//! the sake of nodes that have restarted. A lost announcement is safe: a watcher that resumes on that node gets a reset.

use std::{sync::Arc, time::Duration};

use consensus::{Group, Rest};
use feed::History;
use futures_util::future::join_all;
use peer::message::{Ask, Told};
use state::{
    Fault,
    ids::{ScopeId, Store},
};
use storage::Engine;

use crate::cluster::Cluster;

/// The interval between announcements.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long an announcement waits for a node. A new watcher waits as long.
const WAIT_MAX: Duration = Duration::from_millis(200);

/// Announces this node's watched scopes, and drops unused histories. Never returns.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let mut timer = cluster.timer(INTERVAL);
    loop {
        timer.wait(Rest::Never).await;
        let cache = cluster.cache.load_full().map(|cache| (Store::Cache, cache.group.feed().clone()));
        for (store, feed) in [(Store::Values, cluster.values.feed().clone())].into_iter().chain(cache) {
            let (scopes, prefixes) = (feed.sweep(), feed.sweep_prefixes());
            if !scopes.is_empty() {
                cluster.ask_others(&Ask::Watched { store, scopes }, WAIT_MAX).await;
            }
            announce_prefixes(&cluster, store, prefixes).await;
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

/// Tells the other nodes of watchers who need whole values.
pub(crate) async fn announce_prefixes(cluster: &Cluster, store: Store, prefixes: Vec<(ScopeId, Vec<u8>)>) {
    if !prefixes.is_empty() {
        cluster.ask_others(&Ask::WatchedPrefixes(store, prefixes), WAIT_MAX).await;
    }
}

/// Answers another node's announcement of scopes, each perhaps with a prefix.
pub(crate) async fn note(cluster: &Cluster, store: Store, watched: Vec<(ScopeId, Option<Vec<u8>>)>) -> Told {
    match (store, cluster.cache.load_full()) {
        (Store::Values, _) => keep_all(&cluster.values, watched).await,
        (Store::Cache, Some(cache)) => keep_all(&cache.group, watched).await,
        (Store::Cache, None) => {}
    }
    Told::Done
}

async fn keep_all<E: Engine>(group: &Group<E>, watched: Vec<(ScopeId, Option<Vec<u8>>)>) {
    join_all(watched.into_iter().map(|(scope, prefix)| async move {
        // A state that cannot be read stops the node when it next applies an entry.
        if let (Ok(history), Some(prefix)) = (keep(group, scope).await, prefix) {
            history.prefixes.keep(&prefix);
        }
    }))
    .await;
}

async fn keep<E: Engine>(group: &Group<E>, scope: ScopeId) -> Result<Arc<History>, Fault> {
    group.feed().watch(scope, || Ok(group.local().usage(scope)?.revision)).await
}
