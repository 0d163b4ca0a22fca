//! The one pool of a node's memory. Requests get what the stores and everything else leave.
//!
//! The memory in use is the process's resident memory, so it includes what nobody has reserved: connections, logs, messages of peers, and
//! what the allocator retains. Reservations count too, because their memory may not be allocated yet. So do the kernel's
//! [buffers](Buffers) for sockets.
//!
//! | a reservation of | may grow |
//! | --- | --- |
//! | a tenant that holds almost nothing | always |
//! | a tenant that holds little | up to the *hard* limit |
//! | the only large request | nearly as far, so that a checkpoint has room for its values |
//! | a running command or a commit | up to the *soft* limit |
//! | input or replies, which a client can keep | while several times its tenant's bytes stay free below the soft limit |
//!
//! Compaction takes turns with commits: it reserves each long key like one, and waits for those that were admitted before.
//!
//! No wait for memory deadlocks. A command or a commit that is refused frees all it has, and runs again. Only input waits while it holds
//! memory, and that leaves most of the pool free. One connection of each tenant has *precedence*: its input may grow whatever the tenant's other
//! connections hold. If several of those wait for more, the one with the node's precedence counts as the only large request.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use consensus::{Scheduler, env::Env};
use host::listen::Buffers;
use storage::disk::MemoryGate;

use super::precedence::{Precedence, Turns};
use crate::resource::Resource;

/// A tenant may always hold this much, and a request's body may always have a sixteenth of it.
const GUARANTEED_BYTES: usize = 64 << 10;
/// A tenant that holds no more than this is quiet.
const QUIET_BYTES: usize = 1 << 20;
/// Input is usually copied so many times until it is stored, and at most twice as often.
const COPIES: usize = 4;
/// The resident memory is read again after reservations have grown by this much.
const UNSAMPLED_BYTES_MAX: usize = 512 << 10;
/// Compaction waits no longer for a commit, which may itself be waiting for compaction.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(2);
const COMMIT_POLL: Duration = Duration::from_millis(5);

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

    /// What the only large request can count on beside a full Cache, if it holds so much already.
    pub(crate) fn lone_request_bytes(self, held_bytes: usize) -> usize {
        self.request_bytes.saturating_sub(held_bytes.saturating_sub((self.lone_bytes() - self.soft_bytes()) / 3))
    }

    /// The limit for the only large request.
    fn lone_bytes(self) -> usize {
        self.total_bytes / 32 * 30
    }
}

/// The memory of one node.
#[derive(Debug)]
pub struct Budget {
    /// Its sizes.
    pub sizes: Sizes,
    /// The kernel's buffers for the node's clients.
    pub sockets: Arc<Buffers>,
    env: Arc<dyn Env>,
    scheduler: Scheduler,
    resident_bytes: AtomicUsize,
    unsampled_bytes: AtomicUsize,
    cache_bytes: AtomicUsize,
    /// The reservations of commits, and all others.
    commit_bytes: AtomicUsize,
    reserved_bytes: AtomicUsize,
    has_refused: AtomicBool,
    precedence: Precedence,
}

/// A reservation that wants to grow. All sizes include the growth.
pub(super) struct Claim<'a> {
    pub(super) resource: Resource,
    pub(super) growth_bytes: usize,
    pub(super) own_bytes: usize,
    /// What its tenant holds of the resource, for computing, and of all memory.
    pub(super) scope_bytes: usize,
    pub(super) work_bytes: usize,
    pub(super) all_scope_bytes: usize,
    /// What all tenants hold of the resource.
    pub(super) node_bytes: usize,
    /// That of its tenant, if it has one.
    pub(super) precedence: Option<&'a Precedence>,
}

impl Budget {
    /// A budget from which nothing is reserved.
    pub fn new(sizes: Sizes, env: Arc<dyn Env>, scheduler: Scheduler) -> Self {
        let (resident_bytes, unsampled_bytes, cache_bytes, commit_bytes, reserved_bytes, has_refused, precedence) =
            Default::default();
        Self {
            sizes,
            env,
            scheduler,
            resident_bytes,
            unsampled_bytes,
            cache_bytes,
            sockets: Buffers::new(sizes.total_bytes),
            commit_bytes,
            reserved_bytes,
            has_refused,
            precedence,
        }
    }

    /// The memory in use, as of the last sample.
    pub fn used_bytes(&self) -> usize {
        self.used_bytes_without(0)
    }

    /// The same, if the reservations count so many bytes twice.
    fn used_bytes_without(&self, twice_bytes: usize) -> usize {
        let counted_bytes = self.sizes.base_bytes + self.cache_bytes.load(Relaxed) + self.reserved_bytes.load(Relaxed);
        counted_bytes.saturating_sub(twice_bytes).max(self.resident_bytes.load(Relaxed)) + self.sockets.held_bytes()
    }

