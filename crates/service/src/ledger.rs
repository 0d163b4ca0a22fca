//! The ledger of what connections and requests hold on a node: a pool for each [`Resource`], and each scope's part of it.
//!
//! A tenant that stays within its rate limit can still hold resources for a long time, by sending a body byte by byte
//! or by not reading a response. So a scope may not hold more of a [`Pool`] than remains free, or than one request
//! needs if that is more. One busy scope gets half of the pool, two converge on a third each, and some capacity remains
//! for the next scope. This is the dynamic threshold that Choudhury and Hahne (1998) designed for switch buffers. The
//! root key, operators, and callers that are not yet authenticated are limited only by the size of the pool.
//!
//! The pools of bytes are only ceilings, and all draw on one [`Budget`].

mod budget;
mod credits;
mod precedence;

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;

pub use self::budget::{Budget, Sizes};
use self::{
    budget::Claim,
    precedence::{Precedence, Turns},
};
use crate::Error;
pub use crate::resource::Resource;

/// Responses up to this size, in bytes, need no reservation. They count as part of the connection's fixed overhead.
pub const SMALL_ANSWER_BYTES: usize = 4 * 1024;
/// A [`Held`] of up to this size needs no reservation either.
pub const SMALL_HELD_BYTES: usize = 16 * 1024;
/// No scope exceeds its fair share at the cost of this last part of a pool.
const LAST_PART_DIVISOR: usize = 8;

/// The pools that all requests of a node share.
pub struct InFlight {
    /// The node's memory.
    pub budget: Arc<Budget>,
    /// Slots for tenants' requests.
    pub slots: Arc<Pool>,
    /// Slots for operators' requests. They are separate, so that an operator can act during an overload.
    pub operator_slots: Arc<Pool>,
    /// The bytes of all request bodies.
    pub body_bytes: Arc<Pool>,
    /// The bytes of all responses that their clients have not read yet.
    pub answer_bytes: Arc<Pool>,
    /// The bytes that requests need while they compute.
    pub work_bytes: Arc<Pool>,
    /// The bytes that writes need until they are applied.
    pub commit_bytes: Arc<Pool>,
    /// The bytes of all subscriptions.
    pub subscription_bytes: Arc<Pool>,
    /// Slots for pages of keys that are being sent.
    pub scans: Arc<Pool>,
    /// Counts the connections within the listeners' limits.
    pub connections: Arc<Pool>,
    /// The connections beyond those limits.
    pub reserve_connections: Arc<Pool>,
    /// Counts the connections that are relayed to another cluster.
    pub relayed_connections: Arc<Pool>,
}

impl InFlight {
    /// The number of requests in flight, operators' included.
    pub fn requests(&self) -> usize {
        self.slots.taken() + self.operator_slots.taken()
    }

    /// The bytes of all reservations.
    pub fn reserved_bytes(&self) -> usize {
        [&self.body_bytes, &self.work_bytes, &self.commit_bytes, &self.answer_bytes, &self.subscription_bytes]
            .iter()
            .map(|pool| pool.taken())
            .sum()
    }
}

/// A fixed amount of one [`Resource`], from which requests reserve.
#[derive(Debug)]
pub struct Pool {
    resource: Resource,
    total: usize,
    left: AtomicUsize,
    /// The amount that a scope may hold regardless of the fairness threshold, if the pool has it free. It is the most
    /// that one request needs.
    least: usize,
    budget: Option<Arc<Budget>>,
}

impl Pool {
    /// Creates a pool of size `total`. `least` is the most that one request needs, which a scope may hold even if that
    /// exceeds its fair share.
    pub fn new(resource: Resource, total: usize, least: usize) -> Arc<Self> {
        Self::within(None, resource, total, least)
    }

    /// As [`Pool::new`], for bytes that count against a budget too.
    pub fn within(budget: Option<Arc<Budget>>, resource: Resource, total: usize, least: usize) -> Arc<Self> {
        Arc::new(Self { resource, total, left: AtomicUsize::new(total), least, budget })
    }

