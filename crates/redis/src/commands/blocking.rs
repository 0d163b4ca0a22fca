//! The pops that may wait. These functions never do: they reply null, and `pipeline/pop.rs` waits and tries again.

use std::time::Duration;

use state::{collection::Kind, kv::Key};

use super::{Args, Call, is, lists, sorted_sets};
use crate::{collection::Collection, errors::Error, views::Abort};

/// The most keys that one pop waits for.
const KEYS_MAX: usize = 1_024;

/// What a blocking command waits for.
pub(crate) struct Blocking<'a> {
    pub(crate) keys: Args<'a>,
    pub(crate) kind: Kind,
    /// `None` waits for ever.
    pub(crate) timeout: Option<Duration>,
}

impl<'a> Blocking<'a> {
    pub(crate) fn parse(args: Args<'a>) -> Result<Self, Error> {
        let (name, last) = (args[0], args.len() - 1);
        let is_move = is(name, "BLMOVE") || is(name, "BRPOPLPUSH");
        if is_move {
            lists::ends(&args[3..last])?;
        }
        let seconds = sorted_sets::number(args[last]).ok_or(Error::text("timeout is not a float or out of range"))?;
        let timeout = match (seconds * 1e3).ceil() {
            ..0.0 => return Err(Error::text("timeout is negative")),
            ms if ms >= i64::MAX as f64 => return Err(Error::text("timeout is out of range")),
            ms => Some(Duration::from_millis(ms as u64)).filter(|timeout| !timeout.is_zero()),
        };
        let keys = &args[1..if is_move { 2 } else { last }];
        if keys.len() > KEYS_MAX {
            return Err(Error::invalid(format!("too many keys: a blocking pop waits for at most {KEYS_MAX}")));
        }
        Ok(Self { keys, kind: if is(&name[..2], "BZ") { Kind::SortedSet } else { Kind::List }, timeout })
    }
}

/// Opens the first collection that has an element for this client. A blocked client must also be next in its line.
fn first_ready<'a>(call: &mut Call<'a>, args: Args<'_>) -> Result<Option<(Key, Collection<'a>)>, Abort> {
    let (Blocking { keys, kind, .. }, lines) = (Blocking::parse(args)?, &call.redis.lines);
    let (scope, store) = (call.transaction.scope(), call.transaction.database);
    let line = |key: &&[u8]| lines.id(scope, store, key);
    for name in keys {
        let opened = match call.open(name, kind) {
            Err(Abort::Error(Error::Invalid("WRONGTYPE", _))) if call.waiter.is_some_and(|it| it.has_waited) => {
                continue;
            }
            opened => opened?,
        };
        let length = opened.1.len();
        if call.waiter.map_or(length > 0, |waiter| lines.is_turn(line(name), waiter, length)) {
            call.waiter.inspect(|waiter| lines.leave(keys.iter().map(line), waiter.ticket));
            return Ok(Some(opened));
        }
    }
    Ok(None)
}

/// `BLPOP`, `BRPOP`, `BZPOPMIN` and `BZPOPMAX`.
pub(super) fn pop(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let Some((key, mut collection)) = first_ready(call, args)? else {
        call.reply().null_array();
        return Ok(());
    };
    let (element, score) = if collection.kind() == Kind::List {
        (collection.pop(lists::end_of(&args[0][1..]))?, None)
    } else {
        let member = sorted_sets::take(call, &mut collection, is(args[0], "BZPOPMAX"), 1)?.pop();
        member.map(|member| (member.name.to_vec(), member.score())).unzip()
    };
    call.transaction.store(&key, collection)?;
    let mut reply = call.reply();
    reply.array(2 + usize::from(score.is_some()));
    reply.bytes(key.as_bytes());
    reply.bytes(&element.unwrap_or_default());
    score.inspect(|score| reply.double(score.number()));
    Ok(())
}

/// `BLMOVE` and `BRPOPLPUSH`.
pub(super) fn move_element(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let Some((from, source)) = first_ready(call, args)? else { return call.bytes_or_null(None) };
    lists::move_between(call, (&from, source), args[2], lists::ends(&args[3..args.len() - 1])?)
}
