//! Commands on several keys: `MGET`, `MSET`, `MSETNX`, `EXISTS` and `TOUCH`.

use super::{Args, Call};
use crate::{errors::Error, views::Abort};

pub(super) fn get(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let start = call.out.len();
    call.reply().array(args.len() - 1);
    for key in &args[1..] {
        let entry = call.transaction.get(&call.key(key)?)?;
        call.bytes_or_null(entry.as_ref().filter(|entry| entry.members().is_none()).map(|entry| entry.value()))?;
        call.check_reply_bytes(start)?;
    }
    Ok(())
}

pub(super) fn set(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    put_all(call, args, "mset")?;
    call.ok()
}

fn put_all(call: &mut Call<'_>, args: Args<'_>, name: &str) -> Result<(), Abort> {
    let pairs = pairs(args, name)?.map(|pair| Ok((call.key(pair[0])?, call.value(pair[1])?)));
    // Validate all pairs first, so that a command with an invalid pair sets nothing.
    for (key, value) in pairs.collect::<Result<Vec<_>, Error>>()? {
        call.transaction.put(key, value, None)?;
    }
    Ok(())
}

pub(super) fn set_if_absent(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    for pair in pairs(args, "msetnx")? {
        if call.transaction.get(&call.key(pair[0])?)?.is_some() {
            return call.integer(0);
        }
    }
    put_all(call, args, "msetnx")?;
    call.integer(1)
}

fn pairs<'a>(args: Args<'a>, name: &str) -> Result<std::slice::Chunks<'a, &'a [u8]>, Error> {
    if args.len() % 2 == 1 { Ok(args[1..].chunks(2)) } else { Err(Error::arity(name)) }
}

/// `EXISTS` and `TOUCH`. A key that is given several times is counted each time.
pub(super) fn exist(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let mut count = 0;
    for key in &args[1..] {
        count += i64::from(call.transaction.get(&call.key(key)?)?.is_some());
    }
    call.integer(count)
}
