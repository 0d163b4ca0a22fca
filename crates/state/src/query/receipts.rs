//! Reads what `apply/receipts.rs` stores.

use storage::View;

use super::Reader;
use crate::{
    command::{Once, Receipt},
    ids::{RequestId, ScopeId},
    kv::Value,
    layout,
    outcome::{Fault, RequestRecord},
};

impl<V: View> Reader<V> {
    /// The receipt with this name. It has no replies if they were dropped.
    pub fn receipt(&self, scope: ScopeId, request: RequestId) -> Result<Option<Receipt>, Fault> {
        let record: Option<RequestRecord> = layout::load(self.view(), &layout::request_record_key(scope, request))?;
        let Some(RequestRecord { fingerprint, index, writes, .. }) = record else { return Ok(None) };
        let commands = writes.first().and_then(|write| write.sum?.try_into().ok()).unwrap_or(0);
        let replies = self.view().get(&layout::replies_key(scope, index, request))?;
        let replies = Value::new(replies.as_deref().unwrap_or_default(), usize::MAX).expect("there is no bound");
        Ok(Some(Receipt { once: Once { request, fingerprint }, commands, replies }))
    }
}
