//! Applies the steps that bring back absent keys. [`crate::restore::missing`] explains them.

use storage::Transaction;

use super::{tenant::account_of, writer::Writer};
use crate::{
    changes::Removal,
    compare::NAMED_KEYS_MAX,
    feature::Feature,
    ids::{ScopeId, Store},
    kv::Key,
    layout::{self, row},
    moves::{Content, Item},
    outcome::Rejection,
    restore::{
        Difference, Job, Kind, Past, Stage,
        missing::{DIFFERING_MAX, Merge, Missing, Request, Run, STAGED_SUFFIX},
    },
    rows::{Abort, Rows},
};

pub(super) fn begin<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, request: &Request) -> Result<(), Abort> {
    let run = rows.load::<Missing>(&row::MISSING.key(scope))?.and_then(|missing| missing.run);
    Ok(rows.store(&row::MISSING.key(scope), &Missing { scope, request: request.clone(), run })?)
}

/// Begins the steps of an attempt.
pub(super) fn found<T: Transaction>(rows: &mut Rows<T>, job: &Job, past: Past) -> Result<(), Abort> {
    let missing: Missing = rows.load(&row::MISSING.key(job.scope))?.ok_or(Rejection::NotReady)?;
    let run = match missing.run_of(job) {
        Some(run) if run.jobs.1 != job.id() && rows.has(Feature::RestoreCounts) => {
            Run { jobs: (run.jobs.0, job.id()), steps: 0, difference: Difference::default(), ..run.clone() }
        }
        Some(run) => Run { jobs: (run.jobs.0, job.id()), steps: 0, ..run.clone() },
        None => Run {
            jobs: (job.id(), job.id()),
            order: (past.point.index, missing.request.selection.clone()),
            next: Some(Vec::new()),
            steps: 0,
            staged: None,
            difference: Difference::default(),
        },
    };
    Ok(rows.store(&row::MISSING.key(job.scope), &Missing { run: Some(run), ..missing })?)
}

/// Applies the step with this number. A repeat is accepted. The caller rolls a refusal back.
pub(super) fn merge<T: Transaction>(
    rows: &mut Rows<T>,
    job: &mut Job,
    number: u64,
    merge: &Merge,
) -> Result<(), Abort> {
    change(rows, job, |rows, run, writer| {
        if number != run.steps {
            return if number < run.steps { Ok(()) } else { Err(Rejection::NotReady.into()) };
        }
        for item in &merge.items {
            if is_wanted(rows, run, writer, item)? {
                store(rows, writer, item)?;
            }
        }
        run.difference.changing.add(&merge.differing, DIFFERING_MAX);
        merge.part.iter().try_for_each(|(item, is_last)| stage(rows, run, writer, item, *is_last))?;
        (run.next, run.steps) = (merge.next.clone(), number + 1);
        Ok(())
    })?;
    if merge.is_last() {
        pause(rows, job)?;
        (job.stage, job.percent) = (Stage::Done, 100);
    }
    Ok(())
}

/// Removes the collection that an attempt has staged, and shows the counts so far.
pub(super) fn pause<T: Transaction>(rows: &mut Rows<T>, job: &mut Job) -> Result<(), Abort> {
    let run = rows.load::<Missing>(&row::MISSING.key(job.scope))?.and_then(|missing| missing.run);
    let Some(run) = run.filter(|run| job.order.kind == Kind::Missing && run.jobs.1 == job.id()) else { return Ok(()) };
    job.difference = Some(run.difference);
    change(rows, job, |rows, run, writer| run.staged.take().map_or(Ok(()), |key| remove(rows, writer, &key)))
}

