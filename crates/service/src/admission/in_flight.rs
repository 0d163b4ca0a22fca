//! Bounds what all requests of a node have in flight together: their number, the bytes of bodies, the bytes of answers.
//!
//! A tenant within its rate may still hold its share for long: it sends a body byte by byte, or does not read an
//! answer. So no scope may hold more of a [`Pool`] than it leaves free. A single scope gets half, two get a third each,
//! and there is always room for the next one. This is the dynamic threshold of Choudhury and Hahne (1998), made for the
//! buffers of a switch. The root key, and callers that are not known yet, are held to the pool alone.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::Error;

/// An answer below this size, in bytes, counts as part of its connection's own cost.
const SMALL_ANSWER_BYTES: usize = 4 * 1024;

/// The pools that all requests of a node share.
pub struct InFlight {
    /// Slots for tenants' requests.
    pub slots: Arc<Pool>,
    /// Slots for operators' requests. They are separate, so that an operator can act during an overload.
    pub operator_slots: Arc<Pool>,
    /// The bytes of all request bodies.
    pub body_bytes: Arc<Pool>,
    /// The bytes of all responses that their clients have not read yet.
    pub answer_bytes: Arc<Pool>,
    /// A permit for each scan of keys that may occupy a thread.
    pub scans: Arc<Semaphore>,
}

impl InFlight {
    /// The number of requests in flight, operators' included.
    pub fn requests(&self) -> usize {
        self.slots.taken() + self.operator_slots.taken()
    }
}

/// The resource that a pool holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// Slots for requests in flight.
    Slots,
    /// Bytes of request bodies.
    BodyBytes,
    /// Bytes of answers that their clients have not taken.
    AnswerBytes,
}

impl Resource {
    const COUNT: usize = 3;

    fn index(self) -> usize {
        match self {
            Self::Slots => 0,
            Self::BodyBytes => 1,
            Self::AnswerBytes => 2,
        }
    }
}

/// A bounded amount of something.
#[derive(Debug)]
pub struct Pool {
    resource: Resource,
    total: usize,
    left: AtomicUsize,
    /// What one scope may hold in any case, as long as the pool has it: the most that one request needs.
    least: usize,
}

impl Pool {
    /// A pool of `total`, of which one request needs `least` at most.
    pub fn new(resource: Resource, total: usize, least: usize) -> Arc<Self> {
        Arc::new(Self { resource, total, left: AtomicUsize::new(total), least })
    }

    /// The most that one scope can hold.
    pub fn share_max(&self) -> usize {
        (self.total / 2).max(self.least)
    }

    /// How much is taken.
    pub fn taken(&self) -> usize {
        self.total - self.left.load(Ordering::Relaxed).min(self.total)
    }

    fn take(&self, amount: usize) -> Result<(), Error> {
        let left = |left: usize| left.checked_sub(amount);
        let taken = self.left.fetch_update(Ordering::AcqRel, Ordering::Acquire, left);
        taken.map(drop).map_err(|_| Error::Overloaded)
    }

    fn give_back(&self, amount: usize) {
        self.left.fetch_add(amount, Ordering::AcqRel);
    }
}

/// What one scope holds of every pool.
#[derive(Debug, Default)]
pub struct ScopeInFlight([AtomicUsize; Resource::COUNT]);

impl ScopeInFlight {
    /// Counts `amount` more of what the scope holds of `pool`, which has given it already.
    fn add(&self, pool: &Pool, amount: usize) -> Result<(), Error> {
        let held = self.0[pool.resource.index()].fetch_add(amount, Ordering::AcqRel) + amount;
        if held <= pool.left.load(Ordering::Acquire).max(pool.least) {
            return Ok(());
        }
        self.subtract(pool, amount);
        Err(Error::Overloaded)
    }

    fn subtract(&self, pool: &Pool, amount: usize) {
        self.0[pool.resource.index()].fetch_sub(amount, Ordering::AcqRel);
    }
}

/// What one request has of a pool, until it is dropped.
#[derive(Debug)]
pub struct Reservation {
    pool: Arc<Pool>,
    scope_in_flight: Option<Arc<ScopeInFlight>>,
    amount: usize,
}

impl Reservation {
    /// Nothing yet, on the account of a scope, if there is one.
    pub fn new(pool: &Arc<Pool>, scope_in_flight: Option<Arc<ScopeInFlight>>) -> Self {
        Self { pool: pool.clone(), scope_in_flight, amount: 0 }
    }

    /// Takes `amount` more.
    ///
    /// # Errors
    /// [`Error::Overloaded`] when the pool has too little left, or the scope would hold more than it leaves.
    pub fn add(&mut self, amount: usize) -> Result<(), Error> {
        self.pool.take(amount)?;
        if let Some(scope_in_flight) = &self.scope_in_flight
            && let Err(error) = scope_in_flight.add(&self.pool, amount)
        {
            self.pool.give_back(amount);
            return Err(error);
        }
        self.amount += amount;
        Ok(())
    }

    /// Charges what was taken before the caller was known to its scope.
    ///
    /// # Errors
    /// [`Error::Overloaded`] when the scope would hold more than it leaves.
    pub fn charge_to(&mut self, scope_in_flight: Arc<ScopeInFlight>) -> Result<(), Error> {
        debug_assert!(self.scope_in_flight.is_none(), "it is on one account at most");
        scope_in_flight.add(&self.pool, self.amount)?;
        self.scope_in_flight = Some(scope_in_flight);
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(scope_in_flight) = &self.scope_in_flight {
            scope_in_flight.subtract(&self.pool, self.amount);
        }
        self.pool.give_back(self.amount);
    }
}

/// A piece of an answer. It counts as in flight until its last byte was handed to the operating system, or its
/// connection is gone.
struct Counted {
    bytes: Vec<u8>,
    _reservation: Reservation,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Counts an answer, or a piece of one, as in flight.
///
/// # Errors
/// [`Error::Overloaded`] when too much is.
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

/// Room for an answer that is written later, or not at all.
pub struct AnswerReservation(Reservation);

/// Takes room for an answer of so many bytes.
///
/// # Errors
/// [`Error::Overloaded`] when too much is in flight.
pub fn reserve_answer(
    pool: &Arc<Pool>,
    scope_in_flight: Option<Arc<ScopeInFlight>>,
    bytes: usize,
) -> Result<AnswerReservation, Error> {
    let mut reservation = Reservation::new(pool, scope_in_flight);
    reservation.add(bytes)?;
    Ok(AnswerReservation(reservation))
}

impl AnswerReservation {
    /// Takes more, up to `bytes` in all.
    ///
    /// # Errors
    /// As [`reserve_answer`]. What it has already, it keeps until it is dropped.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Error> {
        self.0.add(bytes.saturating_sub(self.0.amount))
    }

    /// The answer, for which this is the reservation.
    pub fn hold(self, bytes: Vec<u8>) -> Bytes {
        debug_assert!(bytes.capacity() <= self.0.amount, "it takes more than there is room for");
        Bytes::from_owner(Counted { bytes, _reservation: self.0 })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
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
        // The first is above its share now, and gets no more before it gives some back.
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
        assert_eq!((pool.taken(), scope_in_flight.0[Resource::BodyBytes.index()].load(Ordering::Acquire)), (0, 0));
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
