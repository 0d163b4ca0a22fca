//! Logs every change of a group's leader. It is the first thing that an operator checks after writes have stalled.

use openraft::{Raft, async_runtime::watch::WatchReceiver as _};
use storage::Engine;

use crate::{apply::state_machine::Machine, types::TypeConfig};

/// Runs for as long as the group does.
pub(crate) async fn log_changes<E: Engine>(raft: Raft<TypeConfig, Machine<E>>, group: &'static str) {
    let mut metrics = raft.server_metrics();
    let mut known = None;
    loop {
        let (member, term, now) = {
            let now = metrics.borrow_watched();
            let term = now.vote.leader_id.term;
            (now.id, term, now.current_leader.map(|leader| (leader, term)))
        };
        if now != known {
            match (now, known) {
                (Some((leader, _)), _) if leader == member => tracing::info!(group, term, "this node leads"),
                (Some((leader, _)), _) => tracing::info!(group, %leader, term, "another node leads"),
                (None, Some((former, _))) => tracing::info!(group, %former, term, "the leader is lost; none is known"),
                (None, None) => {}
            }
            known = now;
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
