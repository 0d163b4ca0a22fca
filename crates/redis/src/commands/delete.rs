//! `DEL`, `UNLINK` and `FLUSHDB` inside a transaction or script. On their own they run in `pipeline/delete.rs`.

use state::{
    command::{Condition, Write},
    kv::{Key, PageStart},
};

use super::{Answer, Args, Call, Plain, is, key};
use crate::{errors::Error, views::Abort};

/// Keys that `FLUSHDB` lists at a time.
const PAGE_KEYS: u32 = 1_000;

/// `DEL` and `UNLINK`.
pub(super) fn delete(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    // A command with an invalid key deletes none.
    let keys = args[1..].iter().map(|key| call.key(key)).collect::<Result<Vec<_>, _>>()?;
    let mut count = 0;
    for key in &keys {
        count += i64::from(call.transaction.delete(key)?);
    }
    call.integer(count)
}

/// `DEL` and `UNLINK` of one key.
pub(crate) fn as_write(args: Args<'_>, value_bytes_max: usize) -> Result<Option<Plain>, Error> {
    let [_, one] = args else { return Ok(None) };
    let write = Write::Delete { key: key(one, value_bytes_max)?, condition: Condition::Always };
    Ok(Some(Plain { write, answer: Answer::Changed }))
}

/// `FLUSHDB`
pub(super) fn flush(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    check_flush(args)?;
    let mut start = Some(PageStart::Offset(0));
    while let Some(from) = start {
        let (keys, last) = call.transaction.keys(b"", from, PAGE_KEYS)?;
        for key in keys {
            call.transaction.remove(Key::new(key, usize::MAX)?)?;
        }
        start = last.map(PageStart::After);
    }
    call.ok()
}

/// Checks the options of `FLUSHDB`. Both mean the same here.
pub(crate) fn check_flush(args: Args<'_>) -> Result<(), Error> {
    match &args[1..] {
        [] => Ok(()),
        [how] if is(how, "ASYNC") || is(how, "SYNC") => Ok(()),
        _ => Err(Error::SYNTAX),
    }
}
