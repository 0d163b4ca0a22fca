//! The state that all HTTP requests share.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use service::{Service, backups::Backups};
use state::limits::Limits;

use crate::{
    cors::Origins,
    error::Error,
    listener::Listener,
    recent::Doctor,
    request::{body::BodyBounds, id::RequestIds},
    settings::Settings,
};

/// The state that all HTTP requests share.
pub struct App {
    /// Admission control and the operations on the stores.
    pub service: Arc<Service>,
    /// Executes Redis commands.
    pub redis: Arc<redis::Redis>,
    /// The bounds of a request's body.
    pub body_bounds: BodyBounds,
    /// The limits of a new API key.
    pub new_api_key_limits: Limits,
    /// The most open watches of one API key.
    pub watches_max: usize,
    /// The origins whose web pages may call the public listener.
    pub cors_origins: Arc<Origins>,
    /// Whether the public listener serves the console too.
    pub has_public_console: bool,
    /// The most tenants that have metrics of their own.
    pub metrics_tenants_max: usize,
    /// Makes backups.
    pub backups: Arc<Backups>,
    /// The time between scheduled backups, in milliseconds.
    pub backup_every_ms: Option<u64>,
    /// Keeps recent findings.
    pub doctor: Doctor,
    /// Reloads settings and certificates.
    pub settings: Arc<dyn Settings>,
    /// Where clients reach this node.
    pub endpoints: api::operating::Endpoints,
    /// Whether the node is about to stop.
    pub is_draining: AtomicBool,
    /// Generates request ids.
    pub request_ids: RequestIds,
}

impl App {
    /// The readiness checks that need no request to another node.
    pub(crate) fn check_readiness(&self) -> Result<(), Error> {
        self.check_values_readiness()?;
        self.service.check_cache_vote()?;
        // This includes the lease. It comes last, so that the result is fresh.
        Ok(self.service.check_in_touch()?)
    }

    /// Those of them that the Value Store needs.
    pub(crate) fn check_values_readiness(&self) -> Result<(), Error> {
        if self.is_draining.load(Ordering::Relaxed) {
            return Err(Error::Draining);
        }
        self.service.callers.check_shares()?;
        if self.service.is_in_touch(state::ids::Store::Values) { Ok(()) } else { Err(service::Error::NoLeader.into()) }
    }

    /// Whether the listener serves the console.
    pub(crate) fn has_console(&self, listener: Listener) -> bool {
        listener == Listener::Private || self.has_public_console
    }
}
