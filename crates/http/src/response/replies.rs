//! Writes the replies of Redis commands as JSON, in the form of [`api::redis::Executed`].
//!
//! The commands have run by now, and a popped element exists nowhere else. So nothing here can fail:
//!
//! 1. Every reply has a form in JSON. A string that is not UTF-8 becomes `{"base64":"…"}`.
//! 2. No further memory is reserved. The replies stay in RESP, within the reservation that was made before their commit, and are
//!    translated one piece at a time while the client reads. A response of one piece has a `Content-Length`.

use std::{convert::Infallible, io, iter};

use axum::{body::Body, response::Response};
use base64::Engine as _;
use bytes::{Buf as _, Bytes};
use futures_util::stream;
use resp::answer::{self, Answer, Head};
use serde::Serializer as _;
use serde_json::ser::{Formatter, Serializer};

use super::typed;
use crate::{long_texts, request::bytes::BASE64};

/// A piece is sent once it holds this many bytes.
const PIECE_BYTES: usize = 32 * 1024;
/// The most bytes of a string that one step encodes. It is a multiple of 3, so that base64 pads only the last step.
const STEP_BYTES: usize = 6 * 1024;
const PARTS_PER_CHECKPOINT: usize = 1_024;
const UNREADABLE: &[u8] = b"ERR the command may have been executed, but it has no valid reply";

/// The text of the first reply, if that is an error.
pub(crate) fn first_error(mut replies: &[u8]) -> Option<String> {
    match answer::head(&mut replies) {
        Ok(Head::Scalar(Answer::Error(text))) => Some(String::from_utf8_lossy(text).into_owned()),
        _ => None,
    }
}

/// How replies become results.
#[derive(Clone, Copy)]
pub(crate) enum Layout {
    /// One reply is one result.
    Single,
    /// This many replies are a list of results.
    Pipeline(usize),
    /// The elements of one reply are a list of results.
    Transaction,
}

/// Responds with the replies. With `in_base64`, all strings but the result `OK` are in base64.
pub(crate) fn respond(replies: Bytes, layout: Layout, in_base64: bool) -> Response {
    let mut encoder = Encoder { replies, in_base64, pending: Vec::new(), json: Vec::new() };
    match layout {
        Layout::Single => encoder.pending.push(Pending::Reply(Place::Result)),
        Layout::Pipeline(count) => encoder.open_array(count, Place::Result),
        Layout::Transaction => encoder.pending.push(Pending::Reply(Place::Transaction)),
    }
    let first = encoder.piece();
    let body = if encoder.pending.is_empty() {
        Body::from(first)
    } else {
        let rest = iter::from_fn(move || (!encoder.pending.is_empty()).then(|| encoder.piece()));
        Body::from_stream(stream::iter(iter::once(first).chain(rest).map(Ok::<_, Infallible>)))
    };
    typed(body, "application/json")
}

/// Where a reply stands in the JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// It is a command's result.
    Result,
    /// It is an element of an array.
    Element,
    /// It is the array of a transaction's results.
    Transaction,
}

/// A part of the JSON that is not written yet.
enum Pending {
    Reply(Place),
    /// This many further elements of an array, and its end.
    Elements(usize, Place),
    /// The rest of a string, as text.
    Text(Bytes),
    /// The rest of a string, as base64.
    Base64(Bytes),
    Syntax(&'static [u8]),
}

struct Encoder {
    /// The replies that are not read yet.
    replies: Bytes,
    in_base64: bool,
    /// A stack, whose last part comes next.
    pending: Vec<Pending>,
    json: Vec<u8>,
}

impl Encoder {
    fn piece(&mut self) -> Bytes {
        for count in 1usize.. {
            let Some(part) = self.pending.pop_if(|_| self.json.len() < PIECE_BYTES) else { break };
            self.write(part);
            if count.is_multiple_of(PARTS_PER_CHECKPOINT) {
                fair::checkpoint();
            }
        }
        let json = std::mem::take(&mut self.json);
        if self.pending.is_empty() {
            // The connection may still buffer the last piece, so that keeps the reservation.
            return Bytes::from_owner(LastPiece { json, _replies: self.replies.clone() });
        }
        fair::checkpoint();
        json.into()
    }

    fn write(&mut self, part: Pending) {
        match part {
            Pending::Reply(place) => self.open_reply(place),
            Pending::Elements(0, _) => self.json.push(b']'),
            Pending::Elements(count, place) => {
                self.json.push(b',');
                self.pending.extend([Pending::Elements(count - 1, place), Pending::Reply(place)]);
            }
            Pending::Text(bytes) => {
                // The step ends at a character's boundary. Only an error's text can be invalid.
                let Some(chunk) = bytes[..bytes.len().min(STEP_BYTES)].utf8_chunks().next() else { return };
                let (text, taken) = match chunk.valid() {
                    "" => ("\u{fffd}", chunk.invalid().len()),
                    text => (text, text.len()),
                };
                Serializer::with_formatter(&mut self.json, Unquoted)
                    .serialize_str(text)
                    .expect("text always serializes");
                self.pending.push(Pending::Text(bytes.slice(taken..)));
            }
            Pending::Base64(bytes) => {
                let taken = bytes.len().min(STEP_BYTES);
                self.json.extend_from_slice(BASE64.encode(&bytes[..taken]).as_bytes());
                self.pending.extend((taken < bytes.len()).then(|| Pending::Base64(bytes.slice(taken..))));
            }
            Pending::Syntax(syntax) => self.json.extend_from_slice(syntax),
        }
    }

