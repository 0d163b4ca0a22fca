//! Raises the [feature level](crate::feature). Afterwards no member can be downgraded, because an older release refuses the newer
//! format of the data directory.

use crate::{
    applied::Applied,
    command::RaiseLevel,
    ids::Store,
    legacy::Rules,
    outcome::{Done, Rejection},
    rows::Abort,
};

/// Raises the feature level, and never lowers it. Refused if the membership has changed since the command was proposed.
pub(super) fn apply(next: &mut Applied, raise: RaiseLevel) -> Result<Done, Abort> {
    // The Cache's state needs a level of its own only from level 6 on.
    if next.store != Store::Values && !Rules::at(raise.level).has_cache_level {
        return Err(Rejection::WrongGroup.into());
    }
    if next.membership.as_ref().map(|membership| membership.position) != Some(raise.membership) {
        return Err(Rejection::MembersChanged.into());
    }
    next.feature_level = next.feature_level.max(raise.level);
    Ok(Done::Accepted)
}
