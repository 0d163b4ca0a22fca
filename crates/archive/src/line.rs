//! Begins a line of the archive when a process starts. [`state::history::Lineage`] says why.

use std::sync::Arc;

use state::{applied::Applied, history::Step};
use tokio::time::sleep;

use crate::keeper::{Keeper, POLL_INTERVAL};

pub(crate) async fn begin(keeper: Arc<Keeper>) {
    while !matches!(keeper.note(Step::Branch(keeper.env().random_u64())).await, Ok(Ok(_))) {
        sleep(POLL_INTERVAL).await;
    }
    loop {
        if let Ok(Ok(applied)) = keeper.values.read(keeper.deadline()).await.map(|state| state.applied()) {
            keeper.branched_by.get_or_init(|| applied.point().index);
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Whether this process may store files in the line of a state.
pub(crate) fn may_store(keeper: &Keeper, applied: &Applied) -> bool {
    keeper.branched_by.get().is_some_and(|index| *index <= applied.point().index)
}
