//! Reads what `apply/receipts.rs` and `apply/producers.rs` store.

use storage::{Read, View};

use super::Reader;
use crate::{
    command::{Once, Receipt},
    ids::ScopeId,
    kv::Value,
    layout::{self, LastReceipt},
    outcome::{Fault, RequestRecord},
};

impl<V: View> Reader<V> {
    /// The receipt under the name of `once`, which may be that of another request. It has no replies if they were dropped.
    pub fn receipt(&self, scope: ScopeId, once @ Once { request, .. }: Once) -> Result<Option<Receipt>, Fault> {
        if once.sequence().is_some() {
            return last_receipt(self.view(), scope, once);
        }
        let record: Option<RequestRecord> = layout::load(self.view(), &layout::request_record_key(scope, request))?;
        let Some(RequestRecord { fingerprint, index, writes, .. }) = record else { return Ok(None) };
        let commands = writes.first().and_then(|write| write.sum?.try_into().ok()).unwrap_or(0);
        let replies = self.view().get(&layout::replies_key(scope, index, request))?;
        let replies = Value::new(replies.as_deref().unwrap_or_default(), usize::MAX).expect("there is no bound");
        Ok(Some(Receipt { once: Once { request, fingerprint }, commands, replies }))
    }
}

/// The receipt of a sequenced request, or of a later request of its producer.
pub(crate) fn last_receipt(read: &impl Read, scope: ScopeId, once: Once) -> Result<Option<Receipt>, Fault> {
    let last: Option<LastReceipt> = layout::load(read, &layout::producer_key(scope, once.request))?;
    let Some(last) = last.filter(|last| Some(last.sequence) >= once.sequence()) else { return Ok(None) };
    let once = Once::sequenced(once.request, last.sequence);
    let replies = match last.replies {
        Ok(replies) => replies,
        Err(index) => {
            read.get(&layout::replies_key(scope, index, once.replies_id()))?.as_deref().unwrap_or_default().into()
        }
    };
    let replies = Value::new(replies, usize::MAX).expect("there is no bound");
    Ok(Some(Receipt { once, commands: last.commands, replies }))
}
