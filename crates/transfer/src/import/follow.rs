//! `insic import --follow`: keeps the target equal to a source that takes writes.
//!
//! 1. The [`tracker`] begins to collect the names of changed keys.
//! 2. A *pass* compares all keys of both sides, and writes or removes those that differ. An empty target is filled first.
//! 3. Between its pages and after it, the changed keys are compared in the same way. A key is read only after its name has come, so a
//!    later change names it again.
//! 4. Consumer groups change in silence. A pass over the streams alone follows them.
//! 5. When the changes are unknown, as after a flush or a lost connection, it begins again at 1. Without a tracker it repeats 2.
//!
//! The sides are equal when a round of 3 and 4 finds nothing to write, and the target shows no sign of a loss since 2. A replica
//! must also have heard from its primary. After a restart of the source, 2 must find no difference.

mod quiet;
mod tracker;

use std::{
    cell::Cell,
    collections::BTreeSet,
    io::{IsTerminal, stderr},
    rc::Rc,
    time::Duration,
};

use insidb_client::Keyspace;
use terminal::failure::{Exit, Failure};
use terminal::signals::Signals;
use tokio::time::{Instant, sleep};

use self::{
    quiet::Traces,
    tracker::{PAGE_KEYS, Tracker},
};
use super::{
    guard::Guard,
    redis::{Mode, Source},
};
use crate::routes::Route;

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

const NO_TRACKING: &str = "the source refuses HELLO 3, CLIENT TRACKING or INFO commandstats, so the import repeats whole passes, \
    and the application must stop for two of them. Give the user +hello +client|tracking +info";

const STILL_WRITTEN: &str =
    "the source still takes writes. Stop its application, and import again with --follow --replace";
const LACKS_KEYS: &str = "the target has fewer keys than the source, so something else has deleted there";
const UNWATCHED: &str =
    "the target has restarted or lost its Cache, so keys that a client deleted there meanwhile are copied again";
const MAY_BE_WRITTEN: &str = "the source takes writes that may concern the imported keys, so --until-quiet waits. If the \
    application has stopped, press Ctrl-C";
const AWAITS_PRIMARY: &str = "waiting until the source, which is a replica, hears from its primary";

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
    traces: Traces,
    until_quiet: Option<Duration>,
    is_interrupted: Rc<Cell<bool>>,
    /// The databases in which either side may have keys.
    used: BTreeSet<u32>,
    /// The target has all tracked changes up to this time.
    current_at: Instant,
    /// A pass lets changes wait until then. It gets at least a fifth of the time, however many there are.
    catch_up_at: Instant,
    /// The last sign of a write at the source, and the differences that were counted by then.
    written_at: Instant,
    differences: u64,
    /// The signs of writes so far.
    writes: u64,
    /// Since when one side has been away.
    failing_since: Option<Instant>,
    reported_at: Instant,
    has_told_of_doubt: bool,
}

