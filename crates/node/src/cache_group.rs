//! This node's part of the cache group: which generation it belongs to, and under which member id.
//!
//! The cache group keeps its Raft log and votes in memory. A member that has lost them must never return under the same
//! id, and a group that has lost its majority must be replaced by a new, empty *generation*. The durable `values` group
//! decides both, in its registry. `state::registry` has the rules, and `ARCHITECTURE.md` numbers them under "The
//! volatile group".
//!
//! 1. `driver` polls the registry and this node's member.
//! 2. `decide` chooses the next step, as a pure function.
//! 3. `member` starts a member of a generation.
//! 4. `suspicion` decides when a generation is abandoned (rule 6).
//! 5. `relay` carries the members' messages around a failed link, which can save the generation.

pub(super) mod decide;
pub(super) mod driver;
mod member;
#[cfg(test)]
mod model;
pub(super) mod relay;
pub(super) mod suspicion;

use std::sync::atomic::{AtomicU32, Ordering};

use consensus::{Error, Group};
use state::{
    command::{Command, RaiseLevel},
    outcome::Outcome,
};
use storage::memory::MemoryEngine;
use tokio::time::Instant;

/// This node's member of the running generation.
pub struct Cache {
    /// The generation number, which clients see in the `X-InsiDB-Cache-Generation` header.
    pub generation: u64,
    /// The generation's Raft group.
    pub group: Group<MemoryEngine>,
    /// The highest feature level that the generation is known to have committed.
    level: AtomicU32,
}

impl Cache {
    /// Whether the generation may lack the cluster's feature level. It would then apply a write by the rules of an earlier release.
    #[inline]
    pub fn may_lack(&self, level: u32) -> bool {
        self.level.load(Ordering::Acquire) < level
    }

    /// Raises the generation to the cluster's feature level.
    ///
    /// # Errors
    /// As [`Group::submit`].
    pub async fn raise_to(&self, level: u32, deadline: Instant) -> Result<(), Error> {
        while self.may_lack(level) && !self.group.local().applied().is_ok_and(|it| it.feature_level >= level) {
            let applied = self.group.read(deadline).await?.applied().or(Err(Error::Stopped))?;
            let membership = applied.membership.ok_or(Error::NoLeader)?.position;
            // The command is refused if the membership has changed since the read.
            let raise = Command::RaiseLevel(RaiseLevel { level, membership });
            if let Outcome::Done(_) = self.group.submit(raise, deadline).await? {
                break;
            }
        }
        self.level.fetch_max(level, Ordering::Release);
        Ok(())
    }
}
