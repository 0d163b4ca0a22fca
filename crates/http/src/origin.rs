//! The connection on which a request has arrived.

use std::{
    net::IpAddr,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use host::listen::Surplus;
use service::{
    admission::{callers::KnownCaller, seat::Seat},
    ledger::InFlight,
};

/// A connection's peer and seat. It counts for the tenant of its latest request.
pub(crate) struct Origin {
    pub(crate) peer: IpAddr,
    seat: Mutex<Seat>,
    must_close: AtomicBool,
}

impl Origin {
    pub(crate) fn new(peer: IpAddr, surplus: Option<Surplus>) -> Self {
        Self { peer, must_close: surplus.is_some().into(), seat: Mutex::new(Seat::new(surplus)) }
    }

    /// As [`Seat::take`].
    pub(crate) fn seat(&self, in_flight: &InFlight, caller: &KnownCaller) -> Result<(), service::Error> {
        let taken = self.seat.lock().unwrap_or_else(PoisonError::into_inner).take(in_flight, caller);
        self.must_close.store(taken.is_err(), Ordering::Relaxed);
        taken
    }

    /// Whether the connection exceeds a limit, and so ends with its response.
    pub(crate) fn must_close(&self) -> bool {
        self.must_close.load(Ordering::Relaxed)
    }
}
