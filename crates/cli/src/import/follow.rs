//! `insic import --follow`: keeps the target equal to a source that takes writes.
//!
//! 1. The [`tracker`] begins to collect the names of changed keys.
//! 2. A *pass* compares all keys of both sides, and writes or removes those that differ. An empty target is filled first.
//! 3. Between its pages and after it, the changed keys are compared in the same way. A key is read only after its name has come, so a
//!    later change names it again.
//! 4. Consumer groups change in silence. A pass over the streams alone follows them.
//! 5. When the changes are unknown, as after a flush or a lost connection, it begins again at 1. Without a tracker it repeats 2.
//!
//! The sides are equal when a round of 3 and 4 finds nothing to write, and the target shows no sign of a loss since 2.

mod tracker;

use std::{
    cell::Cell,
    collections::BTreeSet,
    io::{IsTerminal, stderr},
    rc::Rc,
    time::Duration,
};

use insidb_client::Keyspace;
use tokio::time::{Instant, sleep};

use self::tracker::Tracker;
use super::{
    redis::{Mode, Source},
    routes::Route,
    tally::Alteration,
};
use crate::failure::{Exit, Failure};
use crate::signals::Signals;

/// The pause between two rounds, and the time for which a pass lets changes wait.
const INTERVAL: Duration = Duration::from_millis(100);
/// The shortest pause between two passes over the streams, or between whole passes without a tracker.
const PASS_PAUSE: Duration = Duration::from_secs(1);
/// How long either side may be away, with `RETRY` between the attempts.
const OUTAGE_MAX: Duration = Duration::from_secs(120);
const RETRY: Duration = Duration::from_secs(1);
/// After Ctrl-C, so many rounds may find a difference before the import gives up.
const LAST_ROUNDS_MAX: u32 = 5;
/// How often the state is printed where there is no terminal.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
const PAGE_KEYS: usize = 1_000;

const NO_TRACKING: &str = "the source refuses HELLO 3, CLIENT TRACKING or INFO commandstats, so the import repeats whole passes, \
    and the application must stop for two of them. Give the user +hello +client|tracking +info";

const STILL_WRITTEN: &str =
    "the source still takes writes. Stop its application, and import again with --follow --replace";
const LACKS_KEYS: &str = "the target has fewer keys than the source, so something else has deleted there";

/// Why the changes since the last pass are unknown.
enum Break {
    Unknown(&'static str),
    Failed(Failure),
}

impl From<Failure> for Break {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Pass {
    Fill,
    All,
    Streams,
}

struct Follower<'a, 'i, S> {
    source: Source<'a, 'i, S>,
    tracker: Option<Tracker>,
    until_quiet: Option<Duration>,
    is_interrupted: Rc<Cell<bool>>,
    /// The databases in which either side may have keys.
    used: BTreeSet<u32>,
    /// The target has all tracked changes up to this time.
    current_at: Instant,
    caught_up_at: Instant,
    /// The last sign of a write at the source, and the differences that were counted by then.
    written_at: Instant,
    differences: u64,
    /// The signs of writes so far.
    writes: u64,
    /// Since when one side has been away.
    failing_since: Option<Instant>,
    reported_at: Instant,
    has_lacked_keys: bool,
}

pub(super) async fn run<S: Keyspace>(source: Source<'_, '_, S>, until_quiet: Option<Duration>) -> Result<(), Failure> {
    let is_empty = !source.target_has_keys().await?;
    if !is_empty && !source.importer.options.replace {
        let message = "the target has keys, and --follow removes those that the source lacks";
        return Err(Failure::usage(message, "give --replace too, or import into an empty database or prefix"));
    }
    let (is_interrupted, now, mut signals) = (Rc::new(Cell::new(false)), Instant::now(), Signals::catch()?);
    let mut follower = Follower {
        source,
        tracker: None,
        until_quiet,
        is_interrupted: is_interrupted.clone(),
        used: BTreeSet::new(),
        current_at: now,
        caught_up_at: now,
        written_at: now,
        differences: 0,
        writes: 0,
        failing_since: None,
        reported_at: now,
        has_lacked_keys: false,
    };
    let interrupt_twice = async {
        signals.next().await;
        is_interrupted.set(true);
        crate::output::say("finishing; press Ctrl-C again to give up");
        signals.next().await;
    };
    let is_equal = tokio::select! {
        is_equal = Box::pin(follower.follow(is_empty)) => is_equal?,
        () = interrupt_twice => false,
    };
    let Source { importer, unfit, .. } = follower.source;
    importer.discard();
    let tally = &mut importer.tally;
    tally.left_out.clear();
    unfit.values().for_each(|reason| *tally.left_out.entry(*reason).or_default() += 1);
    tally.equal = Some(is_equal && unfit.is_empty() && !tally.altered.contains_key(&Alteration::FieldExpiries));
    Ok(())
}

impl<'a, 'i, S: Keyspace> Follower<'a, 'i, S> {
    /// Returns whether the sides are equal.
    async fn follow(&mut self, mut is_empty: bool) -> Result<bool, Failure> {
        loop {
            let cause = match self.session(std::mem::take(&mut is_empty)).await {
                Ok(is_equal) => return Ok(is_equal),
                Err(Break::Unknown(cause)) => cause.to_owned(),
                Err(Break::Failed(failure)) => {
                    let is_new = self.failing_since.is_none();
                    let is_busy = [": LOADING ", ": BUSY "].iter().any(|code| failure.to_string().contains(code));
                    let is_passing = is_busy || failure.exit() == Exit::Unknown;
                    if !is_passing || self.failing_since.get_or_insert_with(Instant::now).elapsed() > OUTAGE_MAX {
                        return Err(failure);
                    }
                    sleep(RETRY).await;
                    if !is_new {
                        continue;
                    }
                    failure.to_string()
                }
            };
            self.source.importer.tell(&format!("{cause}; comparing all keys again"))?;
        }
    }

