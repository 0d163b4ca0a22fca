//! Announces changes of the master, and new Sentinels, in the words of Redis Sentinel.
//!
//! A node that is out of touch hears of no change. It disconnects its subscribers, because node-redis listens to only one Sentinel.

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use service::Service;
use state::ids::{NodeId, Store};
use tokio::sync::{broadcast, watch};

use crate::{
    master::Node,
    replies::{run_id, split},
    roster::Roster,
};

const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// A subscriber that is further behind, in changes, is disconnected.
const BACKLOG_MAX: usize = 16;

/// The channel and the text of each message about one change. Without any, the subscribers are disconnected.
pub(crate) type Messages = Arc<[(&'static str, String)]>;

pub(crate) struct Events {
    messages: broadcast::Sender<Messages>,
    /// The master that was last announced.
    master: watch::Sender<Option<NodeId>>,
}

impl Default for Events {
    fn default() -> Self {
        Self { messages: broadcast::Sender::new(BACKLOG_MAX), master: watch::Sender::new(None) }
    }
}

impl Events {
    pub(crate) fn subscribe(&self) -> broadcast::Receiver<Messages> {
        self.messages.subscribe()
    }

    pub(crate) async fn await_master_other_than(&self, node: NodeId) {
        // This holds the sender, so the wait cannot fail.
        drop(self.master.subscribe().wait_for(|master| *master != Some(node)).await);
    }

    /// Never returns.
    pub(crate) async fn announce(&self, service: &Service, roster: &Roster, names: &[String]) {
        let (mut last, mut sentinels) = (None::<Node>, BTreeSet::new());
        let (mut timer, mut was_in_touch) = (service.timer(CHECK_INTERVAL), false);
        loop {
            timer.wait(service.rest_from_peers()).await;
            if mem::replace(&mut was_in_touch, service.is_in_touch(Store::Values)) && !was_in_touch {
                drop(self.messages.send(Messages::default()));
            }
            let view = roster.view();
            let Some(master) = &view.master else { continue };
            let new = split(&master.presence.advertised.resp);
            let mut messages = Vec::new();
            if let Some(old) = last.as_ref().map(|last| split(&last.presence.advertised.resp)).filter(|old| *old != new)
            {
                tracing::info!(master = master.presence.advertised.resp, "sentinel announces another master");
                messages.extend(names.iter().flat_map(|name| switch(name, old, new)));
            }
            for Node { presence, .. } in view.sentinels().filter(|node| sentinels.insert(node.presence.node)) {
                let (id, (host, port)) = (run_id(presence.node), split(&presence.advertised.sentinel));
                let text = |name| format!("sentinel {id} {host} {port} @ {name} {} {}", new.0, new.1);
                messages.extend(names.iter().map(|name| ("+sentinel", text(name))));
            }
            if !messages.is_empty() {
                // Sending fails only if there is no subscriber.
                drop(self.messages.send(messages.into()));
            }
            self.master.send_replace(Some(master.presence.node));
            last = Some(master.clone());
        }
    }
}

/// Some clients move only on `+switch-master`, and node-redis does not hear that one.
fn switch(name: &str, (old_host, old_port): (&str, u16), (host, port): (&str, u16)) -> [(&'static str, String); 3] {
    let (old, new) = (format!("{old_host} {old_port}"), format!("{host} {port}"));
    [
        ("+sdown", format!("master {name} {old}")),
        ("+switch-master", format!("{name} {old} {new}")),
        ("+slave", format!("slave {old_host}:{old_port} {old} @ {name} {new}")),
    ]
}
