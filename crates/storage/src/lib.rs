//! Storage engines: ordered byte maps with atomic transactions, in memory ([`memory`]) and durable ([`disk`]).
//!
//! This crate knows nothing of tenants, quotas or Raft. The `state` crate defines what the rows mean.

mod bytes;
pub mod disk;
pub mod engine;
pub mod fs;
mod keys;
pub mod memory;
mod movable_lock;
mod overlay;
mod tree;
pub mod volume;

pub use disk::DiskEngine;
pub use engine::{
    Backlog, Bytes, Engine, Error, KeyRange, Pause, Prefetched, Read, Result, Row, Snapshot, Staged, Transaction,
    Urgency, View,
};
pub use memory::MemoryEngine;
pub use overlay::Overlay;
