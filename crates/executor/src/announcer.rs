//! Tells the other nodes of this node's [subscriptions](pubsub::Remote).

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use commands::channels::Kind;
use peer::message::{Ask, Opaque, Told};
use pubsub::Changes;
use state::{feature::Feature, ids::ScopeId};
use timing::DOWN_AFTER;
use tokio::time::timeout;

use crate::{
    Executor,
    wire::{self, Message},
};

/// The longest pause between announcements, while the node has subscribers and peers.
const INTERVAL: Duration = DOWN_AFTER.checked_div(3).expect("the divisor is not 0");
const WAIT_MAX: Duration = Duration::from_millis(200);

/// Announces until the executor is dropped.
pub(crate) async fn run(executor: Weak<Executor>, changes: Arc<Changes>) {
    let (mut number, mut has_subscribers) = (0, false);
    loop {
        match has_subscribers {
            true => drop(timeout(INTERVAL, changes.await_any()).await),
            false => changes.await_any().await,
        }
        let Some(executor) = executor.upgrade() else { return };
        let (peers, process) = (executor.service.peer_service(), executor.info.run_id);
        let (announcement, version) = changes.next(process, number);
        let ask = Ask::Execute(Opaque(wire::encode(&Message::Subscriptions(announcement))));
        let replies =
            if peers.has(Feature::Subscriptions) { peers.ask_others(&ask, WAIT_MAX).await } else { Vec::new() };
        let has_missed =
            |told: &Told| matches!(told, Told::Executed(Opaque(bytes)) if postcard::from_bytes(bytes) == Ok(false));
        if changes.take_gap() || replies.iter().any(has_missed) {
            number = 0;
            executor.hubs.note_all();
        } else {
            number += 1;
            version.into_iter().for_each(|version| changes.confirm(version));
        }
        has_subscribers = !executor.hubs.is_empty();
    }
}

impl Executor {
    /// The reply to a `PUBLISH`. As in Redis Cluster, a cluster client gets the receivers on this node only.
    pub fn count_receivers(&self, scope: ScopeId, (kind, channel): (Kind, &[u8]), is_cluster_client: bool) -> usize {
        let elsewhere = if is_cluster_client { 0 } else { self.hubs.remote.receivers(scope, kind, channel) };
        elsewhere + self.hubs.receivers(scope, kind, channel)
    }
}
