//! Fills a scope's spare, makes it live, and removes it. [`crate::restore`] explains spares.

use storage::Transaction;

use super::{accounts::Opened, cleanup, tenant::account_of, writer::Writer};
use crate::{
    ids::{ScopeId, Store},
    layout::{row, twins::Spare},
    outcome::{Done, Fault, Rejection},
    restore::Page,
    rows::{Abort, Rows},
    usage::{Account, REVISION_GAP, Usage, raised_to},
};

/// Creates an empty spare, unless the scope has a spare.
///
/// Its keys get new revisions above `floor`, in the middle of a gap that the switch will leave. So no condition that a client or the executor
/// has built from the present holds for a key of the past.
pub(super) fn begin<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId, floor: u64) -> Result<(), Fault> {
    let spare = rows.live(scope)?.twin();
    if rows.contains(&row::SPARE.key(scope))? || Opened::find(rows, spare)?.is_some() {
        return Ok(());
    }
    let revision = raised_to(floor, account_of(rows, scope)?.account.usage.revision) + REVISION_GAP / 2;
    let usage = Usage { revision, ..Usage::default() };
    Opened::new(spare, Account { usage, closed: true, ..Account::default() }).store(rows)?;
    rows.store(&row::SPARE.key(scope), &Spare::Filling { pages: 0, collections: 0 })
}

/// Stores a page of the past, and returns the spare's usage. The caller rolls a refusal back.
pub(super) fn fill<T: Transaction>(
    rows: &mut Rows<T>,
    scope: ScopeId,
    number: u64,
    page: &Page,
) -> Result<Usage, Abort> {
    if number == 0 {
        begin(rows, scope, 0)?;
    }
    let spare = rows.live(scope)?.twin();
    let (mut opened, mut collections) = match (rows.load(&row::SPARE.key(scope))?, Opened::find(rows, spare)?) {
        (Some(Spare::Filling { pages, collections }), Some(opened)) if number == pages => (opened, collections),
        (Some(Spare::Filling { pages, .. }), Some(opened)) if number < pages => return Ok(opened.account.usage),
        _ => return Err(Rejection::NotReady.into()),
    };
    // At the time 0, an item's time to live is its deadline.
    let mut writer = Writer::unlimited(Store::Values, spare, 0, opened.account.usage);
    let watching = rows.recorder.pause();
    let stored = page.0.iter().try_for_each(|item| writer.receive(rows, item, Some(&mut collections)));
    rows.recorder.resume(watching);
    stored?;
    opened.account.usage = writer.usage;
    opened.store(rows)?;
    rows.store(&row::SPARE.key(scope), &Spare::Filling { pages: number + 1, collections })?;
    Ok(writer.usage)
}

/// The usage of a spare that is being filled.
pub(super) fn filled<T: Transaction>(rows: &Rows<T>, scope: ScopeId) -> Result<Option<Usage>, Fault> {
    let Some(Spare::Filling { .. }) = rows.load(&row::SPARE.key(scope))? else { return Ok(None) };
    Ok(Opened::find(rows, rows.live(scope)?.twin())?.map(|opened| opened.account.usage))
}

/// Makes the spare live, or an empty twin if there is none. The scope's revision jumps by `gap`, and past the spare's. Returns the live id.
pub(super) fn swap<T: Transaction>(
    rows: &mut Rows<T>,
    scope: ScopeId,
    gap: u64,
    closed: bool,
) -> Result<ScopeId, Fault> {
    let (live, mut former) = (rows.live(scope)?.twin(), account_of(rows, scope)?);
    let mut next = Opened::find(rows, live)?.unwrap_or_else(|| Opened::new(live, Account::default()));
    let revision = raised_to(next.account.usage.revision, former.account.usage.revision + gap);
    let usage = Usage { revision, ..next.account.usage };
    next.account = Account { usage, limits: former.account.limits, closed, ..next.account };
    former.account = Account { limits: None, closed: true, ..former.account };
    next.store(rows)?;
    former.store(rows)?;
    if live == scope.owner() {
        rows.discard(&row::TWIN.key(scope))?;
    } else {
        rows.replace(&row::TWIN.key(scope), None, &[]);
        rows.twins = rows.twins.with(scope);
    }
    rows.store(&row::SPARE.key(scope), &Spare::Stale(Vec::new()))?;
    rows.recorder.recorded.resets.push((scope.owner(), revision));
    Ok(live)
}

/// Leaves a spare that is being filled to [`discard`].
pub(super) fn give_up<T: Transaction>(rows: &mut Rows<T>, scope: ScopeId) -> Result<(), Fault> {
    match rows.load(&row::SPARE.key(scope))? {
        Some(Spare::Filling { .. }) => rows.store(&row::SPARE.key(scope), &Spare::Stale(Vec::new())),
        Some(Spare::Stale(_)) | None => Ok(()),
    }
}

/// Removes up to `rows_max` rows of a stale spare.
pub(super) fn discard<T: Transaction>(
    rows: &mut Rows<T>,
    store: Store,
    scope: ScopeId,
    rows_max: u32,
) -> Result<Done, Abort> {
    let Some(Spare::Stale(mut cursor)) = rows.load(&row::SPARE.key(scope))? else {
        return Ok(Done::Purged { rows: 0, done: true });
    };
    let spare = rows.live(scope)?.twin();
    let (removed, done) = cleanup::remove_keys(rows, (store, spare), &mut cursor, rows_max, |_| Ok(true))?;
    rows.set(&row::SPARE.key(scope), (!done).then_some(Spare::Stale(cursor)))?;
    Ok(Done::Purged { rows: removed, done })
}
