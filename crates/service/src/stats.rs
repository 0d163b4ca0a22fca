//! Counts the data requests of each tenant on this node, by the minute for an hour.
//!
//! 1. A request adds to its scope's [`Meter`], whose counters only grow. That takes no lock.
//! 2. When a minute begins, [`Stats::tick`] saves a copy of each meter that has changed. A copy takes about 70 bytes.
//! 3. The counts of a period are the difference between two copies.
//! 4. A scope is dropped after an hour without requests.
//!
//! Minutes pass by the boot clock. They are aligned with the wall clock at the start, so that the nodes' minutes agree.

use std::{
    cmp::Reverse,
    collections::{HashMap, VecDeque},
    sync::{Arc, Weak},
    time::Duration,
};

use api::stats::{MINUTES_MAX, TENANTS_MAX};
use consensus::Group;
use fair::Processors;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use state::{
    Fault,
    ids::{ApiKeyId, ScopeId},
    query::Reader,
};
use storage::{Engine, View};

pub use self::counts::{Counts, Holdings, Meter, Refusal};
use crate::{Error, Service, journal::Census};

mod counts;
#[cfg(test)]
mod tests;

/// Selects statistics. It is sent to other nodes, so the order of its fields is a format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Selection {
    /// How many minutes to cover, the running one included.
    pub minutes: u32,
    /// The scopes whose single minutes are wanted. `None` selects the totals of the busiest scopes.
    pub scopes: Option<Vec<ScopeId>>,
}

/// The selected statistics of one node, or of several. It is sent to other nodes like [`Selection`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The length of the covered time.
    pub seconds: u64,
    /// The counts of each scope: one for each minute, oldest first, or only their sum.
    pub scopes: HashMap<ScopeId, Vec<Counts>>,
    /// What those scopes hold now.
    #[serde(skip)]
    pub holdings: HashMap<ScopeId, Holdings>,
}

/// What follows a [`Report`] in a message.
type Trailer = Vec<(ScopeId, Holdings, Vec<[u64; 2]>)>;
/// What follows that: the time of each [`fair::Wait`] in each period, if there are any.
type Waits = Vec<(ScopeId, Vec<Vec<u64>>)>;

impl Report {
    /// The message to another node.
    pub fn encode(&self) -> Vec<u8> {
        let times = |scope| self.scopes[scope].iter().map(|counts| [counts.1[0], counts.1[1]]).collect();
        let trailer: Trailer =
            self.holdings.iter().map(|(scope, holdings)| (*scope, *holdings, times(scope))).collect();
        let slowed = self
            .scopes
            .iter()
            .filter(|(_, periods)| periods.iter().any(|counts| counts.1[2..].iter().any(|us| *us > 0)));
        let waits: Waits = slowed
            .map(|(scope, periods)| (*scope, periods.iter().map(|counts| counts.1[2..].to_vec()).collect()))
            .collect();
        let message = if waits.is_empty() {
            postcard::to_stdvec(&(self, trailer))
        } else {
            postcard::to_stdvec(&(self, trailer, waits))
        };
        message.expect("numbers always serialize")
    }

    /// Reads the message of another node.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let ((mut report, trailer), waits) = postcard::take_from_bytes::<(Self, Trailer)>(bytes).ok()?;
        for (scope, holdings, times) in trailer {
            report
                .scopes
                .get_mut(&scope)?
                .iter_mut()
                .zip(times)
                .for_each(|(counts, times)| counts.1[..2].copy_from_slice(&times));
            report.holdings.insert(scope, holdings);
        }
        for (scope, waits) in postcard::from_bytes::<Waits>(waits).unwrap_or_default() {
            for (counts, waits) in report.scopes.get_mut(&scope)?.iter_mut().zip(waits) {
                counts.1[2..].iter_mut().zip(waits).for_each(|(own_us, us)| *own_us = us);
            }
        }
        Some(report)
    }

    /// Adds the report of another node.
    pub fn merge(&mut self, other: Self) {
        self.seconds = self.seconds.max(other.seconds);
        for (scope, holdings) in other.holdings {
            let sum = self.holdings.entry(scope).or_default();
            sum.memory_bytes += holdings.memory_bytes;
            sum.connections += holdings.connections;
            sum.relayed_connections += holdings.relayed_connections;
        }
        for (scope, periods) in other.scopes {
            let sums = self.scopes.entry(scope).or_insert_with(|| vec![Counts::default(); periods.len()]);
            sums.iter_mut().zip(&periods).for_each(|(sum, counts)| sum.merge(counts));
        }
    }
}

/// The statistics of all scopes.
pub struct Stats {
    /// The boot clock at the start.
    began: Duration,
    /// How far the wall clock was into its minute at the start.
    phase: Duration,
    history: Mutex<History>,
    /// Finds a meter without waiting for a report that holds the lock on the history.
    meters: papaya::HashMap<ScopeId, Weak<Meter>, rustc_hash::FxBuildHasher>,
    processors: Arc<Processors>,
    pub(crate) census: Census,
}

