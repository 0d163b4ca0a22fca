//! The result of a successful call.

use std::time::Duration;

use reqwest::header::HeaderMap;

/// The result of a call, with the metadata from the response headers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer<T> {
    /// The payload.
    pub value: T,
    /// After a write: the scope's counter of accepted writes to this store. After a get: the revision at which the
    /// key was last written.
    pub revision: Option<u64>,
    /// The Cache's generation, set on every response from the Cache. Revisions are comparable only within one
    /// generation. A new generation means that the Cache lost its data.
    pub cache_generation: Option<u64>,
    /// On a stale read: the time since the node last heard from the leader.
    pub staleness: Option<Duration>,
}

impl<T> Answer<T> {
    /// Reads the headers. A malformed one counts as absent, because they are only informational.
    pub(crate) fn new(value: T, headers: &HeaderMap) -> Self {
        Self {
            value,
            revision: number(headers, api::header::REVISION),
            cache_generation: number(headers, api::header::CACHE_GENERATION),
            staleness: number(headers, api::header::STALENESS_MS).map(Duration::from_millis),
        }
    }

    /// The same answer with another payload.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Answer<U> {
        Answer {
            value: change(self.value),
            revision: self.revision,
            cache_generation: self.cache_generation,
            staleness: self.staleness,
        }
    }
}

/// Parses a header as an integer.
pub(crate) fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.trim().parse().ok()
}
