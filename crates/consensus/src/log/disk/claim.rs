//! Distinguishes the log of a member that has received nothing yet from a log that was lost and created again.
//!
//! A member that waits to be admitted has no entry and no vote, just like one that has lost its log. So it *claims* its
//! log first: it stores the vote of term 0, which openraft assumes for a log without a vote and which promises nothing.
//! From then on its log always holds a vote, and a log without one is not the original.

use std::io;

use openraft::storage::RaftLogStorage;

use super::DiskLog;
use crate::types::{MemberId, Vote};

impl DiskLog {
    /// Durably stores the vote of term 0, unless the log holds a vote. Call it before the group starts, and only for a
    /// member that has never answered a peer.
    ///
    /// # Errors
    /// When the log cannot be written.
    pub async fn claim(&self, member: MemberId) -> io::Result<()> {
        if self.is_claimed() { Ok(()) } else { self.clone().save_vote(&Vote::new(0, member)).await }
    }

    /// Whether the log holds a vote: that of [`DiskLog::claim`], or a later one.
    pub fn is_claimed(&self) -> bool {
        self.shared.live().vote.is_some()
    }
}
