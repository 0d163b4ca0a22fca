//! Decides which lookups of keys are hits and misses, and which are uses that protect a key from eviction.

/// What it means that a command looks a key up. Both fields follow Valkey.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lookups {
    /// Whether that is a hit or a miss.
    pub(crate) are_counted: bool,
    /// Whether eviction takes the key for used.
    pub(crate) touch: Touch,
}

/// Whether a command uses the keys that it finds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Touch {
    /// It only looks at them.
    #[default]
    Never,
    /// Unless the connection has sent `CLIENT NO-TOUCH ON`.
    Usually,
    Always,
}