    fn open_reply(&mut self, place: Place) {
        let replies = self.replies.clone();
        let mut rest = &replies[..];
        let head = answer::head(&mut rest);
        self.replies.advance(replies.len() - rest.len());
        let error = match head {
            Ok(Head::Scalar(Answer::Error(text))) => replies.slice_ref(text),
            Ok(Head::Aggregate(length)) if place == Place::Transaction => {
                return self.open_array(length, Place::Result);
            }
            Ok(head) => return self.open_value(&replies, head, place != Place::Element),
            Err(answer::Invalid) => Bytes::from_static(UNREADABLE),
        };
        self.open(br#"{"error":""#, br#""}"#);
        self.pending.push(Pending::Text(error));
    }

    fn open_value(&mut self, replies: &Bytes, head: Head<'_>, is_result: bool) {
        if is_result {
            self.open(br#"{"result":"#, b"}");
        }
        match head {
            Head::Aggregate(length) => self.open_array(length, Place::Element),
            Head::Scalar(Answer::Integer(number)) => self.json.extend_from_slice(number.to_string().as_bytes()),
            Head::Scalar(Answer::Bytes(bytes)) => self.open_string(replies.slice_ref(bytes), is_result),
            Head::Scalar(_) => self.json.extend_from_slice(b"null"),
        }
    }

    fn open_string(&mut self, bytes: Bytes, is_result: bool) {
        // Clients expect the result `OK` without base64.
        if self.in_base64 && !(is_result && bytes == "OK") {
            self.open(b"\"", b"\"");
            self.pending.push(Pending::Base64(bytes));
        } else if long_texts::work(bytes.len(), || str::from_utf8(&bytes).is_ok()) {
            self.open(b"\"", b"\"");
            self.pending.push(Pending::Text(bytes));
        } else {
            self.open(br#"{"base64":""#, br#""}"#);
            self.pending.push(Pending::Base64(bytes));
        }
    }

    fn open_array(&mut self, length: usize, place: Place) {
        self.json.push(b'[');
        self.pending.push(Pending::Elements(length.saturating_sub(1), place));
        self.pending.extend((length > 0).then_some(Pending::Reply(place)));
    }

    fn open(&mut self, start: &[u8], end: &'static [u8]) {
        self.json.extend_from_slice(start);
        self.pending.push(Pending::Syntax(end));
    }
}

struct LastPiece {
    json: Vec<u8>,
    _replies: Bytes,
}

impl AsRef<[u8]> for LastPiece {
    fn as_ref(&self) -> &[u8] {
        &self.json
    }
}

/// Escapes a part of a string.
struct Unquoted;

impl Formatter for Unquoted {
    fn begin_string<W: ?Sized + io::Write>(&mut self, _: &mut W) -> io::Result<()> {
        Ok(())
    }

    fn end_string<W: ?Sized + io::Write>(&mut self, _: &mut W) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use api::redis::{Executed, Reply};
    use http_body_util::BodyExt;

    use super::*;

    async fn results(replies: Vec<u8>, count: usize, in_base64: bool) -> Vec<Executed> {
        let body = respond(replies.into(), Layout::Pipeline(count), in_base64).into_body();
        serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap()
    }

    fn bulk(bytes: &[u8]) -> Vec<u8> {
        [format!("${}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat()
    }

    #[tokio::test]
    async fn every_reply_has_the_form_of_the_api() {
        let replies = b"+OK\r\n-ERR \"\xff\"\r\n*6\r\n:-1\r\n$-1\r\n*0\r\n$0\r\n\r\n$1\r\n\xff\r\n-ERR in\r\n";
        let elements = vec![
            Reply::Integer(-1),
            Reply::Null,
            Reply::Array(Vec::new()),
            Reply::Text(String::new()),
            Reply::Bytes { base64: "/w==".to_owned() },
            Reply::Error { error: "ERR in".to_owned() },
        ];
        let expected = [
            Executed::Result(Reply::Text("OK".to_owned())),
            Executed::Error("ERR \"\u{fffd}\"".to_owned()),
            Executed::Result(Reply::Array(elements)),
        ];
        assert_eq!(results(replies.to_vec(), 3, false).await, expected);
    }

    #[tokio::test]
    async fn a_long_string_is_whole_wherever_its_steps_end() {
        for shift in 0..4 {
            let text = "x".repeat(shift) + &"😀\0\"ä".repeat(PIECE_BYTES / 2);
            let encoded = Reply::Text(BASE64.encode(&text));
            assert_eq!(results(bulk(text.as_bytes()), 1, true).await, [Executed::Result(encoded)]);
            assert_eq!(results(bulk(text.as_bytes()), 1, false).await, [Executed::Result(Reply::Text(text))]);
        }
    }
}
