//! What all requests share: the service, the callers, and the bounds and pools of the node.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use consensus::env::Env;
use state::api_keys::Limits;
use tokio::sync::Semaphore;

use crate::{
    backups::Backups,
    http::{
        caller::{address::AddressRules, authentication::Callers},
        in_flight::Pool,
        long_texts::LongTexts,
        request::{body::BodyBounds, id::RequestIds},
    },
    reload::Reloader,
    service::Service,
    telemetry::Metrics,
};

/// What every request shares.
pub(crate) struct App {
    /// The product's verbs.
    pub(crate) service: Service,
    /// Who may call.
    pub(crate) callers: Callers,
    /// From where.
    pub(crate) addresses: AddressRules,
    /// What is counted.
    pub(crate) metrics: Metrics,
    /// Time and randomness.
    pub(crate) env: Arc<dyn Env>,
    /// How much, and how long.
    pub(crate) bounds: Bounds,
    /// What a new API key may do.
    pub(crate) new_api_key_limits: Limits,
    /// The bytes of all bodies in flight.
    pub(crate) body_bytes: Arc<Pool>,
    /// The bytes of all answers that their clients have not taken yet.
    pub(crate) answer_bytes: Arc<Pool>,
    /// Where long bodies are read, and long values written.
    pub(crate) long_texts: LongTexts,
    /// The threads that pages of keys may hold.
    pub(crate) scans: Arc<Semaphore>,
    /// Makes backups.
    pub(crate) backups: Arc<Backups>,
    /// The time between scheduled backups, in milliseconds.
    pub(crate) backup_every_ms: Option<u64>,
    /// Puts new settings and certificates in force.
    pub(crate) reloader: Arc<Reloader>,
    /// Whether the node is about to stop.
    pub(crate) is_draining: AtomicBool,
    /// Places for tenants' requests.
    pub(crate) places: Arc<Pool>,
    /// Places for operators' requests. They have their own, so that an operator can end an overload while it lasts.
    pub(crate) operator_places: Arc<Pool>,
    /// What tells requests apart.
    pub(crate) request_ids: RequestIds,
}

impl App {
    /// How many requests are in flight, operators' included.
    pub(crate) fn requests_in_flight(&self) -> usize {
        self.places.taken() + self.operator_places.taken()
    }
}

/// The bounds of one request, and of all together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The most bytes of a key and of a value.
    pub(crate) value_bytes_max: usize,
    /// What a body may cost.
    pub(crate) body: BodyBounds,
    /// How long the store may take for one request.
    pub(crate) request_time_max: Duration,
}
