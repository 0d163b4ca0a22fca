//! The tests' HTTP client, without its socket: it writes requests, and parses responses from the bytes that have arrived.

use std::io;

use api::path::BASE;
use serde_json::Value;

/// The head of a request that announces a body of this size. `path` is below the base path and already encoded. Each
/// line of `headers` ends with CRLF.
#[must_use]
pub fn head(method: &str, path: &str, key: Option<&str>, headers: &str, body_bytes: usize) -> Vec<u8> {
    let key = key.map(|key| format!("Authorization: Bearer {key}\r\n")).unwrap_or_default();
    format!("{method} {BASE}{path} HTTP/1.1\r\nHost: localhost\r\n{key}{headers}Content-Length: {body_bytes}\r\n\r\n")
        .into_bytes()
}

/// A whole request. See [`head`].
#[must_use]
pub fn request(method: &str, path: &str, key: Option<&str>, headers: &str, body: &[u8]) -> Vec<u8> {
    [&head(method, path, key, headers, body.len())[..], body].concat()
}

/// The value of the line `name: value` of a server-sent event.
#[must_use]
pub fn field<'a>(event: &'a str, name: &str) -> Option<&'a str> {
    event.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim_start)
}

/// A response.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// Names and values, as they were sent.
    pub headers: Vec<(String, String)>,
    /// The body, without the framing of chunks.
    pub body: Vec<u8>,
}

impl Answer {
    /// The first header with this name, in any case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }

    /// The body as text.
    ///
    /// # Panics
    /// If it is not UTF-8.
    #[must_use]
    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).expect("the body is text")
    }

    /// The body as JSON.
    ///
    /// # Panics
    /// If it is not JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error} in {:?}", self.text()))
    }

    fn is_chunked(&self) -> bool {
        self.header("transfer-encoding").is_some_and(|it| it.eq_ignore_ascii_case("chunked"))
    }
}

/// The responses on one connection. Each method takes a part from the front, or returns `None` until more has arrived.
#[derive(Debug, Default)]
pub struct Responses {
    /// What has arrived and is not parsed yet. The owner of the socket appends to it.
    pub received: Vec<u8>,
    /// Whether the server has closed the connection.
    pub is_closed: bool,
    /// The chunks of a body that is not complete yet.
    body: Vec<u8>,
}

impl Responses {
    /// The text up to and including `end`.
    pub fn text(&mut self, end: &str) -> Option<String> {
        let length = self.find(end)? + end.len();
        Some(String::from_utf8_lossy(self.received.drain(..length).as_slice()).into_owned())
    }

    /// The head of a response.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn head(&mut self) -> io::Result<Option<Answer>> {
        let Some(head) = self.text("\r\n\r\n") else { return Ok(None) };
        let mut lines = head.trim_end_matches("\r\n").split("\r\n");
        let status = lines.next().and_then(|line| line.split(' ').nth(1)?.parse().ok());
        let headers = lines.map(|line| line.split_once(':').map(|(name, value)| (name.into(), value.trim().into())));
        let (status, headers) = status.zip(headers.collect()).ok_or_else(|| malformed(&head))?;
        Ok(Some(Answer { status, headers, body: Vec::new() }))
    }

    /// The body after this head. A response to `HEAD` has none, so do not ask for it.
    ///
    /// # Errors
    /// If its length or a chunk is malformed.
    pub fn body(&mut self, head: &Answer) -> io::Result<Option<Vec<u8>>> {
        if matches!(head.status, ..200 | 204 | 304) {
            return Ok(Some(Vec::new()));
        }
        if head.is_chunked() {
            while let Some(chunk) = self.chunk()? {
                if chunk.is_empty() {
                    return Ok(Some(std::mem::take(&mut self.body)));
                }
                self.body.extend(chunk);
            }
            return Ok(None);
        }
        let length = match head.header("content-length") {
            Some(length) => length.parse().map_err(|_| malformed(length))?,
            None if self.is_closed => self.received.len(),
            None => return Ok(None),
        };
        Ok((length <= self.received.len()).then(|| self.received.drain(..length).as_slice().to_vec()))
    }

    /// A chunk of a body. The last one is empty.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        let Some(digits) = self.find("\r\n") else { return Ok(None) };
        let size = String::from_utf8_lossy(&self.received[..digits]);
        let end = digits + 2 + usize::from_str_radix(&size, 16).map_err(|_| malformed(&size))?;
        let Some(framed) = self.received.get(digits + 2..end + 2) else { return Ok(None) };
        let chunk = framed.strip_suffix(b"\r\n").ok_or_else(|| malformed("the end of a chunk"))?.to_vec();
        self.received.drain(..end + 2);
        Ok(Some(chunk))
    }

    fn find(&self, text: &str) -> Option<usize> {
        self.received.windows(text.len()).position(|bytes| bytes == text.as_bytes())
    }
}

fn malformed(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("malformed response: {what:?}"))
}
