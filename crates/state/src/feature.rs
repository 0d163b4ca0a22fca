//! Feature levels, and the features that the last release lacks.
//!
//! A node stops at a command that it cannot decode, and diverges if it applies one differently. So a feature is used only once the
//! cluster has its level, and the level rises only when every member supports it. A released level never changes.
//!
//! A node serves clients and runs jobs only from [`BASE_LEVEL`] on. Lower levels concern only the replay of old logs, whose
//! rules are in `legacy/rules.rs`.

/// The level of a new state, before its log raises it.
pub const FIRST_LEVEL: u32 = 1;
/// The level of the last release.
pub const BASE_LEVEL: u32 = 10;
/// The highest level that this release supports.
pub const FEATURE_LEVEL: u32 = 11;

/// A command, a message or a rule of the state machine that the last release lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Feature {
    /// Every revoked secret is remembered, tenants are suspended, and passwords have random salts.
    Credentials,
    /// Nodes refuse peers that send plain text.
    PeerEncryption,
    /// A restore of absent keys that resumes an earlier one counts only its own keys.
    RestoreCounts,
    /// Members report their volumes and may discard their stores, a flush takes any number of keys, a restore pins the history, and restored hashes expire.
    Volume,
    /// Commands have [links](crate::link).
    Chains,
    /// The proposer of an eviction names its victims, and nodes tell each other which keys are in use.
    Victims,
    /// Nodes announce their subscriptions, and show cluster clients each node as a master.
    Subscriptions,
}

impl Feature {
    /// The lowest level that has the feature.
    #[inline]
    pub const fn level(self) -> u32 {
        match self {
            Self::Credentials
            | Self::PeerEncryption
            | Self::RestoreCounts
            | Self::Volume
            | Self::Chains
            | Self::Victims
            | Self::Subscriptions => 11,
        }
    }

    /// Whether a cluster at this level has the feature.
    #[inline]
    pub const fn is_in(self, level: u32) -> bool {
        level >= self.level()
    }
}
