//! Encodes a response that may be large, and reserves its memory while it grows.

use std::io;

use axum::response::Response;
use serde::Serialize;
use service::ledger::{Held, count_answer};

use super::json::written;
use crate::{KnownCall, error::Error};

/// JSON that is being written.
pub(crate) struct LongJson<'a> {
    call: &'a KnownCall<'a>,
    bytes: Vec<u8>,
    held: Held,
    refusal: Option<Error>,
}

impl<'a> LongJson<'a> {
    /// Encodes `body`, and drops it.
    pub(crate) fn of(call: &'a KnownCall<'a>, body: impl Serialize) -> Self {
        Self::with(call, |json| serde_json::to_writer(json, &body))
    }

    /// Encodes an array, of which only one item is in memory at a time.
    pub(crate) fn array(call: &'a KnownCall<'a>, items: impl Iterator<Item = impl Serialize>) -> Self {
        Self::with(call, |json| serde::Serializer::collect_seq(&mut serde_json::Serializer::new(json), items))
    }

    fn with(call: &'a KnownCall<'a>, write: impl FnOnce(&mut Self) -> serde_json::Result<()>) -> Self {
        let mut json = Self { call, bytes: Vec::with_capacity(128), held: Held::default(), refusal: None };
        assert!(write(&mut json).is_ok() || json.refusal.is_some(), "text and numbers always serialize");
        json
    }

    /// # Errors
    /// 503 if the memory could not be reserved.
    pub(crate) fn respond(mut self) -> Result<Response, Error> {
        self.refusal.map_or(Ok(()), Err)?;
        self.bytes.shrink_to_fit();
        Ok(written(count_answer(
            &self.call.call.app.service.in_flight.answer_bytes,
            self.call.scope_in_flight(),
            self.bytes,
        )?))
    }
}

impl io::Write for LongJson<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > self.bytes.capacity() {
            let capacity = (self.bytes.len() + bytes.len()).max(2 * self.bytes.capacity());
            // The old buffer lives until it is copied, and so does the last one when it shrinks.
            if let Err(refusal) = self.call.hold(&mut self.held, 2 * capacity) {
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
