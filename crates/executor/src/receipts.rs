//! Executes the commands of a named request at most once. A client names a request by its idempotency key, and a node by a [`Name`].
//!
//! 1. Each commit of such a request stores a [`Receipt`] with its writes. The receipt is named by the request and by the
//!    position of its first command, and has the number of its commands and their replies. So receipts form a chain.
//! 2. A job first reads the receipt at its position. If there is one, its replies are the response.
//! 3. The commit is refused if that receipt exists by then, so only one of two concurrent attempts takes effect.
//! 4. Every reply that a job returns is in a receipt, also an error, or the chain would have a gap. A repeat would then
//!    run through the gap, and past the receipts after it.
//! 5. A command that writes to the other store has an empty receipt in its own store, which sends repeats there too.
//! 6. A receipt may lack long replies. The node that has named the request then takes them from the attempt that it had in doubt.

use std::{borrow::Cow, collections::HashMap, sync::Arc};

use commands::{Outcome, Step};
use parking_lot::Mutex;
use serde_bytes::Bytes;
use state::{
    command::{Once, Receipt},
    ids::{RequestId, ScopeId, Store},
    kv::Value,
};
use tokio::time::Instant;

use crate::{
    Executor,
    error::Error,
    request::{Failure, Progress, Response},
};

/// The most bytes of replies in one receipt. A reply that does not fit is not kept.
const REPLIES_BYTES_MAX: usize = 256 * 1024;
/// A request of this size is sent again only if it has no receipt. For a smaller one, the leader finds that out sooner.
const LARGE_REQUEST_BYTES: usize = 64 * 1024;
const NOT_KEPT: &[u8] =
    b"-ERR an earlier attempt of this request has handled the command, and its reply was not kept; it was not run again\r\n";
const BEGUN: &[u8] =
    b"-ERR an earlier attempt of this request has begun this delete in steps, and may not have finished it: \
    send it again with a new idempotency key\r\n";

/// This node's producers (`state/apply/producers.rs`). Each [`Name`] has the use of one.
#[derive(Default)]
pub(crate) struct Producers {
    /// For each scope with a name in use: how many producers it has needed, and which of them are free.
    scopes: HashMap<ScopeId, (u64, Vec<u64>)>,
    sequence: u64,
}

/// The name under which a node can repeat a request after an unknown outcome.
pub(crate) struct Name {
    pub(crate) once: Once,
    producer: (Arc<Mutex<Producers>>, ScopeId, u64),
}

impl Name {
    /// Requests to the Cache get none, because their receipts would take its memory.
    pub(crate) fn new(executor: &Executor, scope: ScopeId, store: Store) -> Option<Self> {
        let service = &executor.service;
        if store == Store::Cache {
            return None;
        }
        // The store's time keeps the numbers ascending across restarts, with a million for each millisecond.
        let (least, node) = (service.now_ms(store).ok()? << 20, service.values().member().node.0);
        let producers = &mut *executor.producers.lock();
        producers.sequence = least.max(producers.sequence + 1);
        let (count, free) = producers.scopes.entry(scope).or_default();
        let number = free.pop().unwrap_or_else(|| std::mem::replace(count, *count + 1));
        let producer = (executor.producers.clone(), scope, number);
        Some(Self { once: Once::sequenced(id(node, number), producers.sequence), producer })
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        let (producers, scope, number) = &self.producer;
        let scopes = &mut producers.lock().scopes;
        let (count, free) = scopes.entry(*scope).or_default();
        free.push(*number);
        if free.len() as u64 == *count {
            scopes.remove(scope);
        }
    }
}

fn id(high: u64, low: u64) -> RequestId {
    RequestId((u128::from(high) << 64 | u128::from(low)).to_be_bytes())
}

impl Executor {
    /// Reads the receipt of a large request that is in doubt.
    ///
    /// # Errors
    /// If there is no linearizable view by the deadline.
    pub(crate) async fn receipt_of_large(
        &self,
        store: Store,
        (scope, once): (ScopeId, Once),
        bytes: usize,
        deadline: Instant,
    ) -> Result<Option<Receipt>, Error> {
        if bytes < LARGE_REQUEST_BYTES {
            return Ok(None);
        }
        Ok(self.reader(store, scope, deadline).await?.receipt(scope, once)?)
    }
}

impl Response {
    /// Whether it comes from a receipt that has not kept all replies.
    pub(crate) fn lacks_replies(&self) -> bool {
        self.steps().any(|(_, reply)| reply == NOT_KEPT)
    }

    /// Whether it has the replies that `recorded` has kept, and no further one.
    pub(crate) fn completes(&self, recorded: &Self) -> bool {
        let mut replies = self.steps().zip(recorded.steps());
        self.ended.len() == recorded.ended.len() && replies.all(|((_, own), (_, kept))| kept == own || kept == NOT_KEPT)
    }
}

impl Progress {
    /// Names the receipt that begins at this position.
    pub(crate) fn receipt_name(self) -> Once {
        let mut once = self.once;
        once.request.0.iter_mut().zip(self.position.to_le_bytes()).for_each(|(byte, mask)| *byte ^= mask);
        once
    }

    /// The receipt for a response.
    pub(crate) fn receipt(self, response: &Response) -> Receipt {
        let mut free_bytes = REPLIES_BYTES_MAX;
        let mut replies = postcard::to_stdvec(&response.ended.len());
        for (ended, reply) in response.steps() {
            let reply = match ended.outcome {
                // Only the node that has named a request knows that no other attempt goes on with it.
                Outcome::Continue(trimmed) if self.once.sequence().is_some() => {
                    Cow::Owned(Outcome::encode_continue(trimmed).into())
                }
                Outcome::Continue(_) => BEGUN.into(),
                _ => reply.into(),
            };
            let kept = if reply.len() <= free_bytes { &*reply } else { &[] };
            free_bytes -= kept.len();
            replies = replies.and_then(|replies| postcard::to_extend(Bytes::new(kept), replies));
        }
        let replies = Value::new(replies.expect("bytes always serialize"), usize::MAX).expect("there is no bound");
        Receipt { once: self.receipt_name(), commands: response.ended.len() as u32, replies }
    }

    /// The response that an earlier attempt has recorded.
    pub(crate) fn replay(self, receipt: &Receipt, steps: &[Step]) -> Response {
        if receipt.once.fingerprint != self.once.fingerprint {
            return Response::of(Failure::RequestReused);
        }
        if receipt.commands == 0 {
            return Response::of(Failure::OtherStore);
        }
        let kept: Vec<&[u8]> = postcard::from_bytes(receipt.replies.as_bytes()).unwrap_or_default();
        let mut response = Response::default();
        for at in 0..receipt.commands as usize {
            let reply = kept.get(at).filter(|reply| !reply.is_empty()).unwrap_or(&NOT_KEPT);
            response.replies.extend_from_slice(reply);
            response.end_step(steps.get(at).map_or(Outcome::Reply, |step| Outcome::decode(step, reply)), None);
        }
        response
    }
}