    async fn session(&mut self, is_empty: bool) -> Result<bool, Break> {
        let origin = self.source.origin;
        self.source.importer.discard();
        self.source.unfit.clear();
        self.tracker = None;
        self.source.redis = origin.connect().await?;
        self.tracker = Tracker::open(origin).await?;
        if self.tracker.is_none() {
            self.source.importer.warn(NO_TRACKING)?;
        }
        (self.current_at, self.written_at) = (Instant::now(), Instant::now());
        let generation = self.source.cache_generation().await.map_err(Failure::from)?;
        if is_empty {
            self.pass(Pass::Fill).await?;
        }
        let (mut covered, mut due_at, mut last_rounds) = (self.silent_calls(), Instant::now(), 0);
        self.pass(Pass::All).await?;
        self.source.importer.tell("all keys are copied and compared; following the changes")?;
        loop {
            let is_quiet = self.until_quiet.is_some_and(|time| self.written_at.elapsed() >= time);
            let (is_last, writes) = (is_quiet || self.is_interrupted.get(), self.writes);
            self.catch_up().await?;
            let (calls, began) = (self.silent_calls(), Instant::now());
            if (calls.is_none() || calls != covered) && (is_last || began >= due_at) {
                self.pass(if calls.is_some() { Pass::Streams } else { Pass::All }).await?;
                (covered, due_at) = (calls, Instant::now() + PASS_PAUSE.max(began.elapsed()));
                self.current_at = if calls.is_some() { self.current_at } else { began };
            }
            last_rounds += u32::from(self.is_interrupted.get() && is_last);
            if is_last && self.writes == writes {
                return self.check_target(generation).await;
            }
            if is_last && last_rounds > LAST_ROUNDS_MAX {
                self.source.importer.warn(STILL_WRITTEN)?;
                return Ok(false);
            }
            self.report("following", None)?;
            sleep(INTERVAL).await;
        }
    }

    /// Returns whether the target has kept its copy. After a first loss, the import copies again.
    async fn check_target(&mut self, generation: Option<u64>) -> Result<bool, Break> {
        self.source.warn_of_rest().await?;
        if self.source.cache_generation().await.map_err(Failure::from)? != generation {
            return Err(Break::Unknown("the target has lost its Cache"));
        }
        match self.source.target_lacks_keys().await? {
            true if std::mem::replace(&mut self.has_lacked_keys, true) => self.source.importer.warn(LACKS_KEYS)?,
            true => return Err(Break::Unknown(LACKS_KEYS)),
            false => return Ok(true),
        }
        Ok(false)
    }

    fn silent_calls(&self) -> Option<u64> {
        self.tracker.as_ref().map(|tracker| tracker.silent_calls)
    }

