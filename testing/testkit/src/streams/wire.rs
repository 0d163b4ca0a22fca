//! Puts the clients of both protocols on a cluster's connections. An HTTP connection carries one request.

use serde_json::Value;

use super::{Clients, Cluster, Listener};
use crate::{
    http::{self, Answer, Responses},
    redis::{self, Replies, Reply},
};

/// How long a client waits for a response.
pub(super) const TIMEOUT_MS: u64 = 2_000;

/// A connection of either protocol.
pub(super) struct Connection<'a, C: Cluster> {
    cluster: &'a C,
    socket: C::Socket,
    responses: Responses,
    replies: Replies,
    /// When the client stops waiting.
    pub(super) until_ns: u64,
}

impl<C: Cluster> Connection<'_, C> {
    async fn receive(&mut self) -> Option<()> {
        self.responses.received.extend(self.cluster.receive(&mut self.socket, self.until_ns).await?);
        Some(())
    }

    /// Reads the text up to `end`.
    pub(super) async fn text(&mut self, end: &str) -> Option<String> {
        loop {
            if let Some(text) = self.responses.text(end) {
                return Some(text);
            }
            self.receive().await?;
        }
    }

    /// Sends a pipeline of Redis commands.
    pub(super) async fn commands(&mut self, commands: &[String]) {
        self.cluster.send(&mut self.socket, redis::pipeline(commands)).await;
    }

    /// Reads a Redis reply.
    pub(super) async fn reply(&mut self) -> Option<Reply> {
        loop {
            if let Some(reply) = self.replies.take(&mut self.responses.received).ok()? {
                return Some(reply);
            }
            self.receive().await?;
        }
    }
}

/// The body of a response, or null if it is not JSON.
pub(super) fn json(response: &Answer) -> Value {
    serde_json::from_slice(&response.body).unwrap_or_default()
}

impl<'a, C: Cluster> Clients<'a, C> {
    pub(super) async fn connect(&self, node: usize, listener: Listener) -> Option<Connection<'a, C>> {
        let socket = self.cluster.connect(node, listener).await?;
        let (responses, replies) = Default::default();
        Some(Connection { cluster: self.cluster, socket, responses, replies, until_ns: self.after(TIMEOUT_MS) })
    }

    /// Sends a request, and reads the head of its response. Each line of `headers` ends with CRLF.
    pub(super) async fn request(
        &self,
        node: usize,
        key: &str,
        (method, path, headers, body): (&str, &str, &str, &str),
    ) -> Option<(Answer, Connection<'a, C>)> {
        let listener = if path.starts_with("/admin") { Listener::Private } else { Listener::Public };
        let mut connection = self.connect(node, listener).await?;
        // In HTTP/1.0 a body ends with its connection, and has no chunks.
        let request = http::request(method, path, Some(key), headers, body.as_bytes());
        let request = String::from_utf8_lossy(&request).replacen(" HTTP/1.1\r\n", " HTTP/1.0\r\n", 1);
        self.cluster.send(&mut connection.socket, request.into_bytes()).await;
        loop {
            if let Some(head) = connection.responses.head().ok()? {
                return Some((head, connection));
            }
            connection.receive().await?;
        }
    }

    /// Sends a request to any node, and reads its response.
    pub(super) async fn post(&self, key: &str, path: &str, body: &Value) -> Option<Answer> {
        self.exchange(self.node(None), key, ("POST", path, &body.to_string())).await
    }

    /// Sends a request, and reads its response.
    pub(super) async fn exchange(
        &self,
        node: usize,
        key: &str,
        (method, path, body): (&str, &str, &str),
    ) -> Option<Answer> {
        let (response, mut connection) = self.request(node, key, (method, path, "", body)).await?;
        while connection.receive().await.is_some() {}
        let body = connection.responses.received;
        let is_whole = serde_json::from_slice::<Value>(&body).is_ok();
        (is_whole || response.status != 200).then_some(Answer { body, ..response })
    }
}
