//! Takes memory back before requests lack it, and tells what it is used for.
//!
//! 1. The block cache gets what remains beside the memory for the largest request.
//! 2. After a refusal, idle interpreters are freed, and a checkpoint frees the dirty rows.
//! 3. The allocator's free pages go back to the system, since it cannot use them for large blocks.
//!
//! The Cache is replicated, so it shrinks only through the log (`reclaim.rs`).

use std::time::Duration;

use api::operating::NodeMemory;
use consensus::{Rest, env};
use state::{Fault, bounds::VALUE_BYTES_MAX_LIMIT, ids::ScopeId, settings::Capacity};
use storage::Engine;
use tokio::time::Instant;

use crate::Service;

const INTERVAL: Duration = Duration::from_millis(100);
/// The block cache keeps at least this part of the budget. Less memory is not worth a trim of the allocator.
const SMALL_PART_DIVISOR: usize = 64;
/// Fewer dirty rows are not worth a checkpoint.
const DIRTY_BYTES_MIN: usize = 2 << 20;
/// Trimming the allocator takes at most this part of the time.
const TRIM_TIME_DIVISOR: u32 = 20;

/// What the memory of a node is used for, in bytes.
#[derive(Clone, Copy, Debug)]
struct MemoryUse {
    /// The rows of the Cache, and the tables of their use.
    cache: usize,
    /// The block cache of the Value Store.
    blocks: usize,
    /// The rows that wait for a checkpoint.
    dirty_rows: usize,
    /// All reservations.
    requests: usize,
}

impl MemoryUse {
    fn sum(self) -> usize {
        self.cache + self.blocks + self.dirty_rows + self.requests
    }
}

impl Service {
    /// What this node's memory is used for, and its limits.
    pub fn memory(&self) -> NodeMemory {
        let uses @ MemoryUse { cache, blocks, dirty_rows, requests } = self.memory_use();
        let other = self.env.resident_bytes().unwrap_or(0).saturating_sub(uses.sum());
        let used = [
            ("cache", cache),
            ("blocks", blocks),
            ("dirty_rows", dirty_rows),
            ("requests", requests),
            ("sockets", self.in_flight.budget.sockets.held_bytes()),
            ("other", other),
        ];
        let Capacity { cache_bytes, overhead_bytes, command_bytes, value_bytes } = self.capacity().unwrap_or_default();
        let limits = [
            ("budget", Some(self.in_flight.budget.sizes.total_bytes as u64)),
            ("cache", overhead_bytes.map(|bytes| bytes.saturating_add(cache_bytes))),
            ("cache_data", Some(cache_bytes)),
            ("value", value_bytes.map(|bytes| bytes.min(VALUE_BYTES_MAX_LIMIT as u64))),
            ("command", command_bytes),
        ];
        let mut memory = NodeMemory::default();
        memory.used.extend(used.map(|(name, bytes)| (name.to_owned(), bytes as u64)));
        memory.limits.extend(limits.into_iter().filter_map(|(name, bytes)| Some((name.to_owned(), bytes?))));
        memory
    }

    /// The data that every member has memory for. `None` if the state cannot be read.
    pub fn capacity(&self) -> Option<Capacity> {
        self.peer_service().declarations().ok()?.capacity()
    }

    /// Scales a scope's use of the Cache's real memory to its quota, which the result reaches when that memory is used up. Short keys use it up
    /// before their quota. Their overhead counts only as far as the Cache is full.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn cache_used_bytes(&self, scope: ScopeId, quota_bytes: u64) -> Result<u64, Fault> {
        let Some(cache) = self.cache() else { return Ok(0) };
        let (stored_bytes, [own, all]) =
            (cache.group.local().usage(scope)?.bytes, cache.group.fullness(scope, quota_bytes)?);
        let overhead_bytes = ((own * quota_bytes as f64) as u64).saturating_sub(stored_bytes);
        Ok(stored_bytes + (overhead_bytes as f64 * all) as u64)
    }

    fn memory_use(&self) -> MemoryUse {
        MemoryUse {
            cache: self.cache().map_or(0, |cache| cache.group.engine().memory_bytes() as usize)
                + self.peer_service().key_use.memory_bytes(),
            blocks: self.values.engine().cached_bytes(),
            dirty_rows: self.values.engine().memory_bytes() as usize,
            requests: self.in_flight.reserved_bytes(),
        }
    }

    /// Keeps the node within its budget. Never returns. `shed` frees the caches of commands.
    pub async fn manage_memory(&self, shed: impl Fn()) {
        let budget = &self.in_flight.budget;
        let (ample_bytes, small_bytes) =
            (budget.sizes.soft_bytes() - budget.sizes.request_bytes, budget.sizes.total_bytes / SMALL_PART_DIVISOR);
        // The least resident memory beside the known uses, since the last trim.
        let (mut least_other_bytes, mut trim_at) = (budget.sizes.base_bytes, Instant::now());
        let mut timer = self.timer(INTERVAL);
        loop {
            let (uses, resident_bytes) = (self.memory_use(), budget.sample());
            budget.set_cache_bytes(uses.cache);
            self.values
                .engine()
                .limit_cache((ample_bytes + uses.blocks).saturating_sub(budget.used_bytes()).max(small_bytes));

            let is_short = budget.take_refusal() || budget.is_full();
            if is_short {
                shed();
                if uses.dirty_rows > DIRTY_BYTES_MIN {
                    self.values.request_checkpoint();
                }
            }

            let other_bytes = resident_bytes.saturating_sub(uses.sum());
            least_other_bytes = least_other_bytes.min(other_bytes);
            let may_help = is_short || other_bytes > least_other_bytes + small_bytes;
            if may_help && resident_bytes > ample_bytes / 2 && Instant::now() >= trim_at {
                let began = Instant::now();
                env::blocking(&*self.env, platform::allocator::trim).await;
                least_other_bytes = budget.sample().saturating_sub(self.memory_use().sum());
                trim_at = began + TRIM_TIME_DIVISOR * began.elapsed();
            }
            timer.wait(Rest::Second.only_if(!is_short)).await;
        }
    }
}
