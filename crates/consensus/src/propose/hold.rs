//! Holds back one scope's writes, so that the leader can read that scope and write to it without a conflict.
//!
//! A transaction commits only if the keys that it read are unchanged. A steady stream of plain writes to one of those
//! keys would make it fail every time.
//!
//! 1. After a conflict the executor takes a hold: the scope's further writes wait before they are queued, and only the holder's pass.
//! 2. From then on the scope is *contended*, and each of its writes has a [`Pass`] until its outcome. A hold waits for those.
//! 3. If conflicts follow each other, the executor gets holds in advance, for ever more batches. They then alternate with the plain writes.
//! 4. If it is expiry that a transaction keeps losing against, its hold gets an appointment (`appointments.rs`).
//!
//! A hold only helps a transaction to succeed. Its conditions still decide whether it does.

use std::{
    collections::BTreeMap,
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use state::{command::Command, ids::ScopeId};
use tokio::{
    sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock},
    time::{Instant, timeout_at},
};

/// The fewest and the most batches in a row that get a hold in advance.
const ADVANCE_MIN: u32 = 8;
const ADVANCE_MAX: u32 = 128;
/// A scope stays contended for this long after it has asked for a hold.
const CONTENDED_TIME: Duration = Duration::from_secs(5);

/// The contended scopes.
#[derive(Default)]
pub(crate) struct Holds {
    /// Whether `scopes` has an entry. It spares other writes the lock.
    is_any: AtomicBool,
    scopes: Mutex<BTreeMap<ScopeId, Contention>>,
}

struct Contention {
    /// It is fair, so neither side starves.
    gate: Arc<RwLock<()>>,
    /// The time of the present hold's appointment, or 0.
    appointment_ms: Arc<AtomicU64>,
    until: Instant,
    /// How many more batches get a hold in advance, and how many do after the next conflict.
    advance: u32,
    next_advance: u32,
    /// Whether a batch has run without a hold since the last conflict.
    has_tried: bool,
}

/// Why the executor asks for a hold.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum HoldFor {
    /// A batch is about to run. It gets a hold only if earlier ones have kept conflicting.
    Batch,
    /// A batch has conflicted.
    Conflict,
}

/// Holds back a scope's writes on this member until it is dropped. Writes from before the scope was contended still proceed.
pub struct WriteHold {
    _gate: OwnedRwLockWriteGuard<()>,
    appointment_ms: Arc<AtomicU64>,
}

/// A hold that can be had.
pub struct HoldOffer(Arc<RwLock<()>>, Arc<AtomicU64>);

/// Keeps the next hold waiting.
pub(crate) type Pass = OwnedRwLockReadGuard<()>;

impl Holds {
    pub(crate) fn offer(&self, scope: ScopeId, reason: HoldFor) -> Option<HoldOffer> {
        if reason == HoldFor::Batch && !self.is_any() {
            return None;
        }
        let (until, mut scopes) = (Instant::now() + CONTENDED_TIME, self.scopes.lock());
        if reason == HoldFor::Conflict {
            scopes.entry(scope).or_insert(Contention {
                gate: Arc::default(),
                appointment_ms: Arc::default(),
                until,
                advance: 0,
                next_advance: 0,
                has_tried: false,
            });
            self.is_any.store(true, Ordering::Release);
        }
        let own = scopes.get_mut(&scope)?;
        match reason {
            HoldFor::Conflict => {
                (own.advance, own.next_advance, own.has_tried) =
                    (own.next_advance, (4 * own.next_advance).clamp(ADVANCE_MIN, ADVANCE_MAX), false)
            }
            HoldFor::Batch if own.advance > 0 => own.advance -= 1,
            HoldFor::Batch => {
                if mem::replace(&mut own.has_tried, true) {
                    own.next_advance /= 4;
                }
                return None;
            }
        }
        own.until = until;
        Some(HoldOffer(own.gate.clone(), own.appointment_ms.clone()))
    }

    /// Whether a command may need a [`Pass`].
    pub(crate) fn is_any(&self) -> bool {
        self.is_any.load(Ordering::Acquire)
    }

    pub(crate) fn has_appointment(&self, scope: ScopeId) -> bool {
        self.is_any()
            && self.scopes.lock().get(&scope).is_some_and(|own| own.appointment_ms.load(Ordering::Acquire) > 0)
    }

    /// Waits for the end of the present hold on the command's scope, and not for a later one. Fails if `until` comes first.
    pub(crate) async fn pass(&self, command: &Command, until: Instant) -> Result<Option<Pass>, ()> {
        let Some((scope, gate)) = command.scope().and_then(|scope| Some((scope, self.gate(scope)?))) else {
            return Ok(None);
        };
        // The command loses its place, so further holds in advance could starve it.
        let give_way = |_| self.scopes.lock().get_mut(&scope).into_iter().for_each(|own| own.advance = 0);
        timeout_at(until, gate.read_owned()).await.map(Some).map_err(give_way)
    }

    fn gate(&self, scope: ScopeId) -> Option<Arc<RwLock<()>>> {
        let (now, mut scopes) = (Instant::now(), self.scopes.lock());
        // Each call examines one scope. A hold that exists or waits keeps it.
        let has_ended = |own: &Contention| now > own.until && own.gate.try_read().is_ok();
        if let Some((&ended, _)) = scopes.range(scope..).chain(&*scopes).next().filter(|(_, own)| has_ended(own)) {
            scopes.remove(&ended);
            self.is_any.store(!scopes.is_empty(), Ordering::Release);
        }
        scopes.get(&scope).map(|own| own.gate.clone())
    }
}

impl HoldOffer {
    /// Waits for the outcomes of the scope's writes that have passed. `None` if `until` comes first.
    pub async fn take(self, until: Instant) -> Option<WriteHold> {
        timeout_at(until, self.0.write_owned()).await.ok().map(|_gate| WriteHold { _gate, appointment_ms: self.1 })
    }
}

impl WriteHold {
    /// Lets the holder's commands wait for this time of the group, and stamps them with it. A command that is submitted after that time may
    /// get a later one. `None` ends the appointment.
    pub fn appoint(&self, time_ms: Option<u64>) {
        self.appointment_ms.store(time_ms.unwrap_or(0), Ordering::Release);
    }

    /// The time of the appointment.
    pub fn appointment_ms(&self) -> Option<u64> {
        Some(self.appointment_ms.load(Ordering::Acquire)).filter(|time_ms| *time_ms > 0)
    }
}

impl Drop for WriteHold {
    fn drop(&mut self) {
        self.appoint(None);
    }
}
