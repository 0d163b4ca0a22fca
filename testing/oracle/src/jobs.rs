//! Checks a job queue: one Redis stream with one consumer group, from which no entry is removed.
//!
//! The clients keep a [`Ledger`]. Each entry holds the index of its `XADD`, which is the number of its *job*.
//!
//! 1. Each job that was added is in the stream once, with the id of its reply. A refused job is not there.
//! 2. An id is above the ids of all jobs that were added before its `XADD` was sent.
//! 3. `>` delivers no entry twice, and skips only as many as reads of unknown outcome can have taken.
//! 4. Each entry is undelivered, pending or acknowledged, and only one of these. No acknowledged entry is claimed.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::streams::{Counts, require};

/// An entry's id: a time in milliseconds, and a sequence number.
pub type Id = (u64, u64);
/// An id, and the number of its job.
pub type Entry = (Id, usize);

/// Everything that the clients have sent and received. Times are nanoseconds of one clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// Each `XADD *`.
    pub adds: Vec<Call<Id>>,
    /// Each `XREADGROUP` with `>`, and its `COUNT`.
    pub reads: Vec<(usize, Call<Vec<Entry>>)>,
    /// Each `XAUTOCLAIM`.
    pub claims: Vec<Call<Vec<Entry>>>,
    /// Each `XACK` of a received entry. The reply says whether the entry was pending.
    pub acks: Vec<(Id, Call<bool>)>,
    /// The group's last delivered id, after all calls.
    pub last_delivered: Id,
    /// The group's pending entries at the same moment.
    pub pending: BTreeSet<Id>,
    /// The stream, as `XRANGE` lists it after that.
    pub entries: Vec<Entry>,
    /// The violations that the clients have noticed themselves.
    pub violations: Vec<String>,
}

/// One command, as its client knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call<T> {
    /// It was applied.
    Answered {
        /// A time just before it was sent.
        called_ns: u64,
        /// A time just after the reply arrived.
        returned_ns: u64,
        /// The reply.
        reply: T,
    },
    /// It may have been applied, or may be applied later.
    Unknown,
    /// It was not applied, and never will be.
    Refused,
}

impl<T> Call<T> {
    /// The reply, if the command was answered.
    pub fn reply(&self) -> Option<&T> {
        if let Self::Answered { reply, .. } = self { Some(reply) } else { None }
    }
}

impl Ledger {
    /// Runs all checks.
    ///
    /// # Errors
    /// The first violation.
    pub fn check(&self) -> Result<Counts, String> {
        self.violations.first().cloned().map_or(Ok(()), Err)?;
        self.check_order()?;
        self.check_entries()?;
        self.check_deliveries()?;
        self.check_acknowledgements()?;
        let counts = [
            ("jobs added", self.entries.len()),
            ("jobs delivered", self.delivered().count()),
            ("jobs claimed", self.claimed().count()),
            ("jobs acknowledged", self.acks.iter().filter(|(_, ack)| ack.reply() == Some(&true)).count()),
        ];
        Ok(counts.map(|(what, count)| (what, count as u64)).into())
    }

    fn delivered(&self) -> impl Iterator<Item = &Entry> {
        self.reads.iter().filter_map(|(_, read)| read.reply()).flatten()
    }

    fn claimed(&self) -> impl Iterator<Item = &Entry> {
        self.claims.iter().filter_map(Call::reply).flatten()
    }

    fn check_order(&self) -> Result<(), String> {
        let by_id = self.adds.iter().filter_map(|add| match *add {
            Call::Answered { called_ns, returned_ns, reply } => Some((reply, called_ns, returned_ns)),
            Call::Unknown | Call::Refused => None,
        });
        let mut latest_call = (0, Id::default());
        for (id, called_ns, returned_ns) in BTreeSet::from_iter(by_id) {
            require(latest_call.0 <= returned_ns, || format!("the ids go back from {id:?} to {:?}", latest_call.1))?;
            latest_call = latest_call.max((called_ns, id));
        }
        require(self.entries.is_sorted_by(|one, next| one.0 < next.0), || "the stream is out of order".to_owned())
    }

    fn check_entries(&self) -> Result<(), String> {
        let mut ids = BTreeMap::new();
        for (id, job) in &self.entries {
            require(ids.insert(*job, id).is_none(), || format!("job {job} is in the stream twice"))?;
            let may_exist = self.adds.get(*job).is_some_and(|add| *add != Call::Refused);
            require(may_exist, || format!("job {job} is in the stream, but was refused or never sent"))?;
        }
        let added = self.adds.iter().enumerate().filter_map(|(job, add)| Some((*add.reply()?, job)));
        added.chain(self.delivered().chain(self.claimed()).copied()).try_for_each(|(id, job)| {
            require(ids.get(&job) == Some(&&id), || format!("the stream has lost entry {id:?} with job {job}"))
        })
    }

    fn check_deliveries(&self) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        for (id, _) in self.delivered() {
            require(seen.insert(id), || format!("entry {id:?} was delivered twice"))?;
        }
        let passed: BTreeSet<_> = self.passed().collect();
        for id in self.claimed().map(|(id, _)| id).chain(&self.pending).chain(seen.iter().copied()) {
            require(passed.contains(id), || format!("entry {id:?} was delivered, and counts as undelivered"))?;
        }
        let unknown: usize = self.reads.iter().filter(|(_, read)| *read == Call::Unknown).map(|(count, _)| count).sum();
        let skipped: Vec<_> = passed.difference(&seen).collect();
        require(skipped.len() <= unknown, || {
            format!("the group has skipped {skipped:?}, and reads of unknown outcome explain {unknown} entries")
        })
    }

    /// The entries that the group counts as delivered.
    fn passed(&self) -> impl Iterator<Item = &Id> {
        self.entries.iter().map(|(id, _)| id).filter(|id| **id <= self.last_delivered)
    }

    fn check_acknowledgements(&self) -> Result<(), String> {
        let (mut acknowledged_ns, mut undecided) = (BTreeMap::new(), BTreeSet::new());
        for (id, ack) in &self.acks {
            match ack {
                Call::Answered { returned_ns, reply, .. } => {
                    require(!self.pending.contains(id), || format!("entry {id:?} is pending after its XACK"))?;
                    let is_repeated = *reply && acknowledged_ns.insert(id, returned_ns).is_some();
                    require(!is_repeated, || format!("entry {id:?} was acknowledged twice"))?;
                }
                Call::Unknown => _ = undecided.insert(id),
                Call::Refused => {}
            }
        }
        for claim in &self.claims {
            let Call::Answered { called_ns, reply, .. } = claim else { continue };
            for (id, _) in reply {
                let is_in_time = acknowledged_ns.get(id).is_none_or(|at_ns| called_ns <= *at_ns);
                require(is_in_time, || format!("entry {id:?} was claimed after its XACK"))?;
            }
        }
        self.passed().try_for_each(|id| {
            let is_known = self.pending.contains(id) || acknowledged_ns.contains_key(id) || undecided.contains(id);
            require(is_known, || format!("entry {id:?} is neither undelivered, pending nor acknowledged"))
        })
    }
}
