//! The connection on which a request has arrived.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use axum::http::{HeaderMap, header::USER_AGENT};
use futures_util::future::AbortRegistration;
use host::listen::Surplus;
use parking_lot::Mutex;
use service::{
    Service,
    admission::{callers::KnownCaller, seat::Seat},
    journal::{Connection, shorten},
    ledger::InFlight,
};

/// A connection's peer and seat. It counts for the tenant of its latest request.
pub(crate) struct Origin {
    pub(crate) peer: IpAddr,
    pub(crate) connection: Arc<Connection>,
    seat: Mutex<Seat>,
    must_close: AtomicBool,
}

impl Origin {
    /// The connection must end when the registration is aborted.
    pub(crate) fn new(service: &Service, peer: SocketAddr, surplus: Option<Surplus>) -> (Self, AbortRegistration) {
        let ((connection, killed), must_close) = (service.open_connection(peer, "http"), surplus.is_some().into());
        (Self { peer: peer.ip(), connection, must_close, seat: Mutex::new(Seat::new(surplus)) }, killed)
    }

    /// As [`Seat::take`].
    pub(crate) fn seat(
        &self,
        in_flight: &InFlight,
        caller: &KnownCaller,
        (route, headers): (&'static str, &HeaderMap),
    ) -> Result<(), service::Error> {
        let mut seat = self.seat.lock();
        if seat.is_of(caller) {
            return Ok(());
        }
        // Behind a proxy the last request may have been another tenant's, which must not see this one's library.
        seat.unlist();
        let mut status = self.connection.status();
        let agent = headers.get(USER_AGENT).map(|agent| shorten(agent.as_bytes()));
        (status.command, status.details.library) = (route, agent.unwrap_or_default());
        drop(status);
        let taken = seat.take(in_flight, caller, &self.connection);
        self.must_close.store(taken.is_err(), Ordering::Relaxed);
        taken
    }

    /// Whether the connection exceeds a limit, and so ends with its response.
    pub(crate) fn must_close(&self) -> bool {
        self.must_close.load(Ordering::Relaxed)
    }
}