pub(super) async fn run<S: Keyspace>(source: Source<'_, '_, S>, until_quiet: Option<Duration>) -> Result<(), Failure> {
    source.importer.writer.guard = Guard::open(source.routes, &source.selection).await?;
    let is_empty = !source.target_has_keys().await?;
    if !is_empty && !source.importer.options.replace {
        let message = "the target has keys, and --follow removes those that the source lacks";
        return Err(Failure::usage(message, "give --replace too, or import into an empty database or prefix"));
    }
    let (is_interrupted, now, mut signals) = (Rc::new(Cell::new(false)), Instant::now(), Signals::catch()?);
    let mut follower = Follower {
        source,
        tracker: None,
        traces: Traces::default(),
        until_quiet,
        is_interrupted: is_interrupted.clone(),
        used: BTreeSet::new(),
        current_at: now,
        catch_up_at: now,
        written_at: now,
        differences: 0,
        writes: 0,
        failing_since: None,
        reported_at: now,
        has_told_of_doubt: false,
    };
    let interrupt_twice = async {
        signals.next().await;
        is_interrupted.set(true);
        terminal::output::say("finishing; press Ctrl-C again to give up");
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
    let is_whole = unfit.is_empty() && tally.libraries.refused == 0 && !tally.incomplete;
    tally.equal = Some(is_equal && is_whole);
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
                    let is_passing = matches!(failure, Failure::NotReady(..)) || failure.exit() == Exit::Unknown;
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
        let Source { survey, importer, redis, .. } = &mut self.source;
        // Without a `run_id`, only a connection that has lasted rules a restart out.
        if survey.field("run_id").is_none() && !importer.options.trust_source && !importer.writer.is_frozen {
            importer.writer.is_frozen = redis.ask(&[b"DBSIZE"]).await.is_err();
        }
        self.source.redis = origin.connect().await?;
        self.tracker = Tracker::open(origin).await?;
        if self.tracker.is_none() {
            self.source.importer.warn(NO_TRACKING)?;
        }
        (self.current_at, self.written_at) = (Instant::now(), Instant::now());
        self.has_missed_deletes().await?;
        if is_empty {
            self.pass(Pass::Fill).await?;
        }
        let (mut covered, mut due_at, mut last_rounds) = (self.silent_calls(), Instant::now(), 0);
        self.pass(Pass::All).await?;
        // The source's host name may lead to the target by now.
        self.source.refuse_same().await?;
        self.source.importer.writer.is_frozen = false;
        self.source.copy_libraries().await?;
        self.source.importer.tell("all keys are copied and compared; following the changes")?;
        // A replica's offset when the import was first ready to end, and whether the target has lacked keys since then.
        let (mut ready_at, mut has_lacked_keys) = (None, false);
        loop {
            let (is_interrupted, written_at) = (self.is_interrupted.get(), self.written_at);
            let is_last = is_interrupted || self.until_quiet.is_some_and(|time| written_at.elapsed() >= time);
            let (writes, offset) = (self.writes, self.replica_offset());
            self.catch_up().await?;
            let (calls, began) = (self.silent_calls(), Instant::now());
            if (calls.is_none() || calls != covered) && (is_last || began >= due_at) {
                self.pass(if calls.is_some() { Pass::Streams } else { Pass::All }).await?;
                (covered, due_at) = (calls, Instant::now() + PASS_PAUSE.max(began.elapsed()));
                self.current_at = if calls.is_some() { self.current_at } else { began };
            }
            if !is_last || self.writes != writes || (self.written_at != written_at && !is_interrupted) {
                last_rounds += u32::from(is_interrupted);
                (ready_at, has_lacked_keys) = (None, false);
            } else if offset.is_some() && ready_at.is_none() {
                ready_at = self.replica_offset();
                self.source.importer.tell(AWAITS_PRIMARY)?;
            } else if offset.is_none() || offset > ready_at {
                if self.has_kept_keys().await? {
                    return Ok(true);
                }
                // The source's count can be one round ahead.
                if std::mem::replace(&mut has_lacked_keys, true) {
                    self.source.importer.warn(LACKS_KEYS)?;
                    return Ok(false);
                }
            }
            if last_rounds > LAST_ROUNDS_MAX {
                self.source.importer.warn(STILL_WRITTEN)?;
                return Ok(false);
            }
            self.report("following", None)?;
            sleep(INTERVAL).await;
        }
    }

    /// It also grows with the pings of an idle primary.
    fn replica_offset(&self) -> Option<u64> {
        self.source.survey.number("slave_repl_offset")
    }

    /// Returns whether the target has kept its copy.
    async fn has_kept_keys(&mut self) -> Result<bool, Break> {
        self.source.look_around().await?;
        self.source.copy_libraries().await?;
        if self.has_missed_deletes().await? {
            return Err(Break::Unknown("the target may have lost keys"));
        }
        Ok(!self.source.target_lacks_keys().await?)
    }

    async fn has_missed_deletes(&mut self) -> Result<bool, Failure> {
        let has_missed = self.source.importer.writer.guard.settle().await?;
        if has_missed {
            self.source.importer.warn(UNWATCHED)?;
        }
        Ok(has_missed)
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
                self.source.remove(&keys, mode).await?;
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
        if Instant::now() >= self.catch_up_at {
            self.catch_up().await?;
        }
        self.source.turn_to(route).await?;
        Ok(&mut self.source)
    }

    /// Compares the keys that have changed, in each database that may have them.
    async fn catch_up(&mut self) -> Result<(), Break> {
        let (began, origin) = (Instant::now(), self.source.origin);
        let (mut keys, writes) = (Vec::new(), self.writes);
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
        if self.until_quiet.is_some() && self.writes == writes && !self.has_exact_count() {
            let may_be_written = self.traces.show_write(&mut self.source, &keys, self.current_at.elapsed()).await?;
            self.note_doubt(may_be_written)?;
        }
        (self.failing_since, self.catch_up_at) = (None, Instant::now() + (began.elapsed() / 4).max(5 * INTERVAL));
        self.current_at = if self.tracker.is_some() { began } else { self.current_at };
        Ok(())
    }

    /// Asks the source which databases it uses, and both sides whether they take writes.
    async fn check(&mut self) -> Result<(), Failure> {
        self.source.check().await?;
        let Source { survey, routes, importer, .. } = &mut self.source;
        importer.writer.guard.poll().await?;
        self.used.extend(routes.iter().map(|route| route.database).filter(|number| survey.may_have_keys(*number)));
        let (was_written, is_exact) = (std::mem::take(&mut survey.was_written), self.has_exact_count());
        self.note_write(was_written && is_exact);
        self.note_doubt(was_written && !is_exact && self.tracker.is_none())
    }

    /// The server's count of writes also has those that leave no trace, such as a job that is added and taken. But it includes
    /// the keys that are not imported, and on a replica the expiries.
    fn has_exact_count(&self) -> bool {
        let Source { survey, origin, .. } = &self.source;
        origin.pattern.is_none()
            && survey.databases().iter().all(|(number, _)| self.used.contains(number))
            && survey.field("role") == Some("master")
            && survey.field("rdb_changes_since_last_save").is_some()
    }

    /// A write that may be another application's delays `--until-quiet`, but not Ctrl-C.
    fn note_doubt(&mut self, may_be_written: bool) -> Result<(), Failure> {
        if may_be_written && self.until_quiet.is_some() {
            self.written_at = Instant::now();
            if !std::mem::replace(&mut self.has_told_of_doubt, true) {
                self.source.importer.tell(MAY_BE_WRITTEN)?;
            }
        }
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
