//! `RENAME`, `MOVE` and `COPY`.

use state::{
    collection::Kind,
    kv::{Key, Value},
};

use crate::{
    Database,
    collection::Collection,
    error::{Abort, Done, Error, ErrorKind},
    lists::End,
    transaction::Transaction,
};

const SAME: Error = Error::text("source and destination objects are the same");

/// Returns whether the key was moved.
pub(super) fn rename(from: Key, to: Key, replaces: bool, tx: &mut Transaction<'_>) -> Result<bool, Abort> {
    let entry = tx.peek(&from)?.ok_or(Error::NO_SUCH_KEY)?;
    if from == to || (!replaces && tx.peek(&to)?.is_some()) {
        return Ok(false);
    }
    if tx.may_move(&entry) {
        tx.rename(&from, &to)?;
    } else if let Some(entry) = tx.get(&from)? {
        tx.put(to, tx.value(entry.value())?, entry.expires_at_ms)?;
        tx.delete(&from)?;
    }
    Ok(true)
}

/// Returns whether the key was moved.
pub(super) fn move_key(name: &[u8], target: Database, tx: &mut Transaction<'_>) -> Result<bool, Abort> {
    tx.databases().admit(target)?;
    if target == tx.database {
        return Err(SAME.into());
    } else if target.store() != tx.database.store() {
        let text = "MOVE cannot be atomic between the Value Store and the Cache: use COPY with DB, and then DEL";
        return Err(Error::new(ErrorKind::Unsupported, text).into());
    }
    let (from, to) = (tx.key(name)?, tx.sizes().key(target, name)?);
    Ok(tx.peek(&from)?.is_some() && rename(from, to, false, tx)?)
}

/// Returns whether the key was copied.
pub(super) fn copy_key(
    from: &Key,
    (to, target): (Key, Database),
    replaces: bool,
    tx: &mut Transaction<'_>,
) -> Result<bool, Abort> {
    let home = tx.database;
    if *from == to && target.store() == home.store() {
        return Err(SAME.into());
    }
    let Some(entry) = tx.get(from)? else { return Ok(false) };
    tx.lookups.are_counted = false;
    let source = entry.members().map(|_| tx.any_collection(from, Kind::Hash)).transpose()?;
    let home_now_ms = tx.now_ms()?;
    let write = |tx: &mut Transaction<'_>| {
        // Each store has its own time, so the copy gets the same time to live instead of the same deadline.
        let now_ms = tx.now_ms()?;
        let convert = |at_ms: u64| now_ms + at_ms.saturating_sub(home_now_ms);
        let expires_at_ms = entry.expires_at_ms.map(convert);
        match source {
            _ if !replaces && tx.peek(&to)?.is_some() => return Ok(false),
            Some(source) => copy_members(&source, &to, expires_at_ms, convert, tx)?,
            None => tx.put(to, Value::new(entry.value(), usize::MAX)?, expires_at_ms)?,
        }
        Ok(true)
    };
    tx.database = target;
    let is_copied = write(tx);
    tx.database = home;
    is_copied
}

fn copy_members(
    source: &Collection<'_>,
    to: &Key,
    expires_at_ms: Option<u64>,
    convert: impl Fn(u64) -> u64,
    tx: &mut Transaction<'_>,
) -> Done {
    source.check_logged()?;
    let mut copy = tx.new_collection(source.kind())?;
    let too_large =
        "the collection is too large to copy: COPY takes at most 100000 members. Page through it, or use RENAME";
    copy.work.expect_changes(source.len()).map_err(|error| {
        if copy.work.patience.is_some() { error } else { Error { text: too_large.into(), ..error } }
    })?;
    if source.kind() == Kind::List {
        // The copy has no gaps.
        source.all().try_for_each(|member| copy.push(End::Right, &member?.value))?;
        return tx.replace(to, copy, expires_at_ms, "copy_to");
    }
    for member in source.all() {
        let member = member?;
        copy.set(&member.name, &member.value)?;
        copy.set_deadline(&member.name, source.deadline(&member.name)?.map(&convert))?;
    }
    std::sync::Arc::make_mut(&mut copy.members).set_first(&mut copy.edit, source.members.first());
    tx.replace(to, copy, expires_at_ms, "copy_to")
}