    async fn pass(&mut self, pass: Pass) -> Result<(), Break> {
        let (mode, kind, doing) = match pass {
            Pass::Fill => (Mode::Blind, None, "copying"),
            Pass::All => (Mode::Compare, None, "comparing"),
            Pass::Streams => (Mode::Compare, Some("stream"), "following"),
        };
        self.check().await?;
        if pass == Pass::All && self.tracker.is_none() {
            self.source.unfit.clear();
        }
        let (total, mut seen) = (self.source.total_keys().filter(|_| pass != Pass::Streams), 0);
        for route in self.source.routes {
            let (mut cursor, mut listing) = (Some(0), self.source.listing());
            // Removing comes first, since it frees the quota. A key that the source gets meanwhile is tracked.
            while pass == Pass::All
                && let Some(keys) = self.turn_to(route).await?.lacked_keys(&mut listing).await?
            {
                self.check().await?;
                self.source.differences += self.source.importer.remove(&keys).await?;
                self.report(doing, None)?;
            }
            while let Some(keys) = self.turn_to(route).await?.scan(&mut cursor, kind).await? {
                self.used.extend((!keys.is_empty()).then_some(route.database));
                self.source.copy(&keys, mode).await?;
                seen += keys.len() as u64;
                self.report(doing, total.map(|total| (seen.min(total), total)))?;
            }
        }
        self.catch_up().await
    }

    /// Copies the changes if they have waited for long enough, and selects a database.
    async fn turn_to(&mut self, route: &'i Route<S>) -> Result<&mut Source<'a, 'i, S>, Break> {
        if self.tracker.is_some() && self.caught_up_at.elapsed() >= 5 * INTERVAL {
            self.catch_up().await?;
        }
        self.source.turn_to(route).await?;
        Ok(&mut self.source)
    }

    /// Compares the keys that have changed, in each database that may have them.
    async fn catch_up(&mut self) -> Result<(), Break> {
        let (began, origin) = (Instant::now(), self.source.origin);
        let mut keys = Vec::new();
        if let Some(tracker) = &mut self.tracker {
            keys.extend(tracker.changes(origin).await?.map_err(Break::Unknown)?);
        }
        self.check().await?;
        for route in self.source.routes.iter().filter(|route| !keys.is_empty() && self.used.contains(&route.database)) {
            self.source.turn_to(route).await?;
            for keys in keys.chunks(PAGE_KEYS) {
                self.source.copy(keys, Mode::Changed).await?;
            }
        }
        self.source.importer.flush().await?;
        let has_differed = std::mem::replace(&mut self.differences, self.source.differences) != self.source.differences;
        self.note_write(has_differed);
        (self.failing_since, self.caught_up_at) = (None, Instant::now());
        self.current_at = if self.tracker.is_some() { began } else { self.current_at };
        Ok(())
    }

    /// Asks the source which databases it uses, and whether it takes writes.
    async fn check(&mut self) -> Result<(), Failure> {
        self.source.check().await?;
        let Source { survey, routes, origin, .. } = &self.source;
        self.used.extend(routes.iter().map(|route| route.database).filter(|number| survey.may_have_keys(*number)));
        // The server's count of writes also has those that leave no trace, such as a job that is added and taken. But it includes
        // the keys that are not imported, and on a replica the expiries.
        let is_whole =
            origin.pattern.is_none() && survey.databases().iter().all(|(number, _)| self.used.contains(number));
        self.note_write(survey.was_written && is_whole && survey.field("role") == Some("master"));
        Ok(())
    }

    fn note_write(&mut self, is_written: bool) {
        if is_written {
            (self.written_at, self.writes) = (Instant::now(), self.writes + 1);
        }
    }

    fn report(&mut self, doing: &str, share: Option<(u64, u64)>) -> Result<(), Failure> {
        let importer = &mut *self.source.importer;
        let share = share.map(|(done, total)| format!(" ({} %)", 100 * done / total)).unwrap_or_default();
        let text = format!(
            "{doing}{share}: {} keys written; changes are {:.1} s behind; the source is quiet for {} s",
            importer.tally.keys,
            self.current_at.elapsed().as_secs_f64(),
            self.written_at.elapsed().as_secs(),
        );
        if !stderr().is_terminal() && self.reported_at.elapsed() >= REPORT_INTERVAL {
            self.reported_at = Instant::now();
            importer.tell(&text)?;
        }
        importer.progress.show_share(None, text);
        Ok(())
    }
}
