//! The state that all HTTP requests share.

use std::sync::{Arc, atomic::AtomicBool};

use service::{Service, backups::Backups};
use state::api_keys::Limits;

use crate::{
    cors::Origins,
    long_texts::LongTexts,
    request::{body::BodyBounds, id::RequestIds},
    settings::Settings,
};

/// The state that all HTTP requests share.
pub struct App {
    /// Admission control and the operations on the stores.
    pub service: Arc<Service>,
    /// The bounds of a request's body.
    pub body_bounds: BodyBounds,
    /// The limits of a new API key.
    pub new_api_key_limits: Limits,
    /// The threads that parse long bodies and encode long values.
    pub long_texts: LongTexts,
    /// The most open watches of one API key.
    pub watches_max: usize,
    /// The origins whose web pages may call the public listener.
    pub cors_origins: Arc<Origins>,
    /// Makes backups.
    pub backups: Arc<Backups>,
    /// The time between scheduled backups, in milliseconds.
    pub backup_every_ms: Option<u64>,
    /// Reloads settings and certificates.
    pub settings: Arc<dyn Settings>,
    /// Whether the node is about to stop.
    pub is_draining: AtomicBool,
    /// Generates request ids.
    pub request_ids: RequestIds,
}
