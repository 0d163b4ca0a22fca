//! The replies that a connection has not sent yet.

use commands::connection::Replying;
use executor::{Error, reserve_reply};
use resp::reply::{Version, Writer};
use service::{Service, ledger::Reservation};

use crate::session::Session;

/// Replies are sent once the buffer holds this many bytes. It also keeps this capacity between pipelines.
pub(super) const REPLIES_BYTES: usize = 64 * 1024;

#[derive(Default)]
pub(super) struct Replies {
    pub(super) bytes: Vec<u8>,
    /// The memory reserved for the large ones.
    pub(super) reserved: Vec<Reservation>,
    /// Whether the connection is closed after them: after `QUIT`, or after a fatal error.
    pub(super) are_last: bool,
    /// How many of their bytes are still sent, once the connection ends without answering a command.
    cut_at: Option<usize>,
    /// Unless this is on, none of the bytes is sent.
    pub(super) replying: Replying,
}

impl Replies {
    /// A writer of the next reply.
    pub(super) fn writer(&mut self, version: Version) -> Writer<'_> {
        Writer::new(&mut self.bytes, version)
    }

    /// Reserves the memory of the reply that begins at `start`, or drops that reply.
    pub(super) fn reserve(&mut self, start: usize, service: &Service, session: &Session) -> Result<(), Error> {
        let reserved =
            reserve_reply(&service.in_flight.answer_bytes, session.scope_in_flight(), self.bytes.len() - start);
        let reserved = reserved.inspect_err(|_| self.discard(start))?;
        self.reserved.extend(reserved);
        Ok(())
    }

    /// Drops an unfinished reply.
    pub(super) fn discard(&mut self, start: usize) {
        self.bytes.truncate(start);
        self.bytes.shrink_to(REPLIES_BYTES);
    }

    /// Ends the connection after the replies so far. Later ones are not sent.
    pub(super) fn cut(&mut self) {
        (self.cut_at, self.are_last) = (self.cut_at.or(Some(self.bytes.len())), true);
    }

    pub(super) fn is_muted(&self) -> bool {
        self.replying != Replying::On
    }

    /// Drops the replies that are muted, and lets later ones be sent. Returns the mode so far.
    pub(super) fn unmute(&mut self) -> Replying {
        if self.is_muted() {
            self.clear();
        }
        std::mem::take(&mut self.replying)
    }

    /// The bytes to send.
    pub(super) fn unsent(&self) -> &[u8] {
        if self.is_muted() {
            return &[];
        }
        &self.bytes[..self.cut_at.unwrap_or(usize::MAX).min(self.bytes.len())]
    }

    /// Drops the bytes that were sent to a client that reads no more. The connection ends after the others.
    pub(super) fn keep_after(&mut self, sent: usize) {
        self.bytes.drain(..sent);
        (self.cut_at, self.are_last) = (self.cut_at.map(|at| at - sent), true);
    }

    /// Releases the replies that were sent.
    pub(super) fn clear(&mut self) {
        self.discard(0);
        self.reserved.clear();
        self.cut_at = self.cut_at.map(|_| 0);
    }
}
