//! Detects a leader whose log contradicts the entries that this member has committed.
//!
//! Raft guarantees that a leader has every committed entry, and openraft relies on it: otherwise it would truncate
//! committed entries, or panic. The guarantee fails if one member was started twice, from a copy or an older version of
//! its data directory. Two groups can then commit different entries, and one may send to a member of the other. That
//! member stops with an error before it accepts any of them, because only the operator knows which history is the right
//! one.
//!
//! 1. Terms never decrease along a log. So a received entry, or the one preceding an append, contradicts this member's
//!    last applied entry in three cases: another term at the same index, a lower term at a higher index, or a higher
//!    term at a lower index. Logs that agree in all terms are distinguished only by their state hashes.
//! 2. A contradiction alone proves nothing, because a deposed leader may lack entries that were committed later. So
//!    openraft's core is asked, atomically, whether the sender's vote is current and which entry was committed last.
//!    Votes never decrease.

use openraft::async_runtime::watch::WatchReceiver as _;
use state::ids::Position;
use storage::Engine;

use crate::{
    group::Group,
    types::{LogId, TypeConfig, Vote, position},
};

/// Whether a log that holds `sent` cannot hold `applied`.
fn contradicts(applied: Position, sent: Position) -> bool {
    match sent.index.cmp(&applied.index) {
        std::cmp::Ordering::Less => sent.term > applied.term,
        std::cmp::Ordering::Equal => sent.term != applied.term,
        std::cmp::Ordering::Greater => sent.term < applied.term,
    }
}

/// The first of these entries that contradicts `applied`.
fn first_contradiction(applied: Option<Position>, sent: impl Iterator<Item = LogId>) -> Option<Position> {
    let applied = applied?;
    sent.map(|id| position(&id)).find(|sent| contradicts(applied, *sent))
}

impl<E: Engine> Group<E> {
    /// Whether the log ids `sent` by a current leader contradict this member's committed entries. If so, the member has
    /// been told to stop, and must accept nothing from that leader.
    pub(crate) async fn contradicts_committed(&self, vote: &Vote, sent: impl Iterator<Item = LogId>) -> bool {
        let applied = self.raft().metrics().borrow_watched().last_applied.as_ref().map(position);
        let Some(found) = first_contradiction(applied, sent) else { return false };
        let vote = *vote;
        let ask = move |state: &openraft::RaftState<TypeConfig>| {
            (vote >= *state.vote_ref(), state.local_committed().copied())
        };
        let known = self.raft().with_raft_state(ask).await;
        // If openraft has stopped, it accepts no entries anyway.
        let Ok((is_leader, committed)) = known else { return false };
        let committed = committed.as_ref().map(position).filter(|committed| contradicts(*committed, found));
        let Some(committed) = committed.filter(|_| is_leader) else { return false };
        self.stop_with(format!(
            "the leader's log has term {} at index {}, this member's has term {} at index {}, and has committed that: this \
             data directory is a copy or an older state of one that is in use, or the leader's is. Keep the one that holds \
             what was acknowledged; move the other away and start with an empty one, which joins as a new node",
            found.term, found.index, committed.term, committed.index,
        ));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_that_do_not_grow_along_the_log_tell_of_another_one() {
        let applied = Position { term: 3, index: 7 };
        for (term, index, expected) in [
            (3, 7, false),
            (2, 7, true),
            (4, 7, true),
            (3, 8, false),
            (4, 8, false),
            (2, 8, true),
            (3, 6, false),
            (1, 6, false),
            (4, 6, true),
        ] {
            assert_eq!(contradicts(applied, Position { term, index }), expected, "term {term} at {index}");
        }
    }
}
