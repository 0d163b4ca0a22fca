//! Applies the steps of [`crate::history`].

use storage::{KeyRange, Transaction};

use super::accounts::Opened;
use crate::{
    applied::Applied,
    feature::Feature,
    history::{
        Activity, Base, Clock, Deleted, FormerSizes, HOUR_MS, History, LineId, Lineage, Piece, Point, Scrub, Span, Step,
    },
    ids::{ApiKeyId, ScopeId, Store},
    layout::{self, EntityRow, activity_key, all, base_key, row},
    outcome::{Done, Fault, Rejection},
    restore::{Job, missing::Missing},
    rows::{Abort, Rows},
};

/// The most spans that have ended. The oldest go first.
const SPANS_MAX: usize = 256;
/// The most [`FormerSizes`] of a tenant. `FLUSHALL` may add one for each database.
const SIZES_MAX: usize = 32;
/// The most rows of activity that one step removes.
const TRIM_ROWS_MAX: usize = 2_048;

pub(super) fn apply<T: Transaction>(rows: &mut Rows<T>, next: &Applied, step: &Step) -> Result<Done, Abort> {
    if next.store != Store::Values {
        return Err(Rejection::WrongGroup.into());
    }
    match step {
        Step::Mark { offset_ms, window_ms } => mark(rows, next.point(), *offset_ms, *window_ms)?,
        Step::Archived(piece, activity) => note_piece(rows, LineId::NONE, *piece, activity)?,
        Step::ArchivedIn(line, mount, piece, activity) => {
            note_piece(rows, *line, *piece, activity)?;
            rows.store(&row::MOUNT.key(), mount)?;
        }
        Step::Branch(random) => {
            let (mut lineage, entry) = (lineage(rows)?, next.point());
            let archived =
                rows.load::<History>(&row::HISTORY.key())?.map_or(entry.index.saturating_sub(1), |it| it.archived());
            lineage.branch(entry, archived, *random);
            rows.store(&row::LINEAGE.key(), &lineage)?;
        }
        Step::Based(base) => {
            history(rows)?;
            rows.store(&base_key(base.point.index), base)?;
        }
        Step::Trim(_) if rows.has(Feature::Volume) && is_read(rows)? => return Err(Rejection::NotReady.into()),
        Step::Trim(index) => return Ok(Done::Purged { rows: 0, done: trim(rows, *index)? }),
        Step::Scrub => {
            // The result of a dry run names keys.
            for (row_key, job) in all::<Job>(rows.read(), row::JOB.all())? {
                if job.has_ended() && !rows.contains(&row::ENTITY.key(job.order.key))? {
                    rows.discard(&row_key)?;
                }
            }
            forget_runs(rows)?;
            rows.store(&row::SCRUB.key(), &Scrub { began: next.point(), done: Vec::new() })?;
        }
        Step::Seal => {}
        Step::Scrubbed(node, index) => {
            let mut scrub: Scrub = rows.load(&row::SCRUB.key())?.ok_or(Rejection::NotReady)?;
            if scrub.began.index == *index && !scrub.done.contains(node) {
                scrub.done.push(*node);
                rows.store(&row::SCRUB.key(), &scrub)?;
            }
        }
    }
    Ok(Done::Accepted)
}

/// Whether a restore may be reading the history. It may have begun after the proposer of a step has looked.
fn is_read<T: Transaction>(rows: &Rows<T>) -> Result<bool, Fault> {
    Ok(all::<Job>(rows.read(), row::JOB.all())?.iter().any(|(_, job)| job.is_open()))
}

fn history<T: Transaction>(rows: &Rows<T>) -> Result<History, Abort> {
    Ok(rows.load(&row::HISTORY.key())?.ok_or(Rejection::NotReady)?)
}

fn lineage<T: Transaction>(rows: &Rows<T>) -> Result<Lineage, Fault> {
    Ok(rows.load(&row::LINEAGE.key())?.unwrap_or_default())
}

fn mark<T: Transaction>(rows: &mut Rows<T>, now: Point, offset_ms: i64, window_ms: u64) -> Result<(), Fault> {
    let mut history = rows.load(&row::HISTORY.key())?.unwrap_or_else(|| {
        let last = Point { index: now.index.saturating_sub(1), ..now };
        let (span, clock) = (Span { after: last.index, last }, Clock::new(offset_ms));
        History { window_ms, span, ended: Vec::new(), piece: None, log_bytes: 0, clock }
    });
    history.clock.mark(now.time_ms, offset_ms);
    rows.store(&row::HISTORY.key(), &History { window_ms, ..history })
}

