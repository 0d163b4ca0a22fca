//! Ends an import whose own reads would cost the source keys. Evictions beside the application's writes are the server's policy.

use insidb_client::Keyspace;

use super::Source;
use crate::failure::{Exit, Failure};
use crate::import::tally::Reason;
use crate::records::key_name;
use crate::remote::Info;

/// What a server needs for any import: a connection's buffers, and statistics for each new command.
const OVERHEAD_BYTES: u64 = 128 << 10;
const FULL: &str = "the source is at its maxmemory, so any connection or read can make it evict keys";
const HINT: &str = "raise the source's maxmemory, or give --trust-source to accept evictions";

impl<S: Keyspace> Source<'_, '_, S> {
    /// Keys that go into the Cache may be evicted there too.
    fn accepts_evictions(&self) -> bool {
        let options = &self.importer.options;
        options.trust_source || (!options.dry_run && self.routes.iter().all(|route| route.is_volatile))
    }

    fn lacks_bytes(&self, bytes: u64) -> bool {
        self.survey.info.as_ref().and_then(Info::bytes_until_eviction).is_some_and(|free| free < bytes)
    }

    /// Warns of a full source. A dry run would save none of the keys that it costs, and is refused.
    pub(super) fn check_fullness(&mut self) -> Result<(), Failure> {
        if !self.lacks_bytes(OVERHEAD_BYTES) {
            Ok(())
        } else if self.importer.options.dry_run && !self.accepts_evictions() {
            Err(Failure::new(FULL, HINT, Exit::Refused))
        } else {
            self.importer.warn(FULL)
        }
    }

    /// Refuses a value or member that the source cannot send without evictions.
    pub(super) fn admit_read(&self, key: &[u8], bytes: u64) -> Result<(), Failure> {
        if bytes > OVERHEAD_BYTES && self.lacks_bytes(bytes) && !self.accepts_evictions() {
            let message = format!("the source would evict keys to send {bytes} bytes of the {}", key_name(key));
            return Err(Failure::new(message, HINT, Exit::Refused));
        }
        Ok(())
    }

    /// Fails once the target may have the last copy of an evicted key.
    pub(super) fn refuse_evictions(&self) -> Result<(), Failure> {
        let has_evicted = self.survey.evicts_for_reads || self.importer.tally.left_out.contains_key(&Reason::Evicted);
        if has_evicted && !self.accepts_evictions() {
            let message = "the source has evicted keys, so the import stops, and the target keeps its copies of them";
            return Err(Failure::new(message, HINT, Exit::Negative));
        }
        Ok(())
    }
}
