//! Checks at startup that a group's log and state are consistent.
//!
//! 1. The state reflects the log up to its applied entry, and the log must hold all later entries. So the log must
//!    either contain the applied entry, or be purged exactly up to it.
//! 2. A checkpoint becomes durable only after the log is durable up to the same entry (`checkpoint.rs`). Otherwise the
//!    state could be ahead of its log, because openraft applies committed entries before this member's log has synced
//!    them.
//! 3. Installing a snapshot puts the state ahead of the log until the log is purged. So the log first records the
//!    snapshot's position as committed. If a crash leaves the state ahead with that record present, the purge is
//!    completed now. If it leaves only the record, the record is discarded.
//! 4. In any other case the log or the store was lost, or one of them is an older copy. Votes may have been lost with
//!    the log, so the member refuses to start.

use openraft::{
    entry::RaftPayload,
    storage::{RaftLogReader, RaftLogStorage},
};
use state::{applied::Applied, ids::Position};

use super::options::Options;
use crate::{
    apply::decode_applied,
    types::{MemberId, TypeConfig, Vote, log_id, position},
};

/// Refuses a store that was copied from another node, with which this member would wait forever to be elected. A member
/// that has voted for itself must appear in the membership of its state or of a later log entry. The state alone is not
/// enough, because it may be a snapshot from before the member joined.
pub(crate) async fn check_that_state_is_ours<L: RaftLogStorage<TypeConfig>>(
    options: &Options,
    applied: &Applied,
    vote: Option<&Vote>,
    log: &mut L,
) -> Result<(), String> {
    let (_, stored) = decode_applied(applied).map_err(|error| error.to_string())?;
    let membership = stored.membership();
    let has_campaigned = vote.is_some_and(|vote| vote.leader_id.voted_for == options.member);
    if !has_campaigned || membership.nodes().next().is_none() || membership.get_node(&options.member).is_some() {
        return Ok(());
    }
    let begin = applied.position.map_or(0, |position| position.index + 1);
    let is_named = names(log, begin, options.member)
        .await
        .map_err(|error| format!("cannot read the log of the {} group: {error}", options.name()))?;
    if is_named {
        return Ok(());
    }
    Err(format!(
        "the store of the {} group is another node's: it does not know member {}. Put back this node's own store, or \
         rebuild the node",
        options.name(),
        options.member
    ))
}

/// Whether a membership in the log from `begin` on names the member.
async fn names<L: RaftLogStorage<TypeConfig>>(log: &mut L, begin: u64, member: MemberId) -> std::io::Result<bool> {
    let state = log.get_log_state().await?;
    let begin = begin.max(state.last_purged_log_id.map_or(0, |purged| purged.index + 1));
    let end = state.last_log_id.map_or(0, |last| last.index + 1);
    let mut reader = log.get_log_reader().await;
    for index in begin..end {
        let entries = RaftLogReader::<TypeConfig>::try_get_log_entries(&mut reader, index..=index).await?;
        let mut memberships = entries.iter().filter_map(|entry| entry.payload.get_membership());
        if memberships.any(|membership| membership.get_node(&member).is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Checks that the log continues where the state ends, and completes a snapshot installation that a crash interrupted.
pub(crate) async fn join_log_and_state<L: RaftLogStorage<TypeConfig>>(
    name: &str,
    log: &mut L,
    applied: Option<Position>,
) -> Result<(), String> {
    match join(log, applied).await.map_err(|error| format!("cannot read the log of the {name} group: {error}"))? {
        Found::Joined => Ok(()),
        Found::LogBeginsTooLate => Err(format!(
            "the log of the {name} group begins behind what the store holds: the store was lost or is an older copy. \
             Restore log and store from the same backup, or rebuild this node"
        )),
        Found::LogEndsTooEarly => Err(format!(
            "the log of the {name} group ends before what the store holds: the log was lost or is an older copy. \
             Restore log and store from the same backup, or rebuild this node"
        )),
    }
}

enum Found {
    Joined,
    LogBeginsTooLate,
    LogEndsTooEarly,
}

async fn join<L: RaftLogStorage<TypeConfig>>(log: &mut L, applied: Option<Position>) -> std::io::Result<Found> {
    let purged = log.get_log_state().await?.last_purged_log_id.as_ref().map(position);
    let noted = log.read_committed().await?.as_ref().map(position);
    let index = |position: Option<Position>| position.map(|position| position.index);
    if purged != applied && index(purged) >= index(applied) {
        return Ok(Found::LogBeginsTooLate);
    }
    if let Some(applied) = applied
        && !holds(log, applied).await?
    {
        if noted < Some(applied) {
            return Ok(Found::LogEndsTooEarly);
        }
        tracing::info!(
            index = applied.index,
            "a snapshot was installed before the last end: purging the log behind it"
        );
        log.truncate_after(purged.map(log_id)).await?;
        log.purge(log_id(applied)).await?;
    }
    if let Some(noted) = noted
        && !holds(log, noted).await?
    {
        // The committed position belongs to a snapshot that was never installed, so reset it.
        log.save_committed(applied.map(log_id)).await?;
    }
    Ok(Found::Joined)
}

/// Whether the log has this very entry, or was purged up to it or past it.
async fn holds<L: RaftLogStorage<TypeConfig>>(log: &mut L, at: Position) -> std::io::Result<bool> {
    let purged = log.get_log_state().await?.last_purged_log_id.as_ref().map(position);
    if let Some(purged) = purged.filter(|purged| purged.index >= at.index) {
        return Ok(purged == at || purged.index > at.index);
    }
    let mut reader = log.get_log_reader().await;
    let entries = RaftLogReader::<TypeConfig>::try_get_log_entries(&mut reader, at.index..=at.index).await?;
    Ok(entries.first().is_some_and(|entry| position(&entry.log_id) == at))
}

/// Returns the vote in the log, or `None` if this member has never voted. The vote that only claims a log
/// (`log/disk/claim.rs`) does not count.
pub(crate) async fn vote<L: RaftLogStorage<TypeConfig>>(
    options: &Options,
    log: &mut L,
) -> Result<Option<Vote>, String> {
    let mut reader = log.get_log_reader().await;
    let vote = RaftLogReader::<TypeConfig>::read_vote(&mut reader).await;
    let vote = vote.map_err(|error| format!("cannot read the vote of the {} group: {error}", options.name()))?;
    Ok(vote.filter(|vote| *vote != Vote::new(0, options.member)))
}
