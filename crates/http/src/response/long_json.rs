//! Encodes a response that may be large, and reserves its memory while it grows.

use std::{
    collections::VecDeque,
    convert::Infallible,
    io, mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{
    body::{Body, Bytes, HttpBody},
    response::Response,
};
use hyper::body::{Frame, SizeHint};
use serde::Serialize;
use service::ledger::{Held, InFlight, Reservation, SMALL_ANSWER_BYTES, ScopeInFlight, reserve_answer};

use super::{json::written, typed};
use crate::{KnownCall, error::Error};

/// The JSON is kept in chunks of this size. One growing buffer would take up to three times its bytes.
const CHUNK_BYTES: usize = 256 << 10;

/// The pools of the node, and the scope that is charged.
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
    fn hold(self, held: &mut Held, bytes: usize) -> Result<(), Error> {
        Ok(held.resize(&self.0.work_bytes, self.1, bytes)?)
    }
}

/// JSON that is being written.
pub(crate) struct LongJson<'a> {
    memory: Memory<'a>,
    full: Chunks,
    last: Vec<u8>,
    /// One reservation covers the JSON and what it is made from, so that a request that can never fit is told so.
    held: Held,
    source_bytes: usize,
    refusal: Option<Error>,
}

impl<'a> LongJson<'a> {
    /// Encodes `body`, whose memory is `held`, and drops it.
    pub(crate) fn of(memory: Memory<'a>, held: Held, body: impl Serialize) -> Self {
        let mut json = Self {
            memory,
            full: Chunks::default(),
            last: Vec::with_capacity(128),
            source_bytes: held.bytes(),
            held,
            refusal: None,
        };
        let written = serde_json::to_writer(&mut json, &body);
        assert!(written.is_ok() || json.refusal.is_some(), "text and numbers always serialize");
        json
    }

    /// # Errors
    /// 503 if any memory could not be reserved.
    pub(crate) fn respond(mut self) -> Result<Response, Error> {
        self.refusal.take().map_or(Ok(()), Err)?;
        self.last.shrink_to_fit();
        let bytes = self.bytes();
        self.memory.hold(&mut self.held, bytes)?;
        let reserved = self.reserve_answer()?;
        Ok(self.into_response(reserved))
    }

    fn bytes(&self) -> usize {
        self.full.0.len() * CHUNK_BYTES + self.last.capacity()
    }

    fn reserve_answer(&self) -> Result<Option<Reservation>, Error> {
        let (Memory(pools, scope), bytes) = (self.memory, self.bytes());
        Ok((bytes > SMALL_ANSWER_BYTES)
            .then(|| reserve_answer(&pools.answer_bytes, scope.cloned(), bytes))
            .transpose()?)
    }

    fn into_response(mut self, reserved: Option<Reservation>) -> Response {
        let Some(reserved) = reserved else { return written(self.last.into()) };
        self.full.0.push_back(reserved.hold(self.last));
        typed(Body::new(self.full), "application/json")
    }

    #[cold]
    fn grow(&mut self) -> Result<(), Error> {
        let more_bytes = self.last.len().min(CHUNK_BYTES);
        let bytes = self.source_bytes + self.bytes() + more_bytes;
        self.memory.hold(&mut self.held, bytes)?;
        if self.last.len() < CHUNK_BYTES {
            self.last.reserve_exact(more_bytes);
        } else {
            self.full.0.push_back(mem::replace(&mut self.last, Vec::with_capacity(CHUNK_BYTES)).into());
            fair::checkpoint();
        }
        Ok(())
    }
}

impl io::Write for LongJson<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.last.len() == self.last.capacity()
            && let Err(refusal) = self.grow()
        {
            self.refusal = Some(refusal);
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.last.write(&bytes[..bytes.len().min(self.last.capacity() - self.last.len())])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A body of known length.
#[derive(Default)]
struct Chunks(VecDeque<Bytes>);

impl HttpBody for Chunks {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.pop_front().map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.iter().map(|chunk| chunk.len() as u64).sum())
    }
}
