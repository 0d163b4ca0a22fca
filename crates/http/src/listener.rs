//! The two HTTP listeners of a node.

/// The listener that serves a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// For tenants.
    Public,
    /// For operators and monitoring.
    Private,
}