    /// The budget that it draws on, if any.
    pub fn budget(&self) -> Option<&Budget> {
        self.budget.as_deref()
    }

    /// The largest amount that one scope can count on.
    pub fn share_max(&self) -> usize {
        (self.budget.as_ref().map_or(self.total, |it| it.sizes.request_bytes.min(self.total)) / 2).max(self.least)
    }

    /// Checks that one request could hold `amount` on an idle node.
    ///
    /// # Errors
    /// [`Error::TooLarge`], which does not invite a retry.
    pub fn check_fit(&self, scope: Option<&Arc<ScopeInFlight>>, amount: usize) -> Result<(), Error> {
        let ceiling = scope.map_or(self.total, |_| (self.total / 2).max(self.least).min(self.total));
        let most = self.budget.as_ref().map_or(ceiling, |budget| budget.idle_bytes().min(ceiling));
        if amount <= most || !Resource::MEMORY.contains(&self.resource) {
            return Ok(());
        }
        Err(Error::too_large(most, if most < ceiling { Resource::Memory } else { self.resource }))
    }

    /// The amount that is currently reserved.
    pub fn taken(&self) -> usize {
        self.total - self.left.load(Ordering::Relaxed).min(self.total)
    }

    fn take(&self, amount: usize) -> Result<(), Error> {
        let left = |left: usize| left.checked_sub(amount);
        let taken = self.left.fetch_update(Ordering::AcqRel, Ordering::Acquire, left);
        taken.map(drop).map_err(|_| Error::Exhausted(self.resource))
    }

    fn give_back(&self, amount: usize) {
        self.left.fetch_add(amount, Ordering::AcqRel);
    }
}

impl Error {
    /// The refusal of a request that needs more of a resource than the `bytes_max` that an idle node has for it.
    pub fn too_large(bytes_max: usize, resource: Resource) -> Self {
        Self::TooLarge(format!(
            "the request needs more memory than the {bytes_max} bytes that {} leaves to one API key; nothing was done. Send or \
             ask for less at a time, or raise that setting",
            resource.limit()
        ))
    }
}

/// The amount of each [`Resource`] that one scope has reserved.
#[derive(Debug, Default)]
pub struct ScopeInFlight {
    amounts: [AtomicUsize; Resource::COUNT],
    precedence: Precedence,
    pub(crate) credits: credits::Credits,
    pub(crate) eviction: crate::eviction::EvictionQueue,
}

impl ScopeInFlight {
    /// The amount that the scope has reserved.
    pub fn held(&self, resource: Resource) -> usize {
        self.amounts[resource as usize].load(Ordering::Acquire)
    }

    /// The bytes of all kinds that the scope has reserved.
    pub fn memory_bytes(&self) -> usize {
        Resource::MEMORY.into_iter().map(|resource| self.held(resource)).sum()
    }

    /// Charges the scope for `amount`, which was already taken from `pool`. Fails if the scope would exceed its fair
    /// share.
    fn add(&self, pool: &Pool, amount: usize) -> Result<(), Error> {
        let held = self.amounts[pool.resource as usize].fetch_add(amount, Ordering::AcqRel) + amount;
        let left = pool.left.load(Ordering::Acquire);
        let last_part = || (pool.total / LAST_PART_DIVISOR).min(pool.total.saturating_sub(pool.least));
        if held <= left || (held <= pool.least && left >= last_part()) {
            return Ok(());
        }
        self.subtract(pool, amount);
        Err(Error::Exhausted(pool.resource))
    }

    fn subtract(&self, pool: &Pool, amount: usize) {
        self.amounts[pool.resource as usize].fetch_sub(amount, Ordering::AcqRel);
    }
}

/// The amount that one request has reserved from a pool. Dropping the reservation releases it.
#[derive(Debug)]
pub struct Reservation {
    pool: Arc<Pool>,
    scope_in_flight: Option<Arc<ScopeInFlight>>,
    amount: usize,
    turns: Turns,
}

