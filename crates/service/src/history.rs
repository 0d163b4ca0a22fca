//! A tenant's history as operators see it, and the requests that begin and cancel restores and scrubs.

use serde::{Deserialize, Serialize};
use state::{
    command::Command,
    history::{Base, Clock, History, Moment, Point, Window},
    query::Reader,
};
use storage::{View, disk::DiskView};
use text::moment;
use tokio::time::Instant;

use crate::{Error, Service};

/// A time that is at most this far in the future means now, because clocks differ.
const SKEW_MS: u64 = 2_000;

/// How this node fares with the archive. The order of fields is a format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Health {
    /// Whether it has `backup_history`.
    pub is_on: bool,
    /// The group's time of the oldest change that is not archived.
    pub unarchived_ms: Option<u64>,
    /// Why it has last failed to store a piece.
    pub write_problem: Option<String>,
    /// Why it cannot restore a tenant.
    pub read_problem: Option<String>,
    /// Whether its destination lacks the cluster's newest piece.
    pub is_stranger: bool,
}

/// How a node's destination differs from what the state remembers.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    /// The names of the backups that are missing or damaged.
    pub lost_bases: Vec<String>,
    /// The ranges of the log without a usable piece, in order. Each is the state before it, and its last index.
    pub holes: Vec<(Point, u64)>,
    /// Whether a fork has stored a piece since the newest backup.
    pub is_forked: bool,
    /// The index of a scrub, and the places that keep its tenants beyond retention.
    pub outlasting: Option<(u64, Vec<String>)>,
}

impl Inventory {
    /// Takes the losses out of a history and its backups. Returns whether any lies within the window.
    pub fn correct(&self, history: &mut History, bases: &mut Vec<Base>) -> bool {
        let (oldest, counts) =
            (bases.first().map_or(u64::MAX, |base| base.point.index), (bases.len(), history.ended.len()));
        self.holes.iter().filter(|(_, last)| *last > oldest).for_each(|(before, last)| history.cut(*before, *last));
        bases.retain(|base| !self.lost_bases.contains(&base.name));
        counts != (bases.len(), history.ended.len())
    }
}

/// What can be restored.
pub struct Timeline {
    /// The time of day of the entries.
    pub clock: Clock,
    /// The windows, oldest first.
    pub windows: Vec<Window>,
    /// The newest state, at the present time.
    pub now: Point,
    /// Whether files of the window are missing or damaged.
    pub has_losses: bool,
}

impl Timeline {
    /// The timeline of a state at the group's time `now_ms`. `None` before the history has begun.
    pub fn of(state: &Reader<impl View>, inventory: &Inventory, now_ms: u64) -> Result<Option<Self>, Error> {
        let Some(mut history) = state.history()? else { return Ok(None) };
        let (mut bases, applied) = (state.bases()?, state.applied()?.point());
        let has_losses = inventory.correct(&mut history, &mut bases);
        let now = Point { time_ms: now_ms.max(applied.time_ms), ..applied };
        Ok(Some(Self { windows: history.windows(&bases), clock: history.clock, now, has_losses }))
    }

    /// Leaves only the states from `first` to `last`.
    pub fn narrow(&mut self, first: Option<Point>, last: Option<Point>) {
        self.windows.retain_mut(|Window { from, to }| {
            *from = first.filter(|first| first.index > from.index).unwrap_or(*from);
            *to = to.iter().copied().chain(last).min_by_key(|point| point.index);
            to.is_none_or(|to| from.index <= to.index)
        });
    }

    /// The first and the last state of each window.
    pub fn ranges(&self) -> impl Iterator<Item = (Point, Point)> {
        self.windows.iter().map(|window| (window.from, window.to.unwrap_or(self.now)))
    }

    /// The moment that a person has named.
    ///
    /// # Errors
    /// If it lies in no window: the nearest state that does, if there is a window.
    pub fn resolve(&self, named: moment::Moment) -> Result<Moment, Option<Point>> {
        let moment = match named {
            moment::Moment::Position(index) => Moment::Index(index),
            moment::Moment::Ago(time) if time.is_zero() => Moment::Index(self.now.index),
            moment::Moment::Ago(time) => Moment::Time(self.now.time_ms.saturating_sub(time.as_millis() as u64)),
            moment::Moment::UnixMs(unix_ms) => match self.clock.time_ms(unix_ms) {
                time_ms if (self.now.time_ms..self.now.time_ms + SKEW_MS).contains(&time_ms) => {
                    Moment::Index(self.now.index)
                }
                _ if unix_ms == self.clock.unix_ms(self.now.time_ms) => Moment::Index(self.now.index),
                time_ms => Moment::Time(time_ms),
            },
        };
        if self.ranges().any(|(from, to)| moment.includes(from) && moment.is_reached_at(to)) {
            return Ok(moment);
        }
        Err(self.ranges().flat_map(<[Point; 2]>::from).min_by_key(|point| moment.distance(*point).abs()))
    }
}

impl Service {
    /// Commits a step of a restore or of a scrub, and returns a state that has it.
    pub async fn step_history(&self, step: Command, deadline: Instant) -> Result<Reader<DiskView>, Error> {
        self.commit_admin(step, deadline).await?;
        self.values.read(deadline).await.map_err(|_| Error::OutcomeUnknown)
    }
}
