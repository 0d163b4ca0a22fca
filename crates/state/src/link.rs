//! Lets a command be proposed on the condition that an earlier one, which is still in flight, is applied first.
//!
//! Commands with links form a *chain*. Their proposer has run each on one view, and on the writes of those before it. The scope's account
//! remembers the chain's *tip*. Any other change of a key raises the scope's revision, and so ends the chain.

use serde::{Deserialize, Serialize};

/// A command's place in a chain. It needs feature level 11. The order of the fields is the format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// Names the command. No other has the same.
    pub token: u64,
    /// The state that its proposer has assumed.
    pub after: After,
    /// If this is set, the command is refused in any other state, and from this time on. Otherwise it is applied, and ends the chain.
    pub required_until_ms: Option<u64>,
}

/// The state of a scope before a [`Link`]. The order of the variants is the format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum After {
    /// It has this revision.
    View(u64),
    /// It is as the link with this token has left it.
    Link(u64),
}

/// The last link that has found the state that its proposer assumed, and has changed only its own keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tip {
    pub(crate) token: u64,
    /// The scope's revision after it.
    pub(crate) revision: u64,
}

impl Link {
    /// Whether a scope with this tip and revision is in the assumed state.
    pub(crate) fn follows(self, tip: Option<Tip>, revision: u64) -> bool {
        match self.after {
            After::View(assumed) => assumed == revision,
            After::Link(token) => tip == Some(Tip { token, revision }),
        }
    }
}
