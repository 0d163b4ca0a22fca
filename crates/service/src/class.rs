//! The classes of requests.

/// The class of a request, for rate limits of addresses and for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The durable store's data.
    Values,
    /// The cache's data.
    Cache,
    /// Everything else.
    System,
}

impl Class {
    /// Every class, in the order of [`Class::index`].
    pub const ALL: [Self; 3] = [Self::Values, Self::Cache, Self::System];

    /// The class's index in tables.
    pub const fn index(self) -> usize {
        match self {
            Self::Values => 0,
            Self::Cache => 1,
            Self::System => 2,
        }
    }

    /// The class's name in logs and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Values => "values",
            Self::Cache => "cache",
            Self::System => "system",
        }
    }
}
