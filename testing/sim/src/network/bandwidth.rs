//! Limits the rate at which each machine sends to the other nodes.
//!
//! Large messages leave one after another. A small one has a connection of its own, and waits only for the link's buffer.

use std::collections::BTreeMap;

use super::{Net, Place};

/// The largest message that fits one packet.
const SMALL_BYTES_MAX: usize = 1_500;
/// The delay of a full buffer.
const BUFFER_NS: u64 = 40_000_000;

#[derive(Default)]
pub(super) struct Bandwidth {
    /// `None` stands for no limit.
    mbit_per_s: Option<u64>,
    /// When each machine has sent all that it has queued.
    busy_until_ns: BTreeMap<Place, u64>,
    sent_bytes: u64,
}

impl Bandwidth {
    /// Queues a message, and returns when it has left its machine.
    pub(super) fn send(&mut self, from: Place, bytes: usize, now_ns: u64) -> u64 {
        self.sent_bytes += bytes as u64;
        let Some(mbit_per_s) = self.mbit_per_s.filter(|_| bytes > 0) else { return now_ns };
        let busy_until_ns = self.busy_until_ns.entry(from).or_default();
        *busy_until_ns = now_ns.max(*busy_until_ns) + 8_000 * bytes as u64 / mbit_per_s;
        if bytes > SMALL_BYTES_MAX { *busy_until_ns } else { (now_ns + BUFFER_NS).min(*busy_until_ns) }
    }
}

impl Net {
    /// Sets the rate of all machines. `None` lifts the limit.
    pub(crate) fn limit_links(&self, mbit_per_s: Option<u64>) {
        self.state().bandwidth.mbit_per_s = mbit_per_s;
    }

    /// The bytes that the nodes have sent to each other since the last call.
    pub(crate) fn take_sent_bytes(&self) -> u64 {
        std::mem::take(&mut self.state().bandwidth.sent_bytes)
    }
}
