//! Tells the oracle when values expire.
//!
//! A value expires no earlier than its time to live after the write was called, and no later than its time to live plus
//! one second after the write was answered, allowing for clock drift. There is one exception: if a majority was down
//! and a machine rebooted with a wrong wall clock, the value may expire at any time from then on.

use insidb_oracle::{Answer, Operation, Outcome, Request};

use super::{Clients, MS_NS};

/// A write with an expiry.
pub(super) struct Expiring {
    pub(super) write: Operation,
    pub(super) ttl_ms: u64,
}

/// The allowance for clock drift, in thousandths of a time to live, with a margin.
const GAIN_PER_MILLE: u64 = 3;
/// How late a value may expire. `docs/api.md` allows this much per leader change; the simulator allows it once.
const LATE_MAX_NS: u64 = 1_000 * MS_NS;

impl Clients {
    /// Adds the expiries of values to the history. `clocks_asked_ns` holds the times at which a wrong wall clock may
    /// have been used.
    pub(crate) fn note_expiries(&mut self, clocks_asked_ns: &[u64]) {
        for Expiring { write, ttl_ms } in std::mem::take(&mut self.expiring) {
            let (Request::Set(value) | Request::SetNx(value) | Request::Cas { new: value, .. }) = write.request else {
                continue;
            };
            let (written_ns, generation) = match write.outcome {
                Outcome::Known { answer: Answer::Met(false), .. } | Outcome::Refused => continue,
                Outcome::Known { returned_ns, generation, .. } => (Some(returned_ns), generation),
                Outcome::Unknown => (None, None),
            };
            let ttl_ns = ttl_ms * MS_NS;
            let drift_ns = ttl_ns * GAIN_PER_MILLE / 1_000;
            let due_ns = write.called_ns + ttl_ns - drift_ns;
            let asked_ns = clocks_asked_ns.iter().copied().find(|at| *at >= write.called_ns);
            let called_ns = asked_ns.map_or(due_ns, |at| at.min(due_ns));
            let latest_ns = written_ns.map(|at| at + ttl_ns + drift_ns + LATE_MAX_NS);
            // A clock that was set back hides the downtime, so the value may then expire arbitrarily late.
            let returned_ns = latest_ns.filter(|_| asked_ns.is_none()).unwrap_or(u64::MAX);
            if self.is_replaced(&write, called_ns) {
                continue;
            }
            for generation in self.generations_of(&write, generation) {
                // The value was lost with its Cache generation.
                if generation < self.newest_generation_before(called_ns).filter(|_| generation.is_some()) {
                    continue;
                }
                let outcome = Outcome::Known { returned_ns, answer: Answer::Done, generation };
                self.history.push(Operation { request: Request::Expire(value), called_ns, outcome, ..write.clone() });
            }
        }
    }

    /// Whether the key was certainly overwritten before the value's expiry, which cancels the expiry.
    fn is_replaced(&self, write: &Operation, expiry_ns: u64) -> bool {
        let Outcome::Known { returned_ns: written_ns, .. } = write.outcome else { return false };
        self.history.operations().iter().any(|it| {
            let is_write = matches!(
                (it.request, it.outcome),
                (Request::Set(_) | Request::Delete | Request::Bump(_), Outcome::Known { .. })
                    | (Request::SetNx(_) | Request::Cas { .. }, Outcome::Known { answer: Answer::Met(true), .. })
            );
            let Outcome::Known { returned_ns, .. } = it.outcome else { return false };
            is_write
                && (it.store, &it.key) == (write.store, &write.key)
                && it.called_ns > written_ns
                && returned_ns < expiry_ns
        })
    }

    /// The newest Cache generation that had answered before `moment_ns`.
    fn newest_generation_before(&self, moment_ns: u64) -> Option<u64> {
        let answered = self.history.operations().iter().filter_map(|it| match it.outcome {
            Outcome::Known { returned_ns, generation, .. } if returned_ns < moment_ns => generation,
            _ => None,
        });
        answered.max()
    }

    /// The Cache generations in which a write may have been applied. `None` stands for the Value Store.
    fn generations_of(&self, write: &Operation, known: Option<u64>) -> Vec<Option<u64>> {
        if write.outcome != Outcome::Unknown || write.store == insidb_oracle::Store::Values {
            return vec![known];
        }
        let answered = self.history.operations().iter().filter(|it| (it.store, &it.key) == (write.store, &write.key));
        let mut generations: Vec<Option<u64>> = answered
            .filter_map(|it| match it.outcome {
                Outcome::Known { generation, .. } => Some(generation),
                Outcome::Unknown | Outcome::Refused => None,
            })
            .collect();
        generations.sort_unstable();
        generations.dedup();
        generations
    }
}
