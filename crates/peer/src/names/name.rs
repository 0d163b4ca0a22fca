//! The cache entry of one host name.

use std::{io, net::SocketAddr, time::Duration};

use tokio::time::Instant;

/// The addresses and the lookup state of one host name.
#[derive(Debug, Default)]
pub(super) struct Name {
    /// The addresses in use. Empty until a lookup has succeeded or the saved addresses were taken.
    addresses: Vec<SocketAddr>,
    /// The addresses that an earlier process saved.
    saved: Vec<SocketAddr>,
    is_looked_up: bool,
    last_lookup: Option<Ended>,
    asked_at: Option<Instant>,
}

/// The result of a finished lookup.
#[derive(Debug)]
struct Ended {
    at: Instant,
    failure: Option<String>,
}

impl Name {
    /// A name that an earlier process has found at these addresses.
    pub(super) fn saved(saved: Vec<SocketAddr>) -> Self {
        Self { saved, ..Self::default() }
    }

    /// Records a use of the name, and returns whether the caller must start a lookup. Returns false while a lookup is
    /// running, and for `pause` after one has finished.
    pub(super) fn begin_lookup(&mut self, pause: Duration) -> bool {
        let now = Instant::now();
        self.asked_at = Some(now);
        let has_rested = self.last_lookup.as_ref().is_none_or(|last| now.duration_since(last.at) >= pause);
        let is_due = !self.is_looked_up && has_rested;
        self.is_looked_up |= is_due;
        is_due
    }

    /// Whether a lookup is running.
    pub(super) fn is_looked_up(&self) -> bool {
        self.is_looked_up
    }

    /// When the name was last used.
    pub(super) fn asked_at(&self) -> Option<Instant> {
        self.asked_at
    }

    /// The addresses in use; empty before there are any.
    pub(super) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The addresses in use, or else those that an earlier process saved.
    pub(super) fn good_addresses(&self) -> &[SocketAddr] {
        if self.addresses.is_empty() { &self.saved } else { &self.addresses }
    }

    /// The addresses, or why there are none. `None` while there are no addresses and a lookup is running.
    pub(super) fn answer(&self) -> Option<Result<Vec<SocketAddr>, String>> {
        if !self.addresses.is_empty() {
            return Some(Ok(self.addresses.clone()));
        }
        let last = self.last_lookup.as_ref().filter(|_| !self.is_looked_up)?;
        last.failure.clone().map(Err)
    }

    /// Records the result of a lookup. Returns whether the addresses have changed.
    pub(super) fn end_lookup(&mut self, address: &str, found: io::Result<Vec<SocketAddr>>) -> bool {
        let has_failed_before = self.last_lookup.as_ref().is_some_and(|last| last.failure.is_some());
        let (found, failure) = match found {
            Ok(found) if found.is_empty() => (found, Some("it has no address".to_owned())),
            Ok(found) => (found, None),
            Err(error) => (Vec::new(), Some(error.to_string())),
        };
        self.is_looked_up = false;
        self.last_lookup = Some(Ended { at: Instant::now(), failure: failure.clone() });
        if let Some(reason) = failure {
            if !self.addresses.is_empty() && !has_failed_before {
                tracing::warn!(address, reason, "a peer's name does not resolve: its last known addresses stay in use");
            }
            self.fall_back(address);
            return false;
        }
        let known = self.good_addresses();
        let has_moved = found.len() != known.len() || found.iter().any(|found| !known.contains(found));
        self.addresses = found;
        has_moved
    }

    /// Uses the saved addresses if no lookup has succeeded yet.
    pub(super) fn fall_back(&mut self, address: &str) {
        if self.addresses.is_empty() && !self.saved.is_empty() {
            tracing::warn!(address, "a peer's name does not resolve: using the addresses it had before this start");
            self.addresses.clone_from(&self.saved);
        }
    }
}
