//! Leader election: the rules that this crate adds to openraft's.
//!
//! openraft keeps lease promises only in memory, and assumes that disks and networks either work or fail outright.
//! These modules cover the remaining cases:
//!
//! 1. A member that starts with a vote in its log neither votes nor campaigns for one lease, because it may have
//!    promised a leader not to elect another (`vote_hold`).
//! 2. A leader sends heartbeats at a fixed interval, even if responses take longer than that (`heartbeat`).
//! 3. A leader that has lost its quorum stops sending for a while, so that another member can be elected
//!    (`leader_silence`).
//! 4. A leader whose disk has stalled transfers leadership to a member whose disk works (`disk_watchdog`).
//! 5. A leader that its followers cannot reach transfers leadership too (`unreachable_leader`).
//! 6. A leader transfers leadership before a graceful shutdown (`membership/transfer.rs`).
//! 7. After repeated elections, a member waits longer before it campaigns (`backoff`).
//! 8. On slow disks, a candidate waits for its voters' syncs, and nobody campaigns meanwhile (`slow_votes`).
//! 9. Each change of leader is logged (`leader_changes`).

pub(crate) mod backoff;
pub(crate) mod disk_watchdog;
pub(crate) mod heartbeat;
pub(crate) mod leader_changes;
pub(crate) mod leader_silence;
pub(crate) mod slow_votes;
pub(crate) mod unreachable_leader;
pub(crate) mod vote_hold;
