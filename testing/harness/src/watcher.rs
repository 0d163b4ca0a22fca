//! Reads the server-sent events of a watch, as the text that the node has sent.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use insidb_testkit::http::{self, Responses};
use serde_json::Value;

use crate::{Answer, Client};

/// One event.
#[derive(Clone, Debug)]
pub struct Event {
    /// Its lines, without the empty one at the end.
    pub text: String,
}

impl Event {
    /// The value of a line, such as `id` or `event`.
    pub fn field(&self, name: &str) -> Option<&str> {
        http::field(&self.text, name)
    }

    pub fn name(&self) -> &str {
        self.field("event").unwrap()
    }

    pub fn id(&self) -> u64 {
        self.field("id").unwrap().parse().unwrap()
    }

    pub fn data(&self) -> Value {
        serde_json::from_str(self.field("data").unwrap()).unwrap()
    }
}

/// The events of one stream. The iterator ends when the stream does, and passes over `alive`.
pub struct Watcher(Box<dyn BufRead + Send>);

impl Watcher {
    /// Reads the events of a body that another program has received.
    pub fn of(body: impl Read + Send + 'static) -> Self {
        Self(Box::new(BufReader::new(body)))
    }

    /// The next event, even if it is `alive`. Panics if the stream is cut off.
    pub fn next_any(&mut self) -> Option<Event> {
        let mut text = String::new();
        while !text.ends_with("\n\n") {
            if self.0.read_line(&mut text).unwrap() == 0 {
                assert_eq!(text, "", "the stream ends inside an event");
                return None;
            }
        }
        text.truncate(text.len() - 2);
        Some(Event { text })
    }

    /// The next `count` events, one line each, with their fields in the order sent.
    pub fn lines(&mut self, count: usize) -> Vec<String> {
        self.take(count).map(|event| event.text.replace('\n', " | ")).collect()
    }
}

impl Iterator for Watcher {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        std::iter::from_fn(|| self.next_any()).find(|event| event.name() != "alive")
    }
}

impl Client {
    /// Opens a watch, which must be accepted. `path` is below the base path.
    pub fn watch(self, path: &str) -> Watcher {
        self.watch_with(path, "").1
    }

    /// As [`Client::watch`], with more headers, each with its line end. Also returns the head of the response.
    pub fn watch_with(self, path: &str, headers: &str) -> (Answer, Watcher) {
        self.try_watch(path, headers).unwrap_or_else(|refused| panic!("{} {}", refused.status, refused.text()))
    }

    /// As [`Client::watch_with`], but returns a refusal.
    pub fn try_watch(mut self, path: &str, headers: &str) -> Result<(Answer, Watcher), Answer> {
        self.send_request("GET", path, headers, &[]).unwrap();
        let mut answer = self.read_answer("HEAD").unwrap();
        if answer.status != 200 {
            answer.body = self.read(|responses| responses.body(&answer)).unwrap();
            return Err(answer);
        }
        assert_eq!(answer.header("transfer-encoding"), Some("chunked"));
        Ok((answer, Watcher::of(Chunks { client: self, chunk: Cursor::default() })))
    }
}

/// A chunked body. It fails if the connection closes before the last chunk.
struct Chunks {
    client: Client,
    chunk: Cursor<Vec<u8>>,
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.fill_buf()?.is_empty() {
            self.chunk = Cursor::new(self.client.read(Responses::chunk)?);
        }
        self.chunk.read(buffer)
    }
}