#[derive(Default)]
struct History {
    /// The running minute, counted from the start.
    minute: u32,
    scopes: HashMap<ScopeId, Scope>,
    evicted: Option<Evicted>,
}

struct Scope {
    meter: Arc<Meter>,
    /// The meter's encoded counts at the start of each minute before which they had changed, oldest first.
    copies: VecDeque<(u32, Box<[u8]>)>,
}

/// The Cache's counts of evicted keys, as they were last read.
struct Evicted {
    generation: u64,
    total: u64,
    scopes: HashMap<ScopeId, u64>,
}

impl Stats {
    /// Starts counting. All times are readings of the boot clock.
    pub fn new(now: Duration, unix_ms: u64) -> Self {
        let (phase, (history, meters, census)) = (Duration::from_millis(unix_ms % 60_000), Default::default());
        Self { began: now, phase, history, meters, processors: Processors::new(1), census }
    }

    /// Sets the number of processors that the scopes share.
    pub(crate) fn with_processors(self, count: usize) -> Self {
        Self { processors: Processors::new(count), ..self }
    }

    /// The processors that the scopes share.
    pub fn processors(&self) -> &Processors {
        &self.processors
    }

    /// Charges each scope for the time that a group takes to apply its commands.
    pub(crate) fn charge_applying<E: Engine>(self: &Arc<Self>, group: &Group<E>) {
        let stats = self.clone();
        group.charge_with(move |scope, time| {
            let known = stats.meters.pin().get(&scope).and_then(Weak::upgrade);
            known.unwrap_or_else(|| stats.meter(scope)).share.charge(time);
        });
    }

    /// The meter of a scope.
    pub fn meter(&self, scope: ScopeId) -> Arc<Meter> {
        self.meter_in(&mut self.history.lock(), scope)
    }

    /// The meter of one scope if it has any, or those of all scopes.
    pub(crate) fn meters(&self, scope: Option<ScopeId>) -> Vec<(ScopeId, Arc<Meter>)> {
        let meters = self.meters.pin();
        let upgrade = |(scope, meter): (&ScopeId, &Weak<Meter>)| Some((*scope, meter.upgrade()?));
        match scope {
            Some(scope) => meters.get_key_value(&scope).and_then(upgrade).into_iter().collect(),
            None => meters.iter().filter_map(upgrade).collect(),
        }
    }

    fn meter_in(&self, history: &mut History, scope: ScopeId) -> Arc<Meter> {
        let new = || {
            let meter = Arc::new(Meter::new(self.processors.share()));
            self.meters.pin().insert(scope, Arc::downgrade(&meter));
            Scope { meter, copies: VecDeque::new() }
        };
        history.scopes.entry(scope).or_insert_with(new).meter.clone()
    }

    /// Ends the running minute if its time is over.
    pub fn tick(&self, now: Duration) {
        let minute = u32::try_from(self.elapsed(now).as_secs() / 60).unwrap_or(u32::MAX);
        let mut history = self.history.lock();
        if minute > history.minute {
            let (next, oldest) = (history.minute + 1, (minute + 1).saturating_sub(MINUTES_MAX));
            history.scopes.retain(|_, scope| scope.end_minute(next, oldest));
            history.minute = minute;
            self.meters.pin().retain(|_, meter| meter.strong_count() > 0);
        }
    }

    /// The selected statistics.
    pub fn report(&self, selection: &Selection, now: Duration) -> Report {
        self.tick(now);
        let (history, minutes) = (self.history.lock(), selection.minutes.clamp(1, MINUTES_MAX));
        let first = i64::from(history.minute) + 1 - i64::from(minutes);
        let scopes: HashMap<_, _> = match &selection.scopes {
            Some(scopes) => {
                let known = scopes.iter().filter_map(|id| Some((*id, history.scopes.get(id)?)));
                known.map(|(id, scope)| (id, scope.minutes(first, minutes))).collect()
            }
            None => history.busiest(first, TENANTS_MAX).into_iter().map(|(id, total)| (id, vec![total])).collect(),
        };
        let start = Duration::from_secs(60 * first.max(0).unsigned_abs()).max(self.phase);
        let holdings = scopes.keys().map(|id| (*id, history.scopes[id].meter.holdings())).collect();
        Report { seconds: self.elapsed(now).saturating_sub(start).as_secs().max(1), scopes, holdings }
    }

    /// The `limit` busiest scopes of the last hour. Each has all that its meter has counted, and the counts of the last
    /// two minutes.
    pub(crate) fn busiest_meters(&self, limit: usize) -> Vec<(ScopeId, Counts, Counts)> {
        let history = self.history.lock();
        let minute = i64::from(history.minute);
        let counts = |(id, _)| {
            let scope = &history.scopes[&id];
            let ever = scope.meter.counts();
            let recently = ever.since(&scope.at_start(minute - 1));
            (id, ever, recently)
        };
        history.busiest(minute + 1 - i64::from(MINUTES_MAX), limit).into_iter().map(counts).collect()
    }

