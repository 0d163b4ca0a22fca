//! Encodes a response that may be large, and reserves its memory while it grows.

use std::{io, sync::Arc};

use axum::response::Response;
use serde::Serialize;
use service::ledger::{Held, InFlight, SMALL_ANSWER_BYTES, ScopeInFlight, count_answer, reserve_answer};
use timing::OUTAGE_PAUSE;
use tokio::time::{Instant, sleep};

use super::json::written;
use crate::{KnownCall, error::Error};

/// The pools of the node, and the scope that is charged. Unlike its request, it can be held across a wait.
#[derive(Clone, Copy)]
pub(crate) struct Memory<'a>(&'a InFlight, Option<&'a Arc<ScopeInFlight>>);

impl<'a> Memory<'a> {
    pub(crate) fn of(call: &'a KnownCall<'a>) -> Self {
        Self(&call.call.app.service.in_flight, call.known.scope_in_flight())
    }

    /// Reserves the memory that the request needs to compute.
    ///
    /// # Errors
    /// 503.
    pub(crate) fn hold(self, held: &mut Held, bytes: usize) -> Result<(), Error> {
        Ok(held.resize(&self.0.work_bytes, self.1, bytes)?)
    }
}

/// JSON that is being written.
pub(crate) struct LongJson<'a> {
    memory: Memory<'a>,
    bytes: Vec<u8>,
    held: Held,
    refusal: Option<Error>,
}

impl<'a> LongJson<'a> {
    /// Encodes `body`, and drops it.
    pub(crate) fn of(memory: Memory<'a>, body: impl Serialize) -> Self {
        Self::with(memory, |json| serde_json::to_writer(json, &body))
    }

    /// Encodes an array, of which only one item is in memory at a time.
    pub(crate) fn array(memory: Memory<'a>, items: impl Iterator<Item = impl Serialize>) -> Self {
        Self::with(memory, |json| serde::Serializer::collect_seq(&mut serde_json::Serializer::new(json), items))
    }

    fn with(memory: Memory<'a>, write: impl FnOnce(&mut Self) -> serde_json::Result<()>) -> Self {
        let mut json = Self { memory, bytes: Vec::with_capacity(128), held: Held::default(), refusal: None };
        assert!(write(&mut json).is_ok() || json.refusal.is_some(), "text and numbers always serialize");
        json
    }

    /// # Errors
    /// 503 if the memory for encoding could not be reserved.
    pub(crate) fn whole(mut self) -> Result<Self, Error> {
        self.refusal.take().map_or(Ok(()), Err)?;
        self.bytes.shrink_to_fit();
        Ok(self)
    }

    /// # Errors
    /// 503 if any memory could not be reserved.
    pub(crate) fn respond(self) -> Result<Response, Error> {
        let Self { memory: Memory(pools, scope), bytes, held: _held, .. } = self.whole()?;
        Ok(written(count_answer(&pools.answer_bytes, scope.cloned(), bytes)?))
    }

    /// As [`LongJson::respond`] for JSON that is [whole](LongJson::whole), but it waits for the memory.
    pub(crate) async fn respond_by(self, until: Instant) -> Result<Response, Error> {
        if self.bytes.len() <= SMALL_ANSWER_BYTES {
            return self.respond();
        }
        let (Memory(pools, scope), bytes) = (self.memory, self.bytes.capacity());
        let reserved = await_memory(until, || Ok(reserve_answer(&pools.answer_bytes, scope.cloned(), bytes)?)).await?;
        Ok(written(reserved.hold(self.bytes)))
    }
}

/// Repeats `attempt` while it finds the tenant's share of a pool used up.
pub(crate) async fn await_memory<T>(until: Instant, mut attempt: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
    loop {
        match attempt() {
            Err(Error::Service(service::Error::Exhausted(_))) if Instant::now() + OUTAGE_PAUSE < until => {}
            result => return result,
        }
        sleep(OUTAGE_PAUSE).await;
    }
}

impl io::Write for LongJson<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > self.bytes.capacity() {
            let capacity = (self.bytes.len() + bytes.len()).max(2 * self.bytes.capacity());
            // The old buffer lives until it is copied, and so does the last one when it shrinks.
            if let Err(refusal) = self.memory.hold(&mut self.held, 2 * capacity) {
                self.refusal = Some(refusal);
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            fair::grow(&mut self.bytes, capacity);
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
