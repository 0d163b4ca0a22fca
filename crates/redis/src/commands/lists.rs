//! The commands of lists. [`blocking`](super::blocking) has the pops that wait.

use state::{
    collection::{Kind::List, Member},
    kv::Key,
};

use super::{
    Args, Call, is,
    members::{Shape, bounded, pop_count},
};
use crate::{
    collection::{Collection, index_range, list::End},
    errors::Error,
    integer,
    views::Abort,
};

/// The end that the first letter of a name stands for.
pub(super) fn end_of(name: &[u8]) -> End {
    if name[0].eq_ignore_ascii_case(&b'l') { End::Left } else { End::Right }
}

/// The ends that `LMOVE` names, or without them those of `RPOPLPUSH`.
pub(super) fn ends(words: Args<'_>) -> Result<(End, End), Error> {
    let end = |word| if is(word, "LEFT") || is(word, "RIGHT") { Ok(end_of(word)) } else { Err(Error::SYNTAX) };
    if let [from, to] = words { Ok((end(from)?, end(to)?)) } else { Ok((End::Right, End::Left)) }
}

/// An index from the left, for one that counts from the right if it is negative.
fn index(text: &[u8], length: u64) -> Result<Option<u64>, Error> {
    let index = integer::argument(text)?;
    Ok(u64::try_from(index).ok().or_else(|| length.checked_add_signed(index)).filter(|index| *index < length))
}

/// `LPUSH`, `RPUSH`, `LPUSHX` and `RPUSHX`.
pub(super) fn push(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    call.check_members(&args[2..])?;
    let must_exist = args[0].len() == "LPUSHX".len();
    let length = call.change(args[1], List, |list| {
        if !(must_exist && list.is_empty()) {
            args[2..].iter().try_for_each(|element| list.push(end_of(args[0]), element))?;
        }
        Ok(list.len())
    })?;
    call.integer(length)
}

/// `LPOP` and `RPOP`.
pub(super) fn pop(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let end = end_of(args[0]);
    let count = match &args[2..] {
        [] => {
            let element = call.change(args[1], List, |list| list.pop(end))?;
            return call.bytes_or_null(element.as_deref());
        }
        [count] => pop_count(count)?,
        _ => return Err(Error::arity(if end == End::Left { "lpop" } else { "rpop" }).into()),
    };
    let (key, mut list) = call.open(args[1], List)?;
    if list.is_empty() {
        call.reply().null_array();
        return Ok(());
    }
    let (before, length, count) = (list.copy(), list.len(), count.min(list.len()));
    let (taken, kept) =
        if end == End::Left { (0..count, count..length) } else { (length - count..length, 0..length - count) };
    let mut popped: Vec<Member<'_>> = call.collect(List, before.elements(taken))?;
    if end == End::Right {
        popped.reverse();
    }
    list.trim(kept)?;
    call.transaction.store(&key, list)?;
    call.write_members(List, &popped, Shape::Values);
    Ok(())
}

/// `LRANGE`
pub(super) fn range(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (start, stop) = (integer::argument(args[2])?, integer::argument(args[3])?);
    let (_, list) = call.open(args[1], List)?;
    call.reply_members(List, list.elements(index_range(start, stop, list.len())), Shape::Values)
}

/// `LTRIM`
pub(super) fn trim(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (start, stop) = (integer::argument(args[2])?, integer::argument(args[3])?);
    call.change(args[1], List, |list| list.trim(index_range(start, stop, list.len())))?;
    call.ok()
}

/// `LINDEX`
pub(super) fn get(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let (_, list) = call.open(args[1], List)?;
    let index = if list.is_empty() { None } else { index(args[2], list.len())? };
    call.bytes_or_null(index.map(|index| list.element(index)).transpose()?.flatten().as_deref())
}

