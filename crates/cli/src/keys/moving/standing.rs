//! Finds out what the cluster in `--to` has to do with a tenant's move, before anything is changed.

use insidb_client::moves::{MoveState, MoveStatus, MoveStep};

use super::{Cluster, stopped};
use crate::failure::{Exit, Failure};

/// Where a move stands at the cluster in `--to`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// The move has not begun, or is still to be decided there.
    Open,
    /// The cluster is the move's target, and has taken over.
    TakenOver,
    /// The cluster was restored or recovered from the move's target, as of a time after the takeover.
    Restored,
}

impl Standing {
    /// Refuses a cluster that the move cannot go on with. `here` is the source's status, and `there` that cluster's.
    pub(super) async fn find(
        target: &Cluster,
        here: &MoveStatus,
        there: &MoveStatus,
        aborts: bool,
    ) -> Result<Self, Failure> {
        if here.cluster_id == there.cluster_id {
            return Err(Failure::usage("the source and the target are the same cluster", "check --to and --admin-url"));
        }
        let Some((cluster, number)) = move_id(here) else { return Ok(Self::Open) };
        let (is_target, is_moved) = (cluster == there.cluster_id, here.state == Some(MoveState::Moved));
        // A restored copy of the source has the same move as the source.
        let may_be_copy = is_restored(&there.cluster_id) && there.move_id != here.move_id;
        let has_tenant = there.key_uuid.is_some() && there.state != Some(MoveState::Arriving);
        if has_tenant && here.state != Some(MoveState::Leaving) && (is_target || may_be_copy) {
            // A backup has the record of each takeover. Since nothing arrives there, this cancels nothing.
            let id = format!("{}:{number}", there.cluster_id);
            if target.step(MoveStep::Cancel, |step| step.move_id = Some(id)).await?.has_taken_over {
                return Ok(if is_target { Self::TakenOver } else { Self::Restored });
            }
        }
        let last_copy = "this is its last copy: --abort --force serves it as of the move";
        if !is_target {
            let message = format!("the API key is moving or has moved to another cluster, with the id {cluster}");
            let hint = "name that cluster's profile with --to, or that of a cluster that was restored from a backup taken \
                after the move";
            Err(stopped(message, hint, Exit::Refused))
        } else if is_moved && there.key_uuid.is_none() {
            let hint = format!("if it has not moved on from there, {last_copy}");
            Err(stopped("the API key has moved, and was then deleted at the target", &hint, Exit::Refused))
        } else if is_moved && !aborts {
            let hint = format!("if the target has no newer backup, {last_copy}");
            Err(stopped("the API key has moved, but the target does not have it as of that move", &hint, Exit::Refused))
        } else {
            Ok(Self::Open)
        }
    }
}

/// Refuses to replace the relay that the target has admitted for a later move of the tenant.
pub(super) fn check_no_later_move(here: &MoveStatus, there: &MoveStatus) -> Result<(), Failure> {
    let number = move_id(here).filter(|_| here.state == Some(MoveState::Moved)).map(|(_, number)| number);
    if number.is_some_and(|number| there.last_takeover > Some(number)) {
        let hint = "point this cluster's clients at the target, and delete the API key here";
        return Err(stopped("the API key has left the target, and has come back by another move", hint, Exit::Refused));
    }
    Ok(())
}

/// The target and the number of the source's move.
fn move_id(here: &MoveStatus) -> Option<(&str, u64)> {
    let (cluster, number) = here.move_id.as_ref()?.split_once(':')?;
    Some((cluster, number.parse().ok()?))
}

/// A founded cluster has a UUID of version 4 for its id, and a restored or recovered one has another version.
fn is_restored(cluster_id: &str) -> bool {
    cluster_id.split('-').nth(2).is_some_and(|group| !group.starts_with('4'))
}
