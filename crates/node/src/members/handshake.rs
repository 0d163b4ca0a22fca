//! How a process proves to its peers that it speaks for its node, and does not run on a copy of the data directory.
//!
//! 1. Every process introduces itself to the other members when it starts (`handshake/introduce.rs`). It says which
//!    starts its data directory has had, and where it is reached.
//! 2. A peer that knows of a start which the directory lacks refuses the process: the directory is a copy, or was
//!    restored.
//! 3. The peer then asks at the address where the membership has the node. If another process of the node answers
//!    there, it is the original, and the caller runs on a copy. This works even when the original has not been
//!    restarted since it was copied.
//! 4. If nobody answers there, the node has moved, or it is a copy whose original does not answer at the moment. The
//!    leader decides. It accepts the process once the former address has been silent for
//!    [`SILENCE_MIN`](accept::SILENCE_MIN), and writes the new address into the membership, which the followers go by.
//!    It needs a majority for that, so that no leader that is cut off does it.
//! 5. Without a leader each peer decides for itself, after [`LEADERLESS_SILENCE_MIN`](accept::LEADERLESS_SILENCE_MIN).
//!    A peer that has moved too does not wait, since then all nodes have moved.
//! 6. The peer notes the accepted process durably, and refuses messages of every other process of that node
//!    (`peer/fence.rs`).
//!
//! A copy whose original stays unreachable for that long takes its place. A leader accepts it only when it has all that
//! the original had acknowledged.

pub(crate) mod accept;
pub(crate) mod introduce;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use consensus::transport::wire::WireError;
use peer::{fence::Fence, message::Hello};
use state::ids::NodeId;

/// What a release answers to a question that came after it.
const UNDECODABLE: &str = "the question cannot be decoded";

/// What a node needs to accept others.
#[derive(Debug)]
pub(crate) struct Handshakes {
    pub(crate) fence: Arc<Fence>,
    /// Where the accepted processes are kept.
    data_dir: PathBuf,
    /// One process is accepted at a time, so that of two with equal claims one comes first.
    accepting: Arc<tokio::sync::Mutex<()>>,
    /// Since when a node's former address has been silent, and for which of its processes that was counted.
    silent: Mutex<BTreeMap<NodeId, (u64, Duration)>>,
}

impl Handshakes {
    pub(crate) fn new(fence: Arc<Fence>, data_dir: PathBuf) -> Self {
        Self { fence, data_dir, accepting: Arc::default(), silent: Mutex::default() }
    }

    /// For how long a node's former address has been silent, if it is now.
    fn silence(&self, hello: &Hello, is_silent: bool, now: Duration) -> Duration {
        let mut silent = self.silent.lock().unwrap_or_else(PoisonError::into_inner);
        if !is_silent {
            silent.remove(&hello.node);
            return Duration::ZERO;
        }
        let (process, since) = silent.entry(hello.node).or_insert((hello.process, now));
        if *process != hello.process {
            (*process, *since) = (hello.process, now);
        }
        now.saturating_sub(*since)
    }
}

/// Whether the peer is of a release that does not know the question.
pub(crate) fn is_of_earlier_release(error: &WireError) -> bool {
    matches!(error, WireError::Refused(reason) if reason.contains(UNDECODABLE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use peer::starts::Starts;

    #[test]
    fn the_silence_of_a_former_address_begins_anew_with_each_answer() {
        let handshakes = Handshakes::new(Arc::default(), PathBuf::new());
        let hello = |process| Hello {
            node: NodeId(2),
            process,
            starts: Starts::default(),
            address: "db4:8082".to_owned(),
            last_index: 1,
        };
        let second = Duration::from_secs(1);
        let silence = |process, is_silent, at| handshakes.silence(&hello(process), is_silent, second * at);
        assert_eq!(silence(7, true, 1), Duration::ZERO);
        assert_eq!(silence(7, true, 7), second * 6);
        assert_eq!(silence(8, true, 8), Duration::ZERO, "another process begins anew");
        assert_eq!(silence(8, true, 9), second);
        assert_eq!(silence(8, false, 10), Duration::ZERO);
        assert_eq!(silence(8, true, 11), Duration::ZERO, "it has answered meanwhile");
    }
}