/// `LSET`
pub(super) fn set(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    call.check_members(&args[3..])?;
    call.change(args[1], List, |list| {
        if list.is_empty() {
            return Err(Error::NO_SUCH_KEY.into());
        }
        list.set_element(index(args[2], list.len())?.ok_or(Error::text("index out of range"))?, args[3])
    })?;
    call.ok()
}

/// `LINSERT`
pub(super) fn insert(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let is_after = is(args[2], "AFTER");
    if !is_after && !is(args[2], "BEFORE") {
        return Err(Error::SYNTAX.into());
    }
    call.check_members(&args[4..])?;
    let length = call.change(args[1], List, |list| {
        let pivot = list.find(args[3], End::Left, u64::MAX).next().transpose()?;
        match pivot {
            Some(pivot) => list.insert(pivot + u64::from(is_after), args[4]).map(|()| i128::from(list.len())),
            None => Ok(if list.is_empty() { 0 } else { -1 }),
        }
    })?;
    call.integer(length)
}

/// `LREM`. A negative count searches from the right, and 0 removes all.
pub(super) fn remove(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let count = integer::argument(args[2])?;
    let from = if count < 0 { End::Right } else { End::Left };
    let count = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
    let removed = call.change(args[1], List, |list| {
        let mut found = list.find(args[3], from, u64::MAX).take(count).collect::<Result<Vec<_>, _>>()?;
        found.sort_unstable();
        list.remove_at(&found).map(|()| found.len())
    })?;
    call.integer(removed)
}

/// `LPOS`
pub(super) fn position(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    const RANK_ZERO: &str = "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
        negative to start from the end of the list";
    let (mut rank, mut count, mut examined_max) = (1, None, 0);
    for option in args[3..].chunks(2) {
        match option {
            [name, value] if is(name, "RANK") => {
                rank = Some(integer::argument(value)?).filter(|rank| *rank != 0).ok_or(Error::text(RANK_ZERO))?;
            }
            [name, value] if is(name, "COUNT") => {
                count = Some(bounded(value, 0..=i64::MAX, "COUNT can't be negative")?)
            }
            [name, value] if is(name, "MAXLEN") => {
                examined_max = bounded(value, 0..=i64::MAX, "MAXLEN can't be negative")?
            }
            _ => return Err(Error::SYNTAX.into()),
        }
    }
    let all_if_zero = |number: i64| if number == 0 { u64::MAX } else { number.unsigned_abs() };
    let (_, list) = call.open(args[1], List)?;
    let mut matches = list.find(args[2], if rank < 0 { End::Right } else { End::Left }, all_if_zero(examined_max));
    matches.by_ref().take(rank.unsigned_abs() as usize - 1).try_for_each(|skipped| skipped.map(drop))?;
    let Some(count) = count else {
        return match matches.next().transpose()? {
            Some(index) => call.integer(index),
            None => call.bytes_or_null(None),
        };
    };
    let (found, start) = (matches.take(all_if_zero(count) as usize).collect::<Result<Vec<_>, _>>()?, call.out.len());
    call.reply().array(found.len());
    found.into_iter().try_for_each(|index| call.integer(index).and_then(|()| Ok(call.check_reply_bytes(start)?)))
}

/// `LMOVE` and `RPOPLPUSH`.
pub(super) fn move_element(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let ends = ends(&args[3..])?;
    let (from, source) = call.open(args[1], List)?;
    move_between(call, (&from, source), args[2], ends)
}

/// Moves one element from an open list to the list at `to`, and replies with it.
pub(super) fn move_between(
    call: &mut Call<'_>,
    (from, mut source): (&Key, Collection<'_>),
    to: &[u8],
    (from_end, to_end): (End, End),
) -> Result<(), Abort> {
    let Some(element) = source.pop(from_end)? else { return call.bytes_or_null(None) };
    if from.as_bytes() == to {
        source.push(to_end, &element)?;
    } else {
        call.change(to, List, |target| target.push(to_end, &element))?;
    }
    call.transaction.store(from, source)?;
    call.bytes_or_null(Some(&element))
}
