//! A member whose volume cannot hold a snapshot beside its store discards that store, and so needs space for only one copy.
//!
//! 1. A snapshot does not fit. A member that has no space for entries asks for one too, if the leader has less data. The member is [outgrown](Stage::Outgrown), and its node tells the leader.
//! 2. The leader makes it a learner, if the other voters are a quorum and no other member is being rebuilt.
//! 3. A snapshot whose own membership has that change proves that it is committed. If that one does not fit either, the node
//!    stops serving, and the member [discards](state::apply::Shared::discard) the tenants' data.
//! 4. The next snapshot fits, and the leader makes the member a voter again.
//!
//! The member keeps its log and its vote, so it forgets no promise. Meanwhile it accepts no entry, and so lacks the change of step 2: it can win
//! no election. The entries that it had already are applied without their commands.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A member is no longer outgrown when no snapshot has failed for this long. A new leader may have had the entries for it.
const OUTGROWN_TIME: Duration = Duration::from_secs(15);

/// How far a member's rebuild has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// It needs none.
    #[default]
    Whole,
    /// A snapshot has not fitted.
    Outgrown,
    /// Nor has one in which it is a learner.
    Demoted,
    /// It has discarded the tenants' data.
    Discarded {
        /// The index of its last entry, if a leader sends it the next ones instead of a snapshot.
        refused_after: Option<u64>,
    },
}

impl Stage {
    /// Whether the member's node may serve clients.
    pub fn serves(self) -> bool {
        matches!(self, Self::Whole | Self::Outgrown)
    }
}

/// One member's rebuild.
#[derive(Default)]
pub(crate) struct Rebuild(Mutex<State>);

#[derive(Default)]
struct State {
    stage: Stage,
    outgrown_at: Option<Instant>,
    may_discard: bool,
}

impl Rebuild {
    pub(crate) fn is_whole(&self) -> bool {
        self.0.lock().stage == Stage::Whole
    }

    pub(crate) fn is_discarded(&self) -> bool {
        matches!(self.0.lock().stage, Stage::Discarded { .. })
    }

    pub(crate) fn set(&self, stage: Stage) {
        *self.0.lock() = State { stage, ..State::default() };
    }

    /// Notes that a snapshot has not fitted.
    pub(crate) fn note_outgrown(&self, is_learner: bool) {
        let mut state = self.0.lock();
        if state.stage == Stage::Whole {
            tracing::warn!("a snapshot does not fit on the volume beside this node's store");
        }
        if !matches!(state.stage, Stage::Discarded { .. }) {
            state.stage = if is_learner { Stage::Demoted } else { Stage::Outgrown };
        }
        state.outgrown_at = Some(Instant::now());
    }

    /// Whether the member is a learner, and its node has stopped serving.
    pub(crate) fn may_discard(&self) -> bool {
        let state = self.0.lock();
        state.may_discard && state.stage == Stage::Demoted
    }

    /// Returns the stage. Unless a node [serves](Stage::serves) in it, `stop_serving` is called first, and says whether the store may be discarded.
    pub(crate) fn poll(&self, stop_serving: impl FnOnce() -> bool) -> Stage {
        let mut state = self.0.lock();
        let has_lapsed = state.outgrown_at.is_some_and(|at| at.elapsed() > OUTGROWN_TIME);
        if matches!(state.stage, Stage::Outgrown | Stage::Demoted) && has_lapsed {
            *state = State::default();
        }
        state.may_discard = !state.stage.serves() && stop_serving();
        let stage = state.stage;
        if let Stage::Discarded { refused_after } = &mut state.stage {
            *refused_after = None;
        }
        stage
    }

    /// Whether entries that follow the one at `previous` must be refused. Others do not fit the log, which tells the leader where that ends.
    pub(crate) fn refuses(&self, previous: Option<u64>, last: impl FnOnce() -> Option<u64>) -> bool {
        let Stage::Discarded { refused_after } = &mut self.0.lock().stage else { return false };
        let last = last();
        let fits = previous <= last;
        *refused_after = if fits { last } else { *refused_after };
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_learners_store_may_be_discarded_and_only_while_its_node_does_not_serve() {
        let rebuild = Rebuild::default();
        rebuild.note_outgrown(false);
        assert_eq!((rebuild.poll(|| unreachable!("a voter serves")), rebuild.may_discard()), (Stage::Outgrown, false));
        rebuild.note_outgrown(true);
        assert!(!rebuild.may_discard());
        assert_eq!((rebuild.poll(|| false), rebuild.may_discard()), (Stage::Demoted, false));
        assert_eq!((rebuild.poll(|| true), rebuild.may_discard()), (Stage::Demoted, true));
        tokio::time::sleep(2 * OUTGROWN_TIME).await;
        assert_eq!((rebuild.poll(|| true), rebuild.may_discard()), (Stage::Whole, false));
    }

    #[test]
    fn a_discarded_store_gets_no_entry_and_says_so_once() {
        let rebuild = Rebuild::default();
        assert!(!rebuild.refuses(Some(7), || Some(7)));
        rebuild.set(Stage::Discarded { refused_after: None });
        assert_eq!([6, 7, 8].map(|previous| rebuild.refuses(Some(previous), || Some(7))), [true, true, false]);
        let stages = [Some(7), None].map(|refused_after| Stage::Discarded { refused_after });
        assert_eq!([rebuild.poll(|| true), rebuild.poll(|| true)], stages);
    }
}
