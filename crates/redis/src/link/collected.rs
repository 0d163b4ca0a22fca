//! The replies to the commands of an HTTP request.
//!
//! A command that has run never loses its reply. Once the replies have reached a bound, the later commands are refused instead.

use service::ledger::{Reservation, SMALL_ANSWER_BYTES};

use super::WRITE_BYTES_MAX;

/// No further command begins after the replies have this many bytes.
const BYTES_MAX: usize = 64 << 20;

/// The error of each command that is not executed because the replies are [full](Collected::is_full).
pub(crate) const FULL: commands::Error = commands::Error::too_large(
    "the earlier replies are over 64 MiB, or this API key's share of answer_bytes_in_flight_max, so this request has not \
     executed the command: send fewer at once",
);

/// Replies, and the reservations of their memory.
pub struct Collected {
    bytes: Vec<u8>,
    /// The memory that was reserved for large replies before their commands committed.
    adopted: Vec<Reservation>,
    adopted_bytes: usize,
    /// The memory of all other replies.
    rest: Reservation,
    lacks_memory: bool,
}

impl Collected {
    pub(crate) fn new(rest: Reservation) -> Self {
        Self { bytes: Vec::new(), adopted: Vec::new(), adopted_bytes: 0, rest, lacks_memory: false }
    }

    /// Takes over the reservations of the next replies. If they were released first, another request could take the memory.
    pub(crate) fn adopt(&mut self, reserved: &mut Vec<Reservation>) {
        self.adopted_bytes += reserved.iter().map(Reservation::amount).sum::<usize>();
        self.adopted.append(reserved);
    }

    /// Adds replies, even if their memory cannot be reserved.
    pub(super) fn add(&mut self, replies: &[u8]) {
        let total_bytes = self.bytes.len() + replies.len();
        let rest_bytes = total_bytes.saturating_sub(self.adopted_bytes);
        self.lacks_memory |= rest_bytes > SMALL_ANSWER_BYTES && self.rest.resize(rest_bytes).is_err();
        if self.bytes.len() > WRITE_BYTES_MAX && total_bytes > self.bytes.capacity() {
            let capacity = total_bytes.max(2 * self.bytes.capacity());
            fair::apart(|| fair::grow(&mut self.bytes, capacity));
        }
        for piece in replies.chunks(WRITE_BYTES_MAX) {
            self.bytes.extend_from_slice(piece);
            fair::checkpoint();
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.lacks_memory || self.bytes.len() >= BYTES_MAX
    }
}

/// The replies in RESP2, one after another.
impl AsRef<[u8]> for Collected {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
