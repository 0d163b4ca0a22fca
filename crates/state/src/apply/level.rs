//! Feature levels: which commands the log may hold, so that every member can read it.
//!
//! A member stops at a command that it does not know. So what came later than the first release is proposed only from the
//! level on that it came with, and the level is raised only when every member knows it. From then on no member goes back
//! to a release that knows less: such a release refuses its data directory, whose format is newer.

use crate::{
    applied::Applied,
    command::RaiseLevel,
    ids::Keyspace,
    outcome::{Done, Rejection},
    rows::Stop,
};

/// Raises the level, or leaves it where it is as high.
pub(super) fn apply(next: &mut Applied, raise: RaiseLevel) -> Result<Done, Stop> {
    if next.keyspace != Keyspace::Values {
        return Err(Rejection::WrongGroup.into());
    }
    if next.membership.as_ref().map(|membership| membership.position) != Some(raise.membership) {
        return Err(Rejection::MembersChanged.into());
    }
    next.feature_level = next.feature_level.max(raise.level);
    Ok(Done::Accepted)
}