    /// Counts the keys that the Cache has evicted since the last call. The first call only reads where to count from.
    fn count_evictions<V: View>(&self, generation: u64, cache: &Reader<V>) -> Result<(), Fault> {
        let (total, mut history) = (cache.evicted_keys_total()?, self.history.lock());
        if history.evicted.as_ref().is_some_and(|last| (last.generation, last.total) >= (generation, total)) {
            return Ok(());
        }
        let scopes: HashMap<_, _> = cache.evicted_keys_by_scope()?.into_iter().collect();
        if let Some(last) = history.evicted.take() {
            for (scope, keys) in &scopes {
                let before = last.scopes.get(scope).filter(|_| last.generation == generation).unwrap_or(&0);
                if keys > before {
                    self.meter_in(&mut history, *scope).count_evictions(keys - before);
                }
            }
        }
        history.evicted = Some(Evicted { generation, total, scopes });
        Ok(())
    }

    /// The time since the beginning of the first minute.
    fn elapsed(&self, now: Duration) -> Duration {
        now.saturating_sub(self.began) + self.phase
    }
}

impl History {
    /// The `limit` scopes with the [most work](Counts::work) since the minute `first` began, and their counts since then.
    fn busiest(&self, first: i64, limit: usize) -> Vec<(ScopeId, Counts)> {
        let totals = self.scopes.iter().map(|(id, scope)| (*id, scope.meter.counts().since(&scope.at_start(first))));
        let mut totals: Vec<_> = totals
            .filter(|(id, total)| *total != Counts::default() || self.scopes[id].meter.holdings().connections > 0)
            .collect();
        totals.sort_by_cached_key(|(id, total)| (Reverse(total.work()), *id));
        totals.truncate(limit);
        totals
    }
}

impl Scope {
    /// Saves the counts as those at the start of the minute `next`, and drops what only minutes before `oldest` need.
    /// Returns whether the scope is still needed.
    fn end_minute(&mut self, next: u32, oldest: u32) -> bool {
        while self.copies.get(1).is_some_and(|(minute, _)| *minute <= oldest) {
            self.copies.pop_front();
        }
        // A meter that nobody else holds cannot change after this check.
        let is_held = Arc::strong_count(&self.meter) > 1 || Arc::strong_count(&self.meter.in_flight) > 1;
        let counts = self.meter.end_minute();
        if counts != self.at_start(next.into()) {
            let copy = postcard::to_stdvec(&(&counts, counts.1)).expect("numbers always serialize");
            self.copies.push_back((next, copy.as_slice().into()));
        }
        is_held || self.copies.back().is_some_and(|(minute, _)| *minute > oldest)
    }

    /// The meter's counts when a minute began. Minutes before the start are negative.
    fn at_start(&self, minute: i64) -> Counts {
        let later = self.copies.partition_point(|(saved, _)| i64::from(*saved) <= minute);
        let copy = later.checked_sub(1).map(|at| &self.copies[at].1);
        let (mut counts, times): (Counts, _) =
            copy.map(|copy| postcard::from_bytes(copy).expect("it was encoded here")).unwrap_or_default();
        counts.1 = times;
        counts
    }

    /// The counts of `count` minutes from `first` on. The last of them is the running one.
    fn minutes(&self, first: i64, count: u32) -> Vec<Counts> {
        let starts = (first..).take(count as usize).map(|minute| self.at_start(minute));
        let readings: Vec<_> = starts.chain([self.meter.counts()]).collect();
        readings.windows(2).map(|pair| pair[1].since(&pair[0])).collect()
    }
}

impl Service {
    /// The id and name of each scope's API key, as far as this node has applied the log. Reads one row for each.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn tenant_names(&self) -> Result<HashMap<ScopeId, (ApiKeyId, String)>, Error> {
        let root = (ScopeId::ROOT, ApiKeyId::ROOT, self.callers.root().caller.entity.name.clone());
        let names = self.values().local().entity_names()?.into_iter().chain([root]);
        Ok(names.map(|(scope, id, name)| (scope, (id, name))).collect())
    }

    /// Counts the Cache's evictions, and ends the statistics' minute when it is over. Called every second.
    ///
    /// # Errors
    /// When the Cache's state cannot be read.
    pub fn sample_stats(&self) -> Result<(), Error> {
        // A member that does not vote yet may still receive a snapshot with all earlier evictions.
        if let Some(cache) = self.cache().filter(|_| self.check_cache_vote().is_ok()) {
            self.stats.charge_applying(&cache.group);
            self.stats.count_evictions(cache.generation, &cache.group.local())?;
        }
        self.stats.tick(self.env.boottime());
        Ok(())
    }

    /// This node's statistics.
    ///
    /// # Errors
    /// As [`Service::sample_stats`].
    pub fn report_stats(&self, selection: &Selection) -> Result<Report, Error> {
        self.sample_stats()?;
        Ok(self.stats.report(selection, self.env.boottime()))
    }
}
