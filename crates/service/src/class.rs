//! The classes of requests.

/// The class of a request. It selects the per-address rate limit and labels the request's metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// A request for data in the Value Store.
    Values,
    /// A request for data in the Cache.
    Cache,
    /// Any other request.
    System,
}

impl Class {
    /// Every class, in the order of [`Class::index`].
    pub const ALL: [Self; 3] = [Self::Values, Self::Cache, Self::System];

    /// The index of this class in arrays that have one element per class.
    pub const fn index(self) -> usize {
        self as usize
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
