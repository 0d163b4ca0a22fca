//! The one pool of a node with the setting `memory`. Requests get what the stores and everything else leave.
//!
//! The memory in use is the process's resident memory, so it includes what nobody has reserved: connections, logs, messages of peers, and
//! what the allocator retains. Reservations count too, because their memory may not be allocated yet.
//!
//! | a reservation of | may grow |
//! | --- | --- |
//! | a tenant that holds almost nothing | always |
//! | a tenant that holds little, or the only large request | up to the *hard* limit |
//! | a running command or a commit | up to the *soft* limit |
//! | input or replies, which a client can keep | while several times its tenant's bytes stay free below the soft limit |
//!
//! No wait for memory deadlocks. A command or a commit that is refused frees all it has, and runs again. Only input waits while it holds
//! memory, and that leaves most of the pool free. One connection of each tenant has *precedence*: its input may grow whatever the others hold.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

use consensus::env::Env;

use crate::resource::Resource;

/// A tenant may always hold this much, and a request's body may always have a sixteenth of it.
const GUARANTEED_BYTES: usize = 64 << 10;
/// A tenant that holds no more than this is quiet.
const QUIET_BYTES: usize = 1 << 20;
/// Input is copied about so many times until it is stored.
const COPIES: usize = 4;
/// The resident memory is read again after reservations have grown by this much.
const UNSAMPLED_BYTES_MAX: usize = 512 << 10;

/// The sizes of a [`Budget`].
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// The setting `memory`.
    pub total_bytes: usize,
    /// The memory of a node without data and clients.
    pub base_bytes: usize,
    /// What a full Cache leaves to requests.
    pub request_bytes: usize,
}

impl Sizes {
    /// The limit for ordinary requests.
    pub fn soft_bytes(self) -> usize {
        self.total_bytes / 32 * 27
    }

    fn hard_bytes(self) -> usize {
        self.total_bytes / 32 * 31
    }
}

/// The memory of one node.
#[derive(Debug)]
pub struct Budget {
    /// Its sizes.
    pub sizes: Sizes,
    env: Arc<dyn Env>,
    resident_bytes: AtomicUsize,
    unsampled_bytes: AtomicUsize,
    cache_bytes: AtomicUsize,
    /// The reservations of commits, and all others.
    commit_bytes: AtomicUsize,
    reserved_bytes: AtomicUsize,
    has_refused: AtomicBool,
}

/// A reservation that wants to grow. All sizes include the growth.
pub(super) struct Claim {
    pub(super) resource: Resource,
    pub(super) own_bytes: usize,
    /// What its tenant holds of the resource, and of all memory.
    pub(super) scope_bytes: usize,
    pub(super) all_scope_bytes: usize,
    /// What all tenants hold of the resource.
    pub(super) node_bytes: usize,
}

impl Budget {
    /// A budget from which nothing is reserved.
    pub fn new(sizes: Sizes, env: Arc<dyn Env>) -> Self {
        let (resident_bytes, unsampled_bytes, cache_bytes, commit_bytes, reserved_bytes, has_refused) =
            Default::default();
        Self { sizes, env, resident_bytes, unsampled_bytes, cache_bytes, commit_bytes, reserved_bytes, has_refused }
    }

    /// The memory in use, as of the last sample.
    pub fn used_bytes(&self) -> usize {
        let counted_bytes = self.sizes.base_bytes + self.cache_bytes.load(Relaxed) + self.reserved_bytes.load(Relaxed);
        counted_bytes.max(self.resident_bytes.load(Relaxed))
    }

    /// Whether ordinary requests get no more memory.
    pub fn is_full(&self) -> bool {
        self.used_bytes() > self.sizes.soft_bytes()
    }

    /// The memory that ordinary requests can still get.
    pub fn free_bytes(&self) -> usize {
        self.sizes.soft_bytes().saturating_sub(self.used_bytes())
    }

    /// Reads the resident memory again, and returns it. That is 0 if it cannot be measured.
    pub(crate) fn sample(&self) -> usize {
        let bytes = self.env.resident_bytes().unwrap_or(0);
        self.unsampled_bytes.store(0, Relaxed);
        self.resident_bytes.store(bytes, Relaxed);
        bytes
    }

    /// Notes the size of the Cache, which no pressure on one node can lower.
    pub(crate) fn set_cache_bytes(&self, bytes: usize) {
        self.cache_bytes.store(bytes, Relaxed);
    }

    /// Whether a reservation was refused since the last call.
    pub(crate) fn take_refusal(&self) -> bool {
        self.has_refused.swap(false, Relaxed)
    }

    /// The most that one reservation gets on an idle node. The reserve above the soft limit covers the rest of its request.
    pub(super) fn idle_bytes(&self) -> usize {
        let Sizes { base_bytes, request_bytes, .. } = self.sizes;
        self.sizes.soft_bytes().saturating_sub(base_bytes + self.cache_bytes.load(Relaxed)).max(request_bytes)
    }

    /// Counts `bytes` more for a reservation, and returns whether it may keep them. Otherwise the caller gives them back.
    pub(super) fn take(&self, bytes: usize, claim: &Claim, mut has_precedence: impl FnMut() -> bool) -> bool {
        self.counter(claim.resource).fetch_add(bytes, Relaxed);
        let is_fresh = self.unsampled_bytes.fetch_add(bytes, Relaxed) + bytes < UNSAMPLED_BYTES_MAX;
        if is_fresh && self.admits(claim, || false) {
            return true;
        }
        self.sample();
        let is_admitted = self.admits(claim, &mut has_precedence);
        self.has_refused.fetch_or(!is_admitted, Relaxed);
        is_admitted
    }

    pub(super) fn give_back(&self, bytes: usize, resource: Resource) {
        self.counter(resource).fetch_sub(bytes, Relaxed);
    }

    fn counter(&self, resource: Resource) -> &AtomicUsize {
        if resource == Resource::CommitBytes { &self.commit_bytes } else { &self.reserved_bytes }
    }

    fn admits(&self, claim: &Claim, has_precedence: impl FnOnce() -> bool) -> bool {
        let &Claim { resource, own_bytes, scope_bytes, all_scope_bytes, node_bytes } = claim;
        let (used_bytes, soft, hard) = (self.used_bytes(), self.sizes.soft_bytes(), self.sizes.hard_bytes());
        if all_scope_bytes <= GUARANTEED_BYTES || (all_scope_bytes <= QUIET_BYTES && used_bytes <= hard) {
            return true;
        }
        // A commit allocates on other threads, and later.
        let leaves = |bytes: usize, limit: usize| used_bytes + self.commit_bytes.load(Relaxed) + bytes <= limit;
        let limit_for = |bytes: usize| if node_bytes <= bytes + QUIET_BYTES { hard } else { soft };
        match resource {
            Resource::WorkBytes | Resource::CommitBytes => leaves(0, limit_for(own_bytes)),
            _ if leaves(COPIES * scope_bytes, soft) => true,
            Resource::BodyBytes if own_bytes <= GUARANTEED_BYTES / 16 => true,
            Resource::BodyBytes => {
                leaves((COPIES * own_bytes).min(self.sizes.request_bytes / 2), limit_for(scope_bytes))
                    && has_precedence()
            }
            // A reply over HTTP is held in two forms.
            _ => scope_bytes <= 2 * own_bytes + QUIET_BYTES && leaves(0, limit_for(scope_bytes)),
        }
    }
}
