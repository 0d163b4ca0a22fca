//! One connection of a watch, to one node.

use std::num::NonZeroUsize;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Response, Url};
use sse_core::{MessageEvent, SseDecoder, SseEvent};
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout};

use super::assembly::TOO_LARGE;
use crate::call::Call;
use crate::client::Client;
use crate::error::Error;
use crate::failures::Failure;
use crate::transport::{self, Transport};

const NO_ROUTE: &str = "the node has no route for watches: the URL is not its public listener";

/// A connection. It keeps its futures, so that a cancelled read loses no progress. It is of no use after an error.
pub(super) struct Connection {
    url: Url,
    state: State,
    decoder: SseDecoder,
    unread: Bytes,
    silence_max: Duration,
    /// Runs from the first wait for a chunk. The time that the reader spends elsewhere is not the node's silence.
    silence: Option<Pin<Box<Sleep>>>,
}

enum State {
    Opening(Pin<Box<dyn Future<Output = Result<Response, Failure>> + Send + Sync>>),
    Open { response: Response, since: Instant },
}

impl Connection {
    /// A connection to the client's node with index `node`. The request is sent during the first read, not before `at`.
    pub(super) fn new(client: Client, call: Call, node: usize, at: Instant, silence_max: Duration) -> Self {
        let url = call.url(client.transport().public.url(node));
        Self {
            url: url.clone(),
            decoder: SseDecoder::with_limit(NonZeroUsize::MIN.saturating_add(client.transport().answer_bytes_max)),
            state: State::Opening(Box::pin(async move {
                sleep_until(at).await;
                open(client.transport(), &call, &url).await
            })),
            unread: Bytes::new(),
            silence_max,
            silence: None,
        }
    }

    /// Waits for the next event. It is safe to cancel.
    pub(super) async fn next(&mut self) -> Result<MessageEvent, Failure> {
        loop {
            while let Some(event) = self.decoder.next(&mut self.unread) {
                if let SseEvent::Message(event) = event.map_err(|_| self.unexpected(TOO_LARGE))? {
                    return Ok(event);
                }
            }
            let response = match &mut self.state {
                State::Open { response, .. } => response,
                State::Opening(opening) => {
                    self.state = State::Open { response: opening.await?, since: Instant::now() };
                    continue;
                }
            };
            let chunk = tokio::select! {
                biased;
                chunk = response.chunk() => chunk.map_err(|error| Transport::broken_off(&self.url, &error))?,
                () = self.silence.get_or_insert_with(|| Box::pin(sleep(self.silence_max))) => {
                    return Err(self.interrupted("the stream has fallen silent").into());
                }
            };
            self.silence = None;
            self.unread = chunk.ok_or_else(|| self.interrupted("the node has ended the stream"))?;
        }
    }

    /// The time since the node accepted the stream, or zero.
    pub(super) fn age(&self) -> Duration {
        match &self.state {
            State::Opening(_) => Duration::ZERO,
            State::Open { since, .. } => since.elapsed(),
        }
    }

    pub(super) fn interrupted(&self, reason: &str) -> Error {
        transport::interrupted(&self.url, reason)
    }

    pub(super) fn unexpected(&self, reason: &'static str) -> Error {
        transport::unexpected(&self.url, 200, reason)
    }
}

/// Sends the request. The client's timeout applies only until the head of the answer has arrived.
async fn open(transport: &Transport, call: &Call, url: &Url) -> Result<Response, Failure> {
    let opened = timeout(transport.timeout, transport.open_at(call, url)).await;
    let mut opened = opened.map_err(|_| transport::interrupted(url, "timed out"))?;
    if let Err(Failure { error: Error::Refused(refusal), .. }) = &mut opened
        && refusal.status == 404
    {
        NO_ROUTE.clone_into(&mut refusal.detail);
    }
    let response = opened?;
    if !response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream")) {
        return Err(transport::unexpected(url, response.status().as_u16(), "but not with a stream of events").into());
    }
    Ok(response)
}
