//! A request, independent of the node that it is sent to.

use bytes::Bytes;
use reqwest::{Method, Url};
use serde::Serialize;

/// The longest URL that is sent, in bytes. The server accepts 65,534, but many proxies allow only 8 KiB. Longer keys
/// are sent in the body.
pub(crate) const URL_BYTES_MAX: usize = 8 * 1024;

/// Which of a node's two addresses serves the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listener {
    Public,
    Private,
}

/// Whether a request reads or writes, which decides what a lost answer means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Read,
    Write,
}

/// A request.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) listener: Listener,
    pub(crate) effect: Effect,
    pub(crate) method: Method,
    /// The whole path, base included.
    pub(crate) path: String,
    /// The query's pairs, not yet encoded.
    pub(crate) query: Vec<(&'static str, String)>,
    /// A JSON body.
    pub(crate) body: Option<Bytes>,
    /// Whether the call is tried only once, because a refusal is a valid result.
    pub(crate) is_probe: bool,
    /// The idempotency key of a write.
    pub(crate) once: Option<String>,
    /// The `Last-Event-ID` of a watch.
    pub(crate) last_event_id: Option<u64>,
    /// Whether the replies to Redis commands are asked for in base64.
    pub(crate) wants_base64: bool,
}

impl Call {
    /// A call without query and body; `route` lies below the API's base path.
    pub(crate) fn new(listener: Listener, effect: Effect, method: Method, route: &str) -> Self {
        let path = format!("{}{route}", api::path::BASE);
        Self {
            listener,
            effect,
            method,
            path,
            query: Vec::new(),
            body: None,
            is_probe: false,
            once: None,
            last_event_id: None,
            wants_base64: false,
        }
    }

    /// Marks the call as a probe, which is not retried.
    pub(crate) fn probe(self) -> Self {
        Self { is_probe: true, ..self }
    }

    /// The same write with an idempotency key, so that it can be retried.
    pub(crate) fn once(self, name: String) -> Self {
        Self { once: Some(name), ..self }
    }

    /// The same watch, resumed after `revision`.
    pub(crate) fn resume_after(self, revision: u64) -> Self {
        Self { last_event_id: Some(revision), ..self }
    }

    /// Adds a query parameter.
    pub(crate) fn query(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.query.push((name, value.into()));
        self
    }

    /// Sets `body` as the JSON body.
    pub(crate) fn json(mut self, body: &impl Serialize) -> Self {
        let text = serde_json::to_vec(body).expect("the contract's types are plain structs with text for keys");
        self.body = Some(Bytes::from(text));
        self
    }

    /// The URL on the node at `base`.
    pub(crate) fn url(&self, base: &Url) -> Url {
        let mut url = base.clone();
        url.set_path(&format!("{}{}", base.path().trim_end_matches('/'), self.path));
        if !self.query.is_empty() {
            url.query_pairs_mut().extend_pairs(&self.query);
        }
        url
    }
}

/// Whether a query that holds `texts` stays within [`URL_BYTES_MAX`] however they are escaped.
pub(crate) fn fits_url(texts: &[&str]) -> bool {
    // Escaping can triple each byte. A quarter of the limit is reserved for the host, the path and other parameters.
    texts.iter().map(|text| 3 * text.len()).sum::<usize>() <= URL_BYTES_MAX / 4 * 3
}
