//! Commands on several keys.

use super::{Args, Call};
use crate::{errors::Error, views::Abort};

pub(super) fn get(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let start = call.out.len();
    call.reply().array(args.len() - 1);
    for key in &args[1..] {
        let entry = call.transaction.get(&call.key(key)?)?;
        call.bytes_or_null(entry.as_ref().map(|entry| entry.value()))?;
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
    // All of them are looked at before the first is set.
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

/// `EXISTS` and `TOUCH`, which count a key as often as it is given.
pub(super) fn exist(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let mut count = 0;
    for key in &args[1..] {
        count += i64::from(call.transaction.get(&call.key(key)?)?.is_some());
    }
    call.integer(count)
}
