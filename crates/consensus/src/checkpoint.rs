//! Checkpoints write the engine's in-memory changes to the disk. This frees memory and lets the log be purged.
//!
//! 1. Applying entries reports their size (`backpressure.rs`). A checkpoint is due after enough bytes, or after
//!    an interval with any change (`backpressure/policy.rs`).
//! 2. The `checkpointer` runs it on a separate thread (`source`). While the checkpoint is ahead of the incoming writes,
//!    it is throttled (`throttle`), so that those writes do not wait for the CPU and the disk.
//! 3. A checkpoint becomes durable only after the log is durable up to the same entry. A member can apply committed
//!    entries before its own log has synced them, and a store that is ahead of its log looks as if the log was lost.
//! 4. The checkpoint serves as Raft's snapshot. openraft is told of it, and purges the log up to there. The log keeps a
//!    tail for lagging members (`purge`), and the entries after a snapshot that is being sent (`log/pins.rs`).
//! 5. A member that keeps falling further behind is sent a snapshot instead (`slow_follower`).
//! 6. On a small volume checkpoints and the tail are smaller. While the disk is full, any change makes a checkpoint due, and the log's tail is purged too, because it may be
//!    what fills the disk.
//! 7. The `compactor` merges the files that checkpoints have written, in the background.
//!
//! The Raft log is the store's write-ahead log, so a write reaches the disk only once before its checkpoint.

pub(crate) mod cancellation;
pub(crate) mod checkpointer;
pub(crate) mod compactor;
mod purge;
pub(crate) mod slow_follower;
pub(crate) mod source;
pub(crate) mod throttle;