impl Reservation {
    /// Creates an empty reservation. Later additions are charged to `scope_in_flight`, if given.
    pub fn new(pool: &Arc<Pool>, scope_in_flight: Option<Arc<ScopeInFlight>>) -> Self {
        Self { pool: pool.clone(), scope_in_flight, amount: 0, turns: Turns::default() }
    }

    /// Reserves `amount` more.
    ///
    /// # Errors
    /// [`Error::Exhausted`] if the pool has too little free, or the scope would hold more than remains free.
    /// [`Error::TooLarge`] if that would also be so on an idle node.
    pub fn add(&mut self, amount: usize) -> Result<(), Error> {
        self.try_add(amount).map_err(|exhausted| {
            self.pool.check_fit(self.scope(), self.amount.saturating_add(amount)).err().unwrap_or(exhausted)
        })
    }

    fn try_add(&mut self, amount: usize) -> Result<(), Error> {
        self.pool.take(amount)?;
        if let Some(scope_in_flight) = &self.scope_in_flight
            && let Err(error) = scope_in_flight.add(&self.pool, amount)
        {
            self.pool.give_back(amount);
            return Err(error);
        }
        self.amount += amount;
        if !self.draw_on_budget(amount) {
            self.release(amount);
            return Err(Error::Exhausted(Resource::Memory));
        }
        Ok(())
    }

    fn draw_on_budget(&mut self, bytes: usize) -> bool {
        let (Some(budget), 1..) = (&self.pool.budget, bytes) else { return true };
        let (resource, own_bytes, scope) = (self.pool.resource, self.amount, self.scope_in_flight.as_deref());
        let (scope_bytes, all_scope_bytes) =
            scope.map_or((own_bytes, own_bytes), |it| (it.held(resource), it.memory_bytes()));
        let (work_bytes, precedence) =
            (scope.map_or(0, |it| it.held(Resource::WorkBytes)), scope.map(|it| &it.precedence));
        let claim = Claim {
            resource,
            growth_bytes: bytes,
            own_bytes,
            scope_bytes,
            work_bytes,
            all_scope_bytes,
            node_bytes: self.pool.taken(),
            precedence,
        };
        budget.take(&claim, &mut self.turns)
    }

    /// Grows the reservation to `bytes` in total. It never shrinks.
    ///
    /// # Errors
    /// As [`Reservation::add`]. After an error the reservation keeps its previous size.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Error> {
        self.add(bytes.saturating_sub(self.amount))
    }

    /// Grows or shrinks the reservation to `bytes` in total.
    ///
    /// # Errors
    /// As [`Reservation::grow_to`].
    pub fn resize(&mut self, bytes: usize) -> Result<(), Error> {
        if bytes > self.amount {
            return self.add(bytes - self.amount);
        }
        self.release(self.amount - bytes);
        Ok(())
    }

    /// Attaches the reservation to a finished response. It is released when the returned bytes are dropped.
    pub fn hold(self, bytes: Vec<u8>) -> Bytes {
        debug_assert!(bytes.capacity() <= self.amount, "it takes more than there is room for");
        Bytes::from_owner(Counted { bytes, _reservation: self })
    }

    /// The amount that is reserved.
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// The scope that is charged.
    pub fn scope(&self) -> Option<&Arc<ScopeInFlight>> {
        self.scope_in_flight.as_ref()
    }

    fn release(&mut self, amount: usize) {
        if let Some(scope_in_flight) = &self.scope_in_flight {
            scope_in_flight.subtract(&self.pool, amount);
        }
        self.pool.give_back(amount);
        if let Some(budget) = &self.pool.budget {
            budget.give_back(amount, self.pool.resource);
        }
        self.amount -= amount;
    }

    /// Charges a scope for the amount that was reserved before the caller was authenticated.
    ///
    /// # Errors
    /// [`Error::Exhausted`] if the scope would hold more than remains free in the pool.
    pub fn charge_to(&mut self, scope_in_flight: Arc<ScopeInFlight>) -> Result<(), Error> {
        debug_assert!(self.scope_in_flight.is_none(), "it is on one account at most");
        scope_in_flight.add(&self.pool, self.amount)?;
        self.scope_in_flight = Some(scope_in_flight);
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release(self.amount);
    }
}

