//! Deletes all keys of a scope in one step.
//!
//! The proposer cannot do this with a list of deletes: a key that is created or renamed after the list was made would
//! survive.

use storage::{KeyRange, Row, Transaction};

use super::{
    accounts::Opened,
    data::check_caller,
    writer::{Target, Writer},
};
use crate::{
    bounds::{DELETE_KEY_BYTES_MAX, DELETE_KEYS_MAX},
    changes::Removal,
    command::Flush,
    ids::Keyspace,
    kv::Key,
    layout,
    outcome::{Done, Fault, Rejection},
    rows::{Abort, Rows},
};

/// The most bytes of rows that a flush reads into memory at a time.
const PAGE_BYTES: usize = 256 * 1024;

pub(super) fn apply<T: Transaction>(
    rows: &mut Rows<T>,
    keyspace: Keyspace,
    now_ms: u64,
    flush: Flush,
) -> Result<Done, Abort> {
    let Flush { scope, api_key, control_index } = flush;
    check_caller(rows.read(), keyspace, scope, api_key, control_index)?;
    let Some(mut opened) = Opened::find(rows, scope)? else { return Ok(Done::Accepted) };
    if opened.account.closed {
        return Err(super::moves::why_closed(rows.read(), scope));
    }
    if opened.account.usage.keys > DELETE_KEYS_MAX as u64 {
        return Err(Rejection::NotReady.into());
    }
    let mut writer = Writer::unlimited(keyspace, scope, now_ms, opened.account.usage);
    let (savepoint, mark) = (rows.savepoint(), rows.recorder.mark());
    if let Err(abort) = delete_all(rows, &mut writer) {
        rows.rollback(savepoint);
        return Err(abort);
    }
    rows.recorder.join_since(mark);
    opened.account.usage = writer.usage;
    opened.store_changed(rows)?;
    Ok(Done::Accepted)
}

fn delete_all<T: Transaction>(rows: &mut Rows<T>, writer: &mut Writer) -> Result<(), Abort> {
    let prefix = layout::scope_prefix(writer.keyspace, writer.scope);
    let (mut range, mut key_bytes) = (KeyRange::prefix(&prefix), 0);
    loop {
        let page = read_page(rows, range)?;
        let Some((last, _)) = page.last() else { return Ok(()) };
        range = KeyRange::prefix_after(&prefix, last);
        for (row_key, row) in page {
            let key = Key::new(layout::client_key(&row_key)?, usize::MAX);
            let key = key.map_err(|error| layout::damaged("a value's key", error))?;
            key_bytes += key.as_bytes().len();
            if key_bytes > DELETE_KEY_BYTES_MAX {
                return Err(Rejection::NotReady.into());
            }
            writer.delete(rows, &key, Target::found(row_key.to_vec(), row), Removal::Requested)?;
        }
    }
}

fn read_page<T: Transaction>(rows: &Rows<T>, range: KeyRange) -> Result<Vec<Row>, Fault> {
    let (mut page, mut bytes) = (Vec::new(), 0);
    for row in rows.scan(range) {
        let (row_key, row) = row?;
        bytes += row_key.len() + row.len();
        page.push((row_key, row));
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(page)
}