/// Changes the job's run together with the tenant's keys, within its quota.
fn change<T: Transaction>(
    rows: &mut Rows<T>,
    job: &Job,
    work: impl FnOnce(&mut Rows<T>, &mut Run, &mut Writer) -> Result<(), Abort>,
) -> Result<(), Abort> {
    let mut missing: Missing = rows.load(&row::MISSING.key(job.scope))?.ok_or(Rejection::NotReady)?;
    let mut opened = account_of(rows, job.scope)?;
    let (used_bytes, quota_bytes) = (opened.account.usage.bytes, opened.account.quota_bytes(Store::Values, None));
    let mut writer = Writer::unlimited(Store::Values, rows.live(job.scope)?, rows.entry.time_ms, opened.account.usage);
    work(rows, missing.run.as_mut().ok_or(Rejection::NotReady)?, &mut writer)?;
    if let Some(quota_bytes) = quota_bytes.filter(|quota_bytes| writer.usage.bytes > used_bytes.max(*quota_bytes)) {
        return Err(Rejection::QuotaExceeded { used_bytes, quota_bytes }.into());
    }
    opened.account.usage = writer.usage;
    opened.store(rows)?;
    Ok(rows.store(&row::MISSING.key(job.scope), &missing)?)
}

/// Whether a key is absent and has not reached its deadline. It is counted.
fn is_wanted<T: Transaction>(
    rows: &mut Rows<T>,
    run: &mut Run,
    writer: &mut Writer,
    item: &Item,
) -> Result<bool, Abort> {
    if writer.target(rows, &item.key)?.stored()?.is_some() {
        // A client has written it since the leader has looked.
        run.difference.changing.count(item.key.stored(), DIFFERING_MAX);
        return Ok(false);
    }
    let is_alive = is_alive(writer, item);
    if is_alive {
        run.difference.returning.count(item.key.stored(), NAMED_KEYS_MAX);
    }
    Ok(is_alive)
}

fn is_alive(writer: &Writer, item: &Item) -> bool {
    item.ttl_ms.is_none_or(|at_ms| !layout::has_passed(at_ms, writer.now_ms))
}

fn stage<T: Transaction>(
    rows: &mut Rows<T>,
    run: &mut Run,
    writer: &mut Writer,
    item: &Item,
    is_last: bool,
) -> Result<(), Abort> {
    let Content::Rows(edit) = &item.content else { return Err(Rejection::CopyDiffers.into()) };
    let key = Key::of_stored(&[item.key.stored(), STAGED_SUFFIX].concat()).map_err(|_| Rejection::CopyDiffers)?;
    let has_begun = writer.target(rows, &key)?.stored()?.is_some_and(|stored| stored.is_collection);
    run.staged = Some(key.clone());
    if is_alive(writer, item) {
        // A flush has taken the earlier members. The next attempt begins this key again.
        if !edit.is_new && !has_begun {
            return Err(Rejection::CopyDiffers.into());
        }
        store(rows, writer, &Item { key: key.clone(), ..item.clone() })?;
    }
    if !is_last {
        return Ok(());
    }
    run.staged = None;
    if writer.target(rows, &key)?.stored()?.is_some() && is_wanted(rows, run, writer, item)? {
        let absent = writer.target(rows, &item.key)?;
        return writer.rename(rows, &key, &item.key, &absent);
    }
    remove(rows, writer, &key)
}

fn store<T: Transaction>(rows: &mut Rows<T>, writer: &mut Writer, item: &Item) -> Result<(), Abort> {
    // At the time 0, an item's time to live is its deadline.
    if rows.has(Feature::Volume) {
        return writer.receive_from(0, rows, item, None);
    }
    // Level 10 also writes as of that time. A hash with a field that has expired is then listed where expiry has passed already.
    let now_ms = std::mem::take(&mut writer.now_ms);
    let stored = writer.receive(rows, item, None);
    writer.now_ms = now_ms;
    stored
}

fn remove<T: Transaction>(rows: &mut Rows<T>, writer: &mut Writer, key: &Key) -> Result<(), Abort> {
    let row = writer.target(rows, key)?;
    writer.delete(rows, key, row, Removal::Requested)
}
