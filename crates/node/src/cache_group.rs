//! The cache group on this node: which generation this process belongs to, and as what.
//!
//! A Raft member that forgot its vote and its log must never come back as itself. A group that lost its majority must
//! be declared lost by somebody who can know it. That somebody is the `values` group (`ARCHITECTURE.md`, the volatile
//! group; the rules themselves are in `state::registry`).
//!
//! 1. [`driver`] looks at the registry and at this node's member, again and again.
//! 2. [`decide`] says what to do next, as a pure function.
//! 3. [`member`] starts members of a generation.
//! 4. [`suspicion`] says when a generation is given up (rule 6).

pub(super) mod decide;
pub(super) mod driver;
mod member;
#[cfg(test)]
mod model;
pub(super) mod suspicion;

use consensus::Group;
use storage::memory::MemoryEngine;

/// This node's member of the running generation.
pub struct Cache {
    /// The generation's number: what `X-InsiDB-Cache-Generation` says.
    pub generation: u64,
    /// Its group.
    pub group: Group<MemoryEngine>,
}
