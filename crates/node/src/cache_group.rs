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

use consensus::Group;
use storage::memory::MemoryEngine;

/// This node's member of the running generation.
pub struct Cache {
    /// The generation number, which clients see in the `X-InsiDB-Cache-Generation` header.
    pub generation: u64,
    /// The generation's Raft group.
    pub group: Group<MemoryEngine>,
}
