//! Speaks HTTP/1.0 and the Redis protocol over a cluster's connections. In HTTP/1.0 a body ends with its connection.

use api::path;
use resp::answer::{Answer, Parser};
use serde_json::Value;

use super::{Clients, Cluster, Listener};

/// How long a client waits for a response.
pub(super) const TIMEOUT_MS: u64 = 2_000;

/// A connection, with the bytes that were received and not yet parsed.
pub(super) struct Connection<'a, C: Cluster> {
    cluster: &'a C,
    socket: C::Socket,
    received: Vec<u8>,
    /// When the client stops waiting.
    pub(super) until_ns: u64,
}

/// An HTTP response.
pub(super) struct Response {
    pub(super) status: u16,
    /// In lower case.
    head: String,
    body: Vec<u8>,
}

impl Response {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        field(&self.head, name)
    }

    pub(super) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// The value of the line `name: value`, in a head or a server-sent event.
pub(super) fn field<'a>(lines: &'a str, name: &str) -> Option<&'a str> {
    lines.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

impl<C: Cluster> Connection<'_, C> {
    async fn receive(&mut self) -> Option<()> {
        self.received.extend(self.cluster.receive(&mut self.socket, self.until_ns).await?);
        Some(())
    }

    /// Reads the text up to `end`.
    pub(super) async fn text(&mut self, end: &str) -> Option<String> {
        loop {
            if let Some(at) = self.received.windows(end.len()).position(|bytes| bytes == end.as_bytes()) {
                return Some(String::from_utf8_lossy(self.received.drain(..at + end.len()).as_slice()).into_owned());
            }
            self.receive().await?;
        }
    }

    /// Sends Redis commands, whose words are separated by spaces.
    pub(super) async fn commands(&mut self, commands: &[String]) {
        let mut bytes = Vec::new();
        commands.iter().for_each(|words| resp::request::write(&mut bytes, &words.split(' ').collect::<Vec<_>>()));
        self.cluster.send(&mut self.socket, bytes).await;
    }

    /// Reads a Redis reply, and passes it to `read`.
    pub(super) async fn reply<T>(&mut self, read: impl FnOnce(Answer<'_>) -> T) -> Option<T> {
        loop {
            let mut rest = &self.received[..];
            if let Some(answer) = Parser::default().next(&mut rest).ok()? {
                let (read, taken) = (read(answer), self.received.len() - rest.len());
                self.received.drain(..taken);
                return Some(read);
            }
            self.receive().await?;
        }
    }
}

impl<'a, C: Cluster> Clients<'a, C> {
    pub(super) async fn connect(&self, node: usize, listener: Listener) -> Option<Connection<'a, C>> {
        let socket = self.cluster.connect(node, listener).await?;
        Some(Connection { cluster: self.cluster, socket, received: Vec::new(), until_ns: self.after(TIMEOUT_MS) })
    }

    /// Sends a request, and reads the head of its response. Each line of `headers` ends with CRLF.
    pub(super) async fn request(
        &self,
        node: usize,
        key: &str,
        (method, path, headers, body): (&str, &str, &str, &str),
    ) -> Option<(Response, Connection<'a, C>)> {
        let listener = if path.starts_with("/admin") { Listener::Private } else { Listener::Public };
        let mut connection = self.connect(node, listener).await?;
        let (base, length) = (path::BASE, body.len());
        let request = format!(
            "{method} {base}{path} HTTP/1.0\r\nauthorization: Bearer {key}\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
        );
        self.cluster.send(&mut connection.socket, request.into_bytes()).await;
        let head = connection.text("\r\n\r\n").await?.to_lowercase();
        Some((Response { status: head.split(' ').nth(1)?.parse().ok()?, head, body: Vec::new() }, connection))
    }

    /// Sends a request to any node, and reads its response.
    pub(super) async fn post(&self, key: &str, path: &str, body: &Value) -> Option<Response> {
        self.exchange(self.node(None), key, ("POST", path, &body.to_string())).await
    }

    /// Sends a request, and reads its response.
    pub(super) async fn exchange(
        &self,
        node: usize,
        key: &str,
        (method, path, body): (&str, &str, &str),
    ) -> Option<Response> {
        let (response, mut connection) = self.request(node, key, (method, path, "", body)).await?;
        while connection.receive().await.is_some() {}
        let is_whole = serde_json::from_slice::<Value>(&connection.received).is_ok();
        (is_whole || response.status != 200).then_some(Response { body: connection.received, ..response })
    }
}
