//! Parses server-sent events (HTML Living Standard, section 9.2.6) from bytes that arrive in chunks of any size.

use bytes::{Buf as _, Bytes};

/// One server-sent event. A field that the event lacks is empty: unlike in a browser, no event inherits an earlier `id`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) id: Vec<u8>,
    pub(super) event: Vec<u8>,
    /// The `data` lines, each with a newline at its end.
    pub(super) data: Vec<u8>,
}

/// The parser of one connection.
#[derive(Default)]
pub(super) struct Frames {
    unread: Bytes,
    line: Vec<u8>,
    frame: Frame,
    /// Whether the last line ended with CR, so that an LF after it ends no line.
    follows_cr: bool,
}

impl Frames {
    /// Takes the next chunk, once [`Frames::next`] has returned `None`.
    pub(super) fn feed(&mut self, chunk: Bytes) {
        self.unread = chunk;
    }

    /// The size of the incomplete event.
    pub(super) fn held_bytes(&self) -> usize {
        self.line.len() + self.frame.data.len()
    }

    /// Returns the next event, or `None` if it needs another chunk.
    pub(super) fn next(&mut self) -> Option<Frame> {
        while let Some(end) = self.unread.iter().position(|byte| matches!(byte, b'\r' | b'\n')) {
            let is_lf_of_crlf = self.follows_cr && self.line.is_empty() && self.unread[0] == b'\n';
            self.follows_cr = self.unread[end] == b'\r';
            self.line.extend_from_slice(&self.unread[..end]);
            self.unread.advance(end + 1);
            if !self.line.is_empty() {
                self.end_field();
            } else if !is_lf_of_crlf && self.frame != Frame::default() {
                return Some(std::mem::take(&mut self.frame));
            }
        }
        self.line.extend_from_slice(&std::mem::take(&mut self.unread));
        None
    }

    fn end_field(&mut self) {
        let line = std::mem::take(&mut self.line);
        let mut parts = line.splitn(2, |byte| *byte == b':');
        let (name, value) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let value = value.strip_prefix(b" ").unwrap_or(value);
        match name {
            b"id" => self.frame.id = value.to_vec(),
            b"event" => self.frame.event = value.to_vec(),
            b"data" => {
                self.frame.data.extend_from_slice(value);
                self.frame.data.push(b'\n');
            }
            // A comment, or an unknown field.
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: &str = ": a comment\n\nid: 7\nevent: set\ndata: {\"key\":\"値: é\"}\n\n\n\
        id:\nevent:entry\nretry: 5\ndata: one\ndata\ndata:  three\n\nevent: alive\n\nid: 9\nevent: set\ndata: cut off\n";

    fn parse<'a>(chunks: impl IntoIterator<Item = &'a [u8]>) -> Vec<Frame> {
        let (mut frames, mut parsed) = (Frames::default(), Vec::new());
        for chunk in chunks {
            frames.feed(Bytes::copy_from_slice(chunk));
            parsed.extend(std::iter::from_fn(|| frames.next()));
        }
        parsed
    }

    #[test]
    fn events_are_the_same_wherever_the_input_is_cut() {
        let expected = [("7", "set", "{\"key\":\"値: é\"}\n"), ("", "entry", "one\n\n three\n"), ("", "alive", "")]
            .map(|(id, event, data)| Frame { id: id.into(), event: event.into(), data: data.into() });
        for line_end in ["\n", "\r\n", "\r"] {
            let stream = STREAM.replace('\n', line_end).into_bytes();
            assert_eq!(parse(stream.chunks(1)), expected, "{line_end:?}");
            for first in 0..=stream.len() {
                for second in first..=stream.len().min(first + 4) {
                    let chunks = [&stream[..first], &stream[first..second], &stream[second..]];
                    assert_eq!(parse(chunks), expected, "{line_end:?} cut at {first} and {second}");
                }
            }
        }
    }
}
