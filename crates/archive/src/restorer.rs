//! Runs the restores on the leader, one at a time, up to the step that decides them. [`state::restore`] has the steps.
//!
//! A new leader begins an undecided job anew. A decided one needs no archive, and the crate `node` finishes it.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use consensus::{Rest, env};
use state::{
    command::Command,
    compare::Comparison,
    moves::Progress,
    outcome::Rejection,
    restore::{Action, Job, Kind, Step, Work, attempt_number},
};
use storage::volume::Reservation;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    inventory,
    keeper::{Keeper, POLL_INTERVAL},
    past::{self, Built, Stop},
    undo,
};

/// The size of a page. Other tenants' writes wait while one is applied.
const PAGE_BYTES: usize = 256 << 10;
/// How often a job is tried on one leader, and the pause in between.
const ATTEMPTS_MAX: usize = 3;
const RETRY: Duration = Duration::from_secs(3);
/// How long a job waits for the archive to reach its moment without any progress, and for a backup that makes up for a loss.
const ARCHIVE_WAIT_MAX: Duration = Duration::from_secs(60);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(keeper: Arc<Keeper>) {
    let mut timer = keeper.timer();
    loop {
        let jobs = if keeper.is_leader() { keeper.values.local().jobs().unwrap_or_default() } else { Vec::new() };
        // The position before a switch is what undoes it.
        let switches = jobs.iter().filter(|job| !job.has_ended()).filter_map(|job| job.switched_at);
        keeper.awaited.fetch_max(switches.max().unwrap_or(0), Relaxed);
        let Some(job) = jobs.into_iter().filter(Job::is_open).min_by_key(Job::id) else {
            timer.wait(Rest::UntilEvent).await;
            continue;
        };
        work_on(&keeper, job).await;
        sleep(POLL_INTERVAL / 25).await;
    }
}

async fn work_on(keeper: &Arc<Keeper>, job: Job) {
    for tried in 1..=ATTEMPTS_MAX {
        let attempt =
            Attempt { keeper: keeper.clone(), job: job.clone(), number: attempt_number(keeper.env().random_u64()) };
        let result = attempt.run().await;
        let scratch = keeper.scratch.clone();
        if let Err(error) = env::blocking(keeper.env(), move || scratch.clear()).await {
            tracing::warn!(%error, "cannot remove the scratch files of a restore");
        }
        match result {
            Ok(()) | Err(Stop::Over) => return,
            Err(Stop::Failed(reason)) if tried < ATTEMPTS_MAX => {
                tracing::warn!(job = job.id(), reason, "a restore has failed; trying again");
                sleep(RETRY).await;
            }
            Err(Stop::Failed(reason) | Stop::Refused(reason)) => {
                tracing::warn!(job = job.id(), reason, "a restore has failed");
                return drop(attempt.work(Work::Fail(reason)).await);
            }
        }
    }
}

#[derive(Clone)]
struct Attempt {
    keeper: Arc<Keeper>,
    job: Job,
    number: u64,
}

impl Attempt {
    async fn run(&self) -> Result<(), Stop> {
        self.submit(Action::Claim(self.number)).await?;
        self.await_archive().await?;
        let reservation = Arc::new(past::reserve(&self.keeper, &self.job).await?);
        let built = Arc::new(self.build(reservation.clone()).await?);
        self.work(Work::Found(built.past)).await?;
        past::settle(&self.keeper, &self.job, built.past, &reservation).await?;
        if self.job.order.kind.is_of_missing() {
            return self.merge(built, &reservation).await;
        } else if self.job.order.kind == Kind::DryRun {
            return self.compare(built).await;
        }
        past::fit(&self.keeper, &self.job, &built)?;
        self.copy(built.clone(), &reservation).await?;
        drop(reservation);
        if self.job.order.kind == Kind::InPlace {
            self.secure_undo().await?;
        }
        self.work(Work::Commit(past::fit(&self.keeper, &self.job, &built)?)).await
    }

    fn is_over(&self) -> bool {
        let job = self.keeper.values.local().job(self.job.scope).ok().flatten();
        !(self.keeper.is_leader() && job.is_some_and(|job| job.id() == self.job.id() && job.is_open()))
    }

