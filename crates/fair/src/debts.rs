//! The processor time that tenants have used and not yet repaid.
//!
//! This emulates generalized processor sharing (Parekh and Gallager, 1993): the node's capacity is divided equally among the
//! tenants that have debt. So a tenant that needs less than an equal part gets all it needs, and the others share the rest.

use std::collections::{BTreeSet, HashMap};

use crate::MILLISECOND;

/// The debt that a tenant may have without waiting. It covers the longest script, so that a tenant's occasional costly
/// request runs at full speed.
pub(crate) const BURST_NS: u64 = 250 * MILLISECOND;

#[derive(Debug, Default)]
pub(crate) struct Debts {
    /// The capacity, in percent of one processor.
    pub(crate) capacity_percent: u64,
    repaid_at_ns: u64,
    /// What a tenant would have repaid that had always been in debt. So repaying changes one number.
    level_ns: u64,
    /// For each tenant that has debt, the level at which it has repaid it. The set has the same pairs, the smallest debt first.
    free_at_ns: HashMap<u64, u64>,
    debtors: BTreeSet<(u64, u64)>,
}

impl Debts {
    pub(crate) fn new(capacity_percent: u64) -> Self {
        Self { capacity_percent, ..Self::default() }
    }

    /// Adds to a tenant's debt, and returns how long the tenant must wait.
    pub(crate) fn add(&mut self, tenant: u64, used_ns: u64, now_ns: u64) -> u64 {
        self.repay(now_ns);
        let free_at_ns = self.free_at_ns.entry(tenant).or_insert(self.level_ns);
        self.debtors.remove(&(*free_at_ns, tenant));
        *free_at_ns += used_ns;
        self.debtors.insert((*free_at_ns, tenant));
        let excess_ns = (*free_at_ns - self.level_ns).saturating_sub(BURST_NS);
        // Meanwhile every other tenant repays as much, or all that it owes.
        let debts = self.debtors.iter().map(|(free_at_ns, _)| free_at_ns - self.level_ns);
        let unneeded_ns: u64 = debts.map_while(|debt_ns| excess_ns.checked_sub(debt_ns)).sum();
        (excess_ns * self.debtors.len() as u64 - unneeded_ns) * 100 / self.capacity_percent
    }

    fn repay(&mut self, now_ns: u64) {
        let mut left_ns = now_ns.saturating_sub(self.repaid_at_ns).saturating_mul(self.capacity_percent) / 100;
        self.repaid_at_ns = self.repaid_at_ns.max(now_ns);
        while let Some(&(free_at_ns, tenant)) = self.debtors.first() {
            let count = self.debtors.len() as u64;
            let each_ns = (left_ns / count).min(free_at_ns - self.level_ns);
            (self.level_ns, left_ns) = (self.level_ns + each_ns, left_ns - each_ns * count);
            if self.level_ns < free_at_ns {
                break;
            }
            self.debtors.pop_first();
            self.free_at_ns.remove(&tenant);
        }
    }
}

/// How much longer the tenants' work has lately held threads than it has run, mostly because it waited for a processor.
///
/// Debt is processor time multiplied by this, so busy tenants slow down when the node gets fewer processors than it counts on.
/// It is one factor for the node, since the kernel preempts long polls far more than short ones.
#[derive(Debug, Default)]
pub(crate) struct Stretch {
    used_ns: u64,
    held_ns: u64,
}

impl Stretch {
    /// Counts some work, and returns what its tenant owes for it.
    pub(crate) fn owed_ns(&mut self, used_ns: u64, held_ns: u64) -> u64 {
        while self.used_ns > BURST_NS {
            (self.used_ns, self.held_ns) = (self.used_ns / 2, self.held_ns / 2);
        }
        (self.used_ns, self.held_ns) = (self.used_ns + used_ns, self.held_ns + held_ns);
        used_ns * (100 * self.held_ns / self.used_ns.max(1)).max(100) / 100
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_tenants_get_equal_parts_of_what_a_modest_one_leaves() {
        // The cost of each tenant's requests, and the time between them, in milliseconds.
        let loads = [(1, 1), (40, 1), (900, 1), (5, 50)];
        let (mut debts, mut next_ns, mut used_ms) = (Debts::new(160), [0; 4], [0; 4]);
        while let Some(tenant) = (0..4).filter(|at| next_ns[*at] < 100_000 * MILLISECOND).min_by_key(|at| next_ns[*at])
        {
            let (cost_ms, pause_ms) = loads[tenant];
            let wait_ns = debts.add(tenant as u64, cost_ms * MILLISECOND, next_ns[tenant]);
            assert!(tenant < 3 || wait_ns == 0, "the modest tenant waits");
            used_ms[tenant] += cost_ms;
            next_ns[tenant] += wait_ns.max(pause_ms * MILLISECOND);
        }
        assert!(used_ms[..3].iter().all(|ms| (47_500..52_500).contains(ms)), "{used_ms:?}");
    }

    #[test]
    fn tenants_owe_the_same_for_the_same_processor_time_whoever_was_preempted() {
        let (mut stretch, mut owed_ms) = (Stretch::default(), [0; 2]);
        for _ in 0..10_000 {
            owed_ms[0] += stretch.owed_ns(10 * MILLISECOND, 10 * MILLISECOND) / MILLISECOND;
            owed_ms[1] += stretch.owed_ns(10 * MILLISECOND, 50 * MILLISECOND) / MILLISECOND;
        }
        assert!(owed_ms.iter().all(|ms| (280_000..320_000).contains(ms)), "{owed_ms:?}");
        (0..1_000).for_each(|_| _ = stretch.owed_ns(10 * MILLISECOND, 10 * MILLISECOND));
        assert_eq!(stretch.owed_ns(MILLISECOND, MILLISECOND), MILLISECOND);
    }
}
