//! Executes the commands of a request with an idempotency key at most once.
//!
//! 1. Each commit of such a request stores a [`Receipt`] with its writes. The receipt is named by the request and by the
//!    position of its first command, and has the number of its commands and their replies. So receipts form a chain.
//! 2. A job first reads the receipt at its position. If there is one, its replies are the response.
//! 3. The commit is refused if that receipt exists by then, so only one of two concurrent attempts takes effect.
//! 4. Every reply that a job returns is in a receipt, also an error, or the chain would have a gap. A repeat would then
//!    run through the gap, and past the receipts after it.
//! 5. A command that writes to the other store has an empty receipt in its own store, which sends repeats there too.

use serde_bytes::Bytes;
use state::{
    applied::FEATURE_LEVEL_RECEIPTS,
    command::{Once, Receipt},
    ids::{RequestId, Store},
    kv::Value,
};

use crate::{
    Executor,
    request::{Failure, Progress, Response},
};

/// The most bytes of replies in one receipt. A reply that does not fit is not kept.
const REPLIES_BYTES_MAX: usize = 256 * 1024;
const NOT_KEPT: &[u8] =
    b"-ERR an earlier attempt of this request has handled the command, and its reply was not kept; it was not run again\r\n";
const BEGUN: &[u8] =
    b"-ERR an earlier attempt of this request has begun this delete in steps, and may not have finished it: \
    send it again with a new idempotency key\r\n";

impl Executor {
    /// A new name for a request of this node, under which it can be repeated after an unknown outcome. Requests to the
    /// Cache get none, because the receipts of a busy queue would take too much memory.
    pub fn name_attempt(&self, store: Store) -> Option<Progress> {
        let service = &self.service;
        (store == Store::Values && service.peer_service().has_level(FEATURE_LEVEL_RECEIPTS)).then(|| {
            let random = u128::from(service.env.random_u64()) << 64 | u128::from(service.env.random_u64());
            let once = Once { request: RequestId(random.to_le_bytes()), fingerprint: [0; 16] };
            Progress { once, position: 0, records_reads: false }
        })
    }
}

impl Progress {
    /// Names the receipt that begins at this position.
    pub(crate) fn receipt_name(self) -> Once {
        let mut once = self.once;
        once.request.0.iter_mut().zip(self.position.to_le_bytes()).for_each(|(byte, mask)| *byte ^= mask);
        once
    }

    /// The receipt for a response. An empty reply marks the beginning of a delete in steps.
    pub(crate) fn receipt(self, response: &Response) -> Receipt {
        let (mut start, mut free_bytes) = (0, REPLIES_BYTES_MAX);
        let kept = |end: &usize| {
            let reply = &response.replies[std::mem::replace(&mut start, *end)..*end];
            let reply = if reply.is_empty() { BEGUN } else { reply };
            let reply = if reply.len() <= free_bytes { reply } else { &[] };
            free_bytes -= reply.len();
            Bytes::new(reply)
        };
        let replies = postcard::to_stdvec(&response.ends.iter().map(kept).collect::<Vec<_>>());
        let replies = Value::new(replies.expect("bytes always serialize"), usize::MAX).expect("there is no bound");
        Receipt { once: self.receipt_name(), commands: response.ends.len() as u32, replies }
    }

    /// The response that an earlier attempt has recorded.
    pub(crate) fn replay(self, receipt: &Receipt) -> Response {
        if receipt.once.fingerprint != self.once.fingerprint {
            return Response::of(Failure::RequestReused);
        }
        if receipt.commands == 0 {
            return Response::of(Failure::OtherStore);
        }
        let kept: Vec<&[u8]> = postcard::from_bytes(receipt.replies.as_bytes()).unwrap_or_default();
        let mut response = Response::default();
        for at in 0..receipt.commands as usize {
            response.replies.extend_from_slice(kept.get(at).filter(|reply| !reply.is_empty()).unwrap_or(&NOT_KEPT));
            response.ends.push(response.replies.len());
        }
        response
    }
}