    async fn pause(&self) -> Result<(), Stop> {
        sleep(POLL_INTERVAL / 5).await;
        if self.is_over() { Err(Stop::Over) } else { Ok(()) }
    }

    async fn await_archive(&self) -> Result<(), Stop> {
        let (keeper, mut progress) = (&self.keeper, (0, Instant::now()));
        keeper.awaited.fetch_max(self.job.id(), Relaxed);
        while let Some(last) = keeper.values.local().history()?.map(|history| history.span.last)
            && last.index < self.job.id()
            && self.job.order.at.distance(last) <= 0
        {
            if last.index > progress.0 {
                progress = (last.index, Instant::now());
            } else if progress.1.elapsed() > ARCHIVE_WAIT_MAX {
                let cause = keeper.backups.health.lock().write_problem.clone().map(|it| format!(": {it}"));
                return Err(Stop::Refused(format!("that moment is not archived yet{}", cause.unwrap_or_default())));
            }
            self.pause().await?;
        }
        Ok(())
    }

    /// Builds the past on a thread of low priority, and reports how much of the archive it has read.
    async fn build(&self, reservation: Arc<Reservation>) -> Result<Built, Stop> {
        let (keeper, attempt, total_bytes) = (&self.keeper, self.clone(), self.bytes_to_read()?);
        let source = keeper.source();
        let read_bytes = source.read_bytes.clone();
        let build = move || past::build(&attempt.keeper, &attempt.job, (&source, &reservation), || attempt.is_over());
        let mut building = std::pin::pin!(env::background(keeper.env(), build));
        loop {
            if let Ok(built) = timeout(REPORT_INTERVAL, &mut building).await {
                return built;
            }
            // The thread must end before the scratch store is used again, so a failure here does not end the attempt.
            drop(self.work(Work::Read((read_bytes.load(Relaxed) * 100 / total_bytes).min(99) as u8)).await);
        }
    }

    /// At most: the backup before the moment, and the log up to the next one.
    fn bytes_to_read(&self) -> Result<u64, Stop> {
        let state = self.keeper.values.local();
        let (bases, log_bytes) = (state.bases()?, state.history()?.map_or(0, |history| history.log_bytes));
        let (before, after) = bases.split_at(bases.partition_point(|base| self.job.order.at.includes(base.point)));
        let end = after.first().map_or(log_bytes, |next| next.log_bytes);
        Ok(before.last().map_or(0, |base| base.bytes + end.saturating_sub(base.log_bytes)).max(1))
    }

    async fn compare(&self, built: Arc<Built>) -> Result<(), Stop> {
        let attempt = self.clone();
        let compare = move || {
            let (values, mut comparison) = (&attempt.keeper.values, Comparison::default());
            while !comparison.page((&built.reader, &values.local()), attempt.job.scope, values.now_ms())? {
                if attempt.is_over() {
                    return Err(Stop::Over);
                }
            }
            if let Err(Stop::Refused(obstacle)) = past::fit(&attempt.keeper, &attempt.job, &built) {
                comparison.difference.obstacle = Some(obstacle);
            }
            Ok(comparison.difference)
        };
        self.work(Work::Compared(env::background(self.keeper.env(), compare).await?)).await
    }

    /// Brings back the absent keys, or only counts them. [`state::restore::missing`] has the steps.
    async fn merge(&self, built: Arc<Built>, reservation: &Reservation) -> Result<(), Stop> {
        let (mut job, is_dry) = (self.job.clone(), self.job.order.kind.is_dry_run());
        job.past = Some(built.past);
        let missing = self.keeper.values.local().missing(&job)?.ok_or(Stop::Over)?;
        past::fit_missing(&self.keeper, &job, &built, missing.request.selection.database)?;
        let mut walk = missing.walk(&job);
        for number in 0.. {
            let (past, values) = (built.clone(), self.keeper.values.clone());
            let read = move || {
                let bounds = (if is_dry { 0 } else { PAGE_BYTES }, values.now_ms());
                walk.step((&past.reader, &values.local()), job.scope, bounds).map(|step| (step, walk))
            };
            let step;
            (step, walk) = env::blocking(self.keeper.env(), read).await?;
            let (is_last, percent) = (step.is_last(), (100 * walk.passed / built.past.keys.max(1)).min(99) as u8);
            if !is_dry {
                reservation.release(PAGE_BYTES as u64);
                self.work(Work::Merge(number, step.into(), percent)).await?;
            }
            if is_last || self.is_over() {
                break;
            }
        }
        if is_dry { self.work(Work::Compared(walk.difference)).await } else { Ok(()) }
    }

