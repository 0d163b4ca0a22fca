//! The path of a command into the Raft log.
//!
//! 1. `group/submit.rs` finds the leader. On the leader it rejects, before proposing anything, commands that are known
//!    to fail: a condition that does not hold, a full disk (`disk_space.rs`), or full memory (`memory_limit`). A
//!    tenant's write also waits there while its scope is on `hold`.
//! 2. The command waits in one of the member's `queues`, unless that would exceed the `queue_limit`.
//! 3. On the leader, the `batcher` combines the waiting commands into one log entry. On a follower, `forward` sends
//!    them to the leader in one message. In both cases `fair_queue` shares the bytes fairly among scopes.
//! 4. If the storage engine holds too much data that no checkpoint has written yet, `backpressure.rs` delays the next
//!    entry.
//! 5. The entry is replicated, committed and applied (`apply.rs`). Then each caller gets the outcome of its own
//!    command.
//! 6. If the leader has changed and the command was certainly not appended, it returns to `submit`, which finds the new
//!    leader.
//!
//! Commands are batched because an entry needs one fsync, however many commands it holds. A batch forms while earlier
//! entries are in flight, and no timer waits for it to fill, so an idle group adds no delay.

mod appointments;
mod batcher;
mod fair_queue;
pub(crate) mod forward;
pub(crate) mod hold;
pub(crate) mod memory_limit;
pub(crate) mod pending_command;
mod queue_limit;
pub(crate) mod queues;