    /// Whether the sockets hold so much that no further input may wait in one.
    pub fn has_full_sockets(&self) -> bool {
        self.sockets.held_bytes() > self.sizes.total_bytes / 4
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
    pub fn idle_bytes(&self) -> usize {
        let Sizes { base_bytes, request_bytes, .. } = self.sizes;
        self.sizes.soft_bytes().saturating_sub(base_bytes + self.cache_bytes.load(Relaxed)).max(request_bytes)
    }

    /// Counts the growth of a reservation, and returns whether it may keep that. Otherwise the caller gives it back.
    pub(super) fn take(&self, claim: &Claim<'_>, turns: &mut Turns) -> bool {
        let bytes = claim.growth_bytes;
        self.counter(claim.resource).fetch_add(bytes, Relaxed);
        let is_fresh = self.unsampled_bytes.fetch_add(bytes, Relaxed) + bytes < UNSAMPLED_BYTES_MAX;
        if is_fresh && self.admits(claim, None) {
            return true;
        }
        self.sample();
        self.decide(self.admits(claim, Some(turns)))
    }

    /// Whether a running command has room for two copies of `next_bytes`, less what it has allocated already.
    /// A reservation alone misses this when the resident memory exceeds all reservations, as during a checkpoint of long keys.
    pub fn has_room_to_copy(&self, next_bytes: usize, allocated_bytes: usize) -> bool {
        // The cap is about what the commit of the largest command needs anyway.
        let coming_bytes = (2 * next_bytes).min(self.sizes.request_bytes / 8 * 7).saturating_sub(allocated_bytes);
        coming_bytes <= QUIET_BYTES || self.decide(self.sample() + coming_bytes <= self.sizes.lone_bytes())
    }

    fn decide(&self, is_admitted: bool) -> bool {
        self.has_refused.fetch_or(!is_admitted, Relaxed);
        self.scheduler.raise();
        is_admitted
    }

    pub(super) fn give_back(&self, bytes: usize, resource: Resource) {
        self.counter(resource).fetch_sub(bytes, Relaxed);
    }

    fn counter(&self, resource: Resource) -> &AtomicUsize {
        if resource == Resource::CommitBytes { &self.commit_bytes } else { &self.reserved_bytes }
    }

    fn admits(&self, claim: &Claim<'_>, turns: Option<&mut Turns>) -> bool {
        let &Claim {
            resource,
            growth_bytes,
            own_bytes,
            scope_bytes,
            work_bytes,
            all_scope_bytes,
            node_bytes,
            precedence,
        } = claim;
        // A new reply is still part of what its command has allocated.
        let used_bytes =
            self.used_bytes_without(if resource == Resource::AnswerBytes { growth_bytes.min(work_bytes) } else { 0 });
        let (soft, lone, hard) = (self.sizes.soft_bytes(), self.sizes.lone_bytes(), self.sizes.hard_bytes());
        if all_scope_bytes <= GUARANTEED_BYTES || (all_scope_bytes <= QUIET_BYTES && used_bytes <= hard) {
            return true;
        }
        // A commit allocates on other threads, and later.
        let leaves = |bytes: usize, limit: usize| used_bytes + self.commit_bytes.load(Relaxed) + bytes <= limit;
        let limit_for = |bytes: usize| if node_bytes <= bytes + QUIET_BYTES { lone } else { soft };
        // Input is held while its command waits for memory. So beside other input, it must leave enough for both to finish.
        let fits_beside = |others_bytes: usize| {
            let most_bytes = (2 * COPIES * own_bytes).min(self.sizes.request_bytes);
            others_bytes <= QUIET_BYTES || leaves(most_bytes + COPIES * others_bytes.min(own_bytes), lone)
        };
        match resource {
            Resource::WorkBytes | Resource::CommitBytes => leaves(0, limit_for(own_bytes)),
            _ if leaves(COPIES * scope_bytes, soft)
                && (resource != Resource::BodyBytes || fits_beside(node_bytes.saturating_sub(own_bytes))) =>
            {
                true
            }
            Resource::BodyBytes if own_bytes <= GUARANTEED_BYTES / 16 => true,
            Resource::BodyBytes => {
                let needed_bytes = (COPIES * own_bytes).min(self.sizes.request_bytes / 2);
                let fits =
                    leaves(needed_bytes, limit_for(scope_bytes)) && fits_beside(node_bytes.saturating_sub(scope_bytes));
                let may_finish = scope_bytes > growth_bytes + QUIET_BYTES && leaves(needed_bytes, lone);
                let Some([in_scope, in_node]) = turns.filter(|_| fits || may_finish) else { return false };
                precedence.is_none_or(|it| it.take(in_scope)) && (fits || self.precedence.take(in_node))
            }
            // A reply over HTTP is held in two forms.
            _ => scope_bytes <= 2 * own_bytes + QUIET_BYTES && leaves(0, limit_for(scope_bytes)),
        }
    }
}

impl MemoryGate for Budget {
    fn pass(&self, bytes: usize, allocate: &mut dyn FnMut()) {
        self.commit_bytes.fetch_add(bytes, Relaxed);
        let (never, until) = (self.env.signal(), self.env.monotonic() + COMMIT_WAIT_MAX);
        let must_wait = || {
            let commit_bytes = self.commit_bytes.load(Relaxed);
            commit_bytes > bytes + QUIET_BYTES && self.sample() + commit_bytes > self.sizes.lone_bytes()
        };
        while must_wait() && self.env.monotonic() < until {
            never.wait(Some(COMMIT_POLL));
        }
        allocate();
        self.sample();
        self.commit_bytes.fetch_sub(bytes, Relaxed);
    }
}