    async fn copy(&self, built: Arc<Built>, reservation: &Reservation) -> Result<(), Stop> {
        while self.keeper.values.local().has_spare(self.job.scope)? {
            self.pause().await?;
        }
        let floor = built.revision_floor(self.keeper.values.local().usage(self.job.scope)?.revision);
        if let Some(floor) = floor.filter(|_| self.job.order.kind == Kind::InPlace) {
            self.work(Work::SkipRevisions(floor)).await?;
        }
        let mut progress = Progress::default();
        for number in 0.. {
            let built = built.clone();
            let read =
                move || built.reader.page(built.entity.scope, &mut progress, PAGE_BYTES).map(|page| (page, progress));
            let ((page, is_last), next) = env::blocking(self.keeper.env(), read).await?;
            reservation.release(PAGE_BYTES as u64);
            self.work(Work::Fill(number, page)).await?;
            if is_last {
                break;
            }
            progress = next;
        }
        Ok(())
    }

    /// Waits for a new backup if the archive has lost a part of the present. The next attempt then checks that backup.
    async fn secure_undo(&self) -> Result<(), Stop> {
        let (keeper, attempt, source) = (&self.keeper, self.clone(), self.keeper.source());
        let newest = keeper.values.local().newest_base()?;
        let find = move || undo::find_loss(&attempt.keeper, &source, || attempt.is_over());
        let Some(loss) = env::background(keeper.env(), find).await? else { return Ok(()) };
        inventory::take(keeper).await?;
        let (reason, began) =
            (format!("it could not be undone: {loss}. Try again after the next backup"), Instant::now());
        while keeper.values.local().newest_base()? == newest {
            if began.elapsed() > ARCHIVE_WAIT_MAX {
                return Err(Stop::Refused(reason));
            }
            self.pause().await?;
        }
        Err(Stop::Failed(reason))
    }

    async fn work(&self, work: Work) -> Result<(), Stop> {
        self.submit(Action::Work(self.number, work)).await
    }

    /// Repeats a step until it has an outcome.
    async fn submit(&self, action: Action) -> Result<(), Stop> {
        let step = Command::Restore(Step { scope: self.job.scope, job: self.job.id(), action }.into());
        loop {
            if self.is_over() {
                return Err(Stop::Over);
            }
            return match self.keeper.submit(step.clone()).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) if self.is_over() => Err(Stop::Over),
                Ok(Err(Rejection::QuotaExceeded { quota_bytes, .. })) if self.job.order.kind == Kind::Missing => {
                    Err(Stop::Refused(format!(
                        "the keys exceed the tenant's quota of {quota_bytes} bytes. Raise it or delete keys, and repeat this restore: it goes on"
                    )))
                }
                Ok(Err(Rejection::QuotaExceeded { used_bytes, quota_bytes })) => {
                    Err(past::over_quota(used_bytes, quota_bytes))
                }
                Ok(Err(Rejection::MoveConflict)) => Err(Stop::Refused("the tenant has begun to move".to_owned())),
                Ok(Err(Rejection::Fenced)) => Err(Stop::Failed("the tenant's databases are being changed".to_owned())),
                Ok(Err(rejection)) => Err(rejection.into()),
                Err(consensus::Error::DiskFull) if self.keeper.values.is_disk_full() && self.has_scratch() => {
                    Err(Stop::Refused("the leader's disk is full".to_owned()))
                }
                Err(_) => {
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
            };
        }
    }

    /// Whether giving up frees disk space.
    fn has_scratch(&self) -> bool {
        self.keeper.scratch.files().is_ok_and(|files| !files.is_empty())
    }
}
