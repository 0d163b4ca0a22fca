//! Linearizable reads on any member: a read sees everything that was acknowledged before it began.
//!
//! 1. A leader with a valid lease reads its own state, without contacting its peers or openraft (`lease_read` lists the
//!    conditions).
//! 2. Otherwise the leader asks openraft for a read index (`group/linearizable.rs`), under its lease or after a quorum
//!    round. A lease is not trusted after a suspension of the machine. openraft gives no read index before the first
//!    entry of the leader's term is committed, nor during a leadership transfer.
//! 3. A follower asks the leader for the read index (`follower`). Reads that arrive while a request is in flight share
//!    the next request, because the leader may have answered the current one before they began. If the leader changes,
//!    the request is abandoned and the new leader is asked.
//! 4. The read waits until this member has applied the read index, and then reads the member's own state. A member with
//!    a full disk may not get there for hours, so it returns an error and the caller tries another member.

pub(crate) mod follower;
pub(crate) mod lease_read;
pub(crate) mod quiet_period;
