//! The request context that handlers receive after the middleware layers.

use std::sync::Arc;

use axum::http::{HeaderMap, Uri};
use serde::de::DeserializeOwned;
use service::{
    admission::{addresses::Client, callers::KnownCaller},
    ledger::{Held, ScopeInFlight},
    permit,
};
use state::{
    command::Admin,
    databases::Database,
    ids::Store,
    kv::{Key, Value},
    space::Space,
};
use tokio::time::Instant;

use super::app::App;
use crate::{
    audit::Audit,
    error::Error,
    origin::Origin,
    request::{
        body::{BodyBounds, Payload},
        json,
        query::Query,
    },
};

/// An admitted request, as passed to its handler.
pub(crate) struct Call<'a> {
    /// The application state that all requests share.
    pub app: &'a App,
    /// The URL.
    pub uri: &'a Uri,
    /// The headers.
    pub(crate) headers: &'a HeaderMap,
    /// The connection on which the request has arrived.
    pub(crate) origin: &'a Origin,
    /// The client's address, which differs from the connection's behind a proxy.
    pub(crate) client: &'a Client,
    /// The body, unread.
    pub(crate) payload: &'a mut Payload,
    /// The request's audit record, if the route is audited.
    pub(crate) audit: Option<&'a mut Audit>,
}

impl<'a> Call<'a> {
    /// The parameters in the URL.
    ///
    /// # Errors
    /// 400, see [`Query::parse`].
    pub(crate) fn query(&self) -> Result<Query<'a>, Error> {
        Query::parse(self.uri.query())
    }

    /// The body's text.
    ///
    /// # Errors
    /// See [`Payload::read`].
    pub(crate) async fn text(&mut self) -> Result<String, Error> {
        self.text_within(self.body_bounds()).await
    }

    /// The size of the tenant's largest value.
    pub(crate) fn value_bytes_max(&self) -> usize {
        self.payload.sizes(&self.app.service).value_bytes_max
    }

    /// The bounds of an ordinary body. For a tenant with large values it is capped at the tenant's share of all bodies.
    pub(crate) fn body_bounds(&self) -> BodyBounds {
        let share_bytes = self.app.service.in_flight.body_bytes.share_max();
        BodyBounds { bytes_max: BodyBounds::bytes_max(self.value_bytes_max()).min(share_bytes), ..self.app.body_bounds }
    }

    /// The space of the request's keys.
    pub(crate) fn space(&self) -> Space {
        self.payload.database.map_or(Space::HOME, Database::space)
    }

    /// As [`Call::text`], for a route with bounds of its own.
    pub(crate) async fn text_within(&mut self, bounds: BodyBounds) -> Result<String, Error> {
        let text = self.payload.read(bounds).await?;
        self.payload.reserve_parsed(&self.app.service.in_flight.work_bytes, &text)?;
        Ok(text)
    }

    /// The body as JSON.
    ///
    /// # Errors
    /// See [`Payload::read`] and [`json::parse`].
    pub(crate) async fn json<T: DeserializeOwned>(&mut self) -> Result<T, Error> {
        json::parse(&self.text().await?)
    }

    /// Parses the body as JSON. An empty body gives `T::default()`.
    ///
    /// # Errors
    /// As [`Call::json`].
    pub(crate) async fn json_or_default<T: DeserializeOwned + Default>(&mut self) -> Result<T, Error> {
        let text = self.text().await?;
        if text.is_empty() { Ok(T::default()) } else { json::parse(&text) }
    }

    /// The deadline for the store operation, counted from now. Call this after the whole request has arrived.
    pub(crate) fn deadline(&self) -> Instant {
        fair::now() + self.app.service.bounds.request_time_max
    }

    /// Validates `bytes` as a data key.
    ///
    /// # Errors
    /// 400 when it is empty or too large.
    pub(crate) fn key(&self, bytes: Vec<u8>) -> Result<Key, Error> {
        if self.payload.bytes_read() > 0 {
            self.payload.first_key.get_or_init(|| service::journal::shorten(&bytes).into());
        }
        Ok(Key::within(self.space(), &bytes, self.app.service.bounds.value_bytes_max)?)
    }

    /// Validates `bytes` as a value.
    ///
    /// # Errors
    /// 400 when it is too large.
    pub(crate) fn value(&self, bytes: impl Into<Vec<u8>>) -> Result<Value, Error> {
        Ok(Value::new(bytes, self.value_bytes_max())?)
    }
}

/// A request with its authenticated caller.
pub(crate) struct KnownCall<'a> {
    /// The request.
    pub(crate) call: Call<'a>,
    /// The authenticated caller.
    pub(crate) known: Arc<KnownCaller>,
}

impl KnownCall<'_> {
    /// The tenant's in-flight usage, which this request is charged to. `None` for the root key and for operators.
    pub(crate) fn scope_in_flight(&self) -> Option<Arc<ScopeInFlight>> {
        self.known.scope_in_flight().cloned()
    }

    /// Reserves the memory that the request needs to compute.
    ///
    /// # Errors
    /// 503.
    pub(crate) fn hold(&self, held: &mut Held, bytes: usize) -> Result<(), Error> {
        Ok(held.resize(&self.call.app.service.in_flight.work_bytes, self.known.scope_in_flight(), bytes)?)
    }

    /// Whether the caller may read the figures of its whole tenant. An alias with fewer rights may not.
    pub(crate) fn sees_figures(&self) -> bool {
        let caller = &self.known.caller;
        caller.rights.may_read(b"") || caller.rights == caller.entity.rights
    }

    /// Refuses a key, or a prefix of keys, that the caller may not read.
    ///
    /// # Errors
    /// 403.
    pub(crate) fn permit_read(&self, key: &[u8]) -> Result<(), Error> {
        Ok(permit(self.known.caller.rights.may_read(key))?)
    }

    /// Checks the caller again, notes the change in the audit record, and applies it to API keys, aliases, limits or
    /// operators.
    ///
    /// # Errors
    /// As [`KnownCall::renew_caller`], and rejections by the state machine.
    pub(crate) async fn administer(&mut self, admin: Admin) -> Result<(), Error> {
        self.prepare_admin(&admin)?;
        Ok(self.call.app.service.administer(admin, self.call.deadline()).await?)
    }

    /// Notes a change in the audit log and checks the caller again, before the change is proposed.
    ///
    /// # Errors
    /// As [`KnownCall::renew_caller`].
    pub(crate) fn prepare_admin(&mut self, admin: &Admin) -> Result<(), Error> {
        if let Some(audit) = &mut self.call.audit {
            audit.note_admin(admin, &self.call.app.service.values().local());
        }
        self.renew_caller()
    }

    /// Checks the caller again once the body has arrived. Meanwhile its API key may have been deleted, or its limits
    /// changed.
    ///
    /// # Errors
    /// 401 when the API key is not valid any more. 503 when the node has no lease.
    pub(crate) fn renew_caller(&mut self) -> Result<(), Error> {
        self.call.app.service.callers.renew(&mut self.known)?;
        self.call.payload.admit(&self.known)
    }

    /// The database of a route of this store.
    pub(crate) fn database(&self, store: Store) -> Database {
        self.call.payload.database.unwrap_or_else(|| self.known.caller.entity.databases.home(store))
    }
}