/// The reservation for memory that grows and shrinks, and is usually too small to need one.
#[derive(Debug, Default)]
pub struct Held(Option<Reservation>);

impl Held {
    /// Sets the reserved size. Call it before the memory is allocated, and always with the same pool.
    ///
    /// # Errors
    /// As [`Reservation::add`]. The size is unchanged then.
    #[inline]
    pub fn resize(&mut self, pool: &Arc<Pool>, scope: Option<&Arc<ScopeInFlight>>, bytes: usize) -> Result<(), Error> {
        if bytes <= SMALL_HELD_BYTES {
            self.0 = None;
            return Ok(());
        }
        self.0.get_or_insert_with(|| Reservation::new(pool, scope.cloned())).resize(bytes)
    }

    /// Lowers the reserved size to at most `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        self.0.iter_mut().for_each(|reservation| reservation.release(reservation.amount.saturating_sub(bytes)));
    }

    /// The reserved size.
    pub fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |reservation| reservation.amount)
    }
}

/// A chunk of a response, with its reservation. The reservation is released when the last byte has been passed to the
/// operating system, or when the connection closes.
struct Counted {
    bytes: Vec<u8>,
    _reservation: Reservation,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Counts a response, or a chunk of one, as in flight until the returned bytes are dropped. One of up to 4 KiB is not
/// counted.
///
/// # Errors
/// [`Error::Exhausted`] if too many response bytes are in flight.
pub fn count_answer(
    pool: &Arc<Pool>,
    scope_in_flight: Option<Arc<ScopeInFlight>>,
    bytes: Vec<u8>,
) -> Result<Bytes, Error> {
    if bytes.len() <= SMALL_ANSWER_BYTES {
        return Ok(bytes.into());
    }
    reserve_answer(pool, scope_in_flight, bytes.capacity()).map(|reservation| reservation.hold(bytes))
}

/// Reserves memory for a response of `bytes` bytes.
///
/// # Errors
/// [`Error::Exhausted`] if too many response bytes are in flight.
pub fn reserve_answer(
    pool: &Arc<Pool>,
    scope_in_flight: Option<Arc<ScopeInFlight>>,
    bytes: usize,
) -> Result<Reservation, Error> {
    let mut reservation = Reservation::new(pool, scope_in_flight);
    reservation.add(bytes)?;
    Ok(reservation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_takes_no_more_than_it_leaves() {
        let pool = Pool::new(Resource::Slots, 12, 1);
        let fill = |scope_in_flight: &Arc<ScopeInFlight>| {
            let mut reservations = Vec::new();
            loop {
                let mut reservation = Reservation::new(&pool, Some(scope_in_flight.clone()));
                match reservation.add(1) {
                    Ok(()) => reservations.push(reservation),
                    Err(_) => return reservations,
                }
            }
        };
        let scopes: Vec<Arc<ScopeInFlight>> = (0..3).map(|_| Arc::default()).collect();
        let first = fill(&scopes[0]);
        assert_eq!((first.len(), pool.taken()), (6, 6));
        let second = fill(&scopes[1]);
        assert_eq!((second.len(), pool.taken()), (3, 9));
        // The first scope now exceeds its fair share, and gets nothing more until it releases some slots.
        assert!(Reservation::new(&pool, Some(scopes[0].clone())).add(1).is_err());
        assert_eq!(fill(&scopes[2]).len(), 1);
        drop((first, second));
        assert_eq!(fill(&scopes[2]).len(), 6);
        assert_eq!(pool.taken(), 0);
    }

    #[test]
    fn one_request_finds_room_where_there_is_any_and_what_is_left_is_no_more() {
        let pool = Pool::new(Resource::BodyBytes, 10, 8);
        let scope_in_flight = Arc::<ScopeInFlight>::default();
        let mut reservation = Reservation::new(&pool, Some(scope_in_flight.clone()));
        reservation.add(5).unwrap();
        reservation.add(3).unwrap();
        assert!(reservation.add(1).is_err(), "past the least, it is held to what it leaves");
        let mut root = Reservation::new(&pool, None);
        assert!(root.add(3).is_err());
        root.add(2).unwrap();
        assert_eq!(pool.taken(), 10);
        drop((reservation, root));
        assert_eq!(
            (pool.taken(), scope_in_flight.amounts[Resource::BodyBytes as usize].load(Ordering::Acquire)),
            (0, 0)
        );
    }

    #[test]
    fn only_a_request_that_fits_an_idle_node_may_try_again() {
        for (least, scope, most) in [(0, Some(Arc::default()), 50), (70, Some(Arc::default()), 70), (0, None, 100)] {
            let pool = Pool::new(Resource::WorkBytes, 100, least);
            let mut reservation = Reservation::new(&pool, scope.clone());
            reservation.add(most).unwrap();
            assert!(matches!(reservation.add(1), Err(Error::TooLarge(_))));
            assert!(matches!(Reservation::new(&pool, scope).add(most), Err(Error::Exhausted(_))));
        }
    }

    #[test]
    fn large_requests_of_many_scopes_leave_room_for_a_small_one() {
        let pool = Pool::new(Resource::BodyBytes, 1_000, 100);
        let reserve = |amount| {
            let mut reservation = Reservation::new(&pool, Some(Arc::default()));
            reservation.add(amount).map(|()| reservation)
        };
        let _held: Vec<_> = (0..20).map(|_| reserve(100)).collect();
        assert!(reserve(10).is_ok());
    }

    #[test]
    fn what_was_taken_for_nobody_is_put_on_an_account() {
        let pool = Pool::new(Resource::Slots, 4, 1);
        let scope_in_flight = Arc::<ScopeInFlight>::default();
        let take = || {
            let mut reservation = Reservation::new(&pool, None);
            reservation.add(1).map(|()| reservation)
        };
        let mut reservations = Vec::new();
        for _ in 0..2 {
            let mut reservation = take().unwrap();
            reservation.charge_to(scope_in_flight.clone()).unwrap();
            reservations.push(reservation);
        }
        assert!(take().unwrap().charge_to(scope_in_flight.clone()).is_err());
        assert_eq!(pool.taken(), 2);
    }

    #[test]
    fn room_grows_where_there_is_any_and_is_given_back() {
        let pool = Pool::new(Resource::AnswerBytes, 100, 100);
        let mut reservation = reserve_answer(&pool, None, 30).unwrap();
        reservation.grow_to(20).unwrap();
        assert_eq!(pool.taken(), 30);
        assert!(reservation.grow_to(101).is_err());
        reservation.grow_to(100).unwrap();
        assert!(reserve_answer(&pool, None, 1).is_err());
        let answer = reservation.hold(vec![0; 100]);
        assert_eq!(pool.taken(), 100);
        drop(answer);
        assert_eq!(pool.taken(), 0);
    }

    #[test]
    fn an_answer_counts_until_its_bytes_are_gone() {
        let pool = Pool::new(Resource::AnswerBytes, 100_000, 100_000);
        let small = count_answer(&pool, None, vec![0; 100]).unwrap();
        assert_eq!(pool.taken(), 0);
        let large = count_answer(&pool, None, vec![0; 60_000]).unwrap();
        assert!(count_answer(&pool, None, vec![0; 60_000]).is_err());
        let rest = large.slice(50_000..);
        drop((small, large));
        assert_eq!(pool.taken(), 60_000);
        drop(rest);
        assert_eq!(pool.taken(), 0);
    }
}