fn note_piece<T: Transaction>(
    rows: &mut Rows<T>,
    line: LineId,
    piece: Piece,
    activity: &[(ScopeId, Activity)],
) -> Result<(), Abort> {
    let mut history = history(rows)?;
    let after = piece.first.checked_sub(1).filter(|after| *after >= history.archived() && *after < piece.last);
    match after {
        _ if line != lineage(rows)?.current() => return Err(Rejection::NotReady.into()),
        Some(after) if piece.opens_span => {
            history.ended.push(history.span);
            history.ended.drain(..history.ended.len().saturating_sub(SPANS_MAX));
            history.span.after = after;
        }
        Some(after) if after == history.archived() => {}
        Some(_) | None => return Err(Rejection::NotReady.into()),
    }
    history.span.last = Point { index: piece.last, time_ms: piece.last_ms.max(history.span.last.time_ms) };
    (history.piece, history.log_bytes) = (Some(piece), history.log_bytes.saturating_add(piece.bytes));
    rows.store(&row::HISTORY.key(), &history)?;
    for (scope, later) in activity {
        let (row_key, unix_hour) = (activity_key(later.unix_hour, *scope), later.unix_hour);
        let mut hour = rows.load(&row_key)?.unwrap_or(Activity { unix_hour, ..Activity::default() });
        hour.extend(later);
        rows.store(&row_key, &hour)?;
    }
    Ok(())
}

/// Returns whether nothing is left to forget.
pub(super) fn trim<T: Transaction>(rows: &mut Rows<T>, index: u64) -> Result<bool, Fault> {
    let Some(mut history) = rows.load::<History>(&row::HISTORY.key())? else { return Ok(true) };
    discard_if(rows, row::BASE.all(), |base: &Base| base.point.index < index)?;
    discard_if(rows, row::CREATED.all(), |created: &Point| created.index <= index)?;
    discard_if(rows, row::DELETED.all(), |deleted: &Deleted| deleted.at.index <= index)?;
    discard_if(rows, row::FORMER_SIZES.all(), |FormerSizes(sizes): &_| sizes.iter().all(|(at, _)| at.index <= index))?;
    discard_if(rows, row::JOB.all(), |job: &Job| job.has_ended() && job.id() < index)?;
    forget_runs(rows)?;
    let mut old = row::ACTIVITY.all();
    if index < u64::MAX {
        let from_ms = rows.load::<Base>(&base_key(index))?.map_or(0, |base| base.point.time_ms);
        old.end = Some(activity_key(history.clock.unix_ms(from_ms) / HOUR_MS, ScopeId::ROOT).into());
        history.ended.retain(|span| span.last.index >= index);
        history.clock.trim(from_ms);
        rows.store(&row::HISTORY.key(), &history)?;
    }
    let old = rows.scan(old).take(TRIM_ROWS_MAX).collect::<Result<Vec<_>, _>>()?;
    old.iter().for_each(|(row_key, row)| rows.remove(row_key, row));
    let is_done = old.len() < TRIM_ROWS_MAX;
    if is_done && index == u64::MAX {
        rows.discard(&row::HISTORY.key())?;
    }
    Ok(is_done)
}

/// Removes what the jobs that are gone have left of their runs.
fn forget_runs<T: Transaction>(rows: &mut Rows<T>) -> Result<(), Fault> {
    for (row_key, missing) in all::<Missing>(rows.read(), row::MISSING.all())? {
        if !rows.contains(&row::JOB.key(missing.scope))? {
            rows.discard(&row_key)?;
        }
    }
    Ok(())
}

fn discard_if<T: Transaction, R: layout::Record>(
    rows: &mut Rows<T>,
    range: KeyRange,
    is_old: impl Fn(&R) -> bool,
) -> Result<(), Fault> {
    let records = all::<R>(rows.read(), range)?;
    records.iter().filter(|(_, record)| is_old(record)).try_for_each(|(row_key, _)| rows.discard(row_key))
}

/// Notes that a tenant's history begins with this entry.
pub(super) fn note_created<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId) -> Result<(), Fault> {
    let entry = rows.entry;
    if rows.contains(&row::HISTORY.key())? { rows.store(&row::CREATED.key(scope), &entry) } else { Ok(()) }
}

/// Notes the usage of a tenant, before this entry removes or replaces its keys.
pub(super) fn note_size<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId) -> Result<(), Fault> {
    if !(rows.has(Feature::Volume) && rows.contains(&row::HISTORY.key())?) {
        return Ok(());
    }
    let Some(opened) = Opened::find(rows, rows.live(scope.owner())?)? else { return Ok(()) };
    let FormerSizes(mut sizes) = rows.load(&row::FORMER_SIZES.key(scope))?.unwrap_or_default();
    sizes.push((rows.entry, opened.account.usage));
    sizes.drain(..sizes.len().saturating_sub(SIZES_MAX));
    rows.store(&row::FORMER_SIZES.key(scope), &FormerSizes(sizes))
}

/// Notes a tenant's deletion, so that it can be found in the archive.
pub(super) fn note_deleted<T: Transaction>(rows: &mut Rows<T>, id: ApiKeyId, entity: &EntityRow) -> Result<(), Fault> {
    if !rows.contains(&row::HISTORY.key())? {
        return Ok(());
    }
    note_size(rows, entity.scope)?;
    let deleted = Deleted { id, scope: entity.scope, at: rows.entry, name_hash: Deleted::hash(&entity.name) };
    rows.store(&row::DELETED.key(entity.scope), &deleted)
}
