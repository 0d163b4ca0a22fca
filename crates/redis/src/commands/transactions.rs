//! `MULTI`, `EXEC` and `WATCH`.

use service::admission::in_flight::Reservation;
use state::bounds::{DELETE_KEY_BYTES_MAX, DELETE_KEYS_MAX};

use super::{Args, Call, Command, Handler};
use crate::{
    errors::Error,
    session::{Session, Watched},
    views::Abort,
    words::Words,
};

/// The maximum number of commands, other than deletes, in one transaction. It also bounds the number of watched keys.
const QUEUED_MAX: usize = 10_000;
/// The memory of a queued key besides its name, in bytes. The estimate assumes one command per key.
const QUEUED_KEY_OVERHEAD_BYTES: usize = 128;
/// Queued deletes up to this size, in bytes, need no reservation. They count as part of the connection's fixed
/// overhead.
const SMALL_DELETES_BYTES: usize = 64 * 1024;

/// The commands queued between `MULTI` and `EXEC`.
#[derive(Default)]
pub(crate) struct Queue {
    pub(crate) commands: Vec<Queued>,
    /// The size of the commands other than `DEL` and `UNLINK`.
    others: Size,
    /// The size of the `DEL` and `UNLINK` commands, which have larger bounds.
    deletes: Size,
    /// The memory reserved for the queued deletes. It counts as request bodies in flight.
    reserved: Option<Reservation>,
    /// Whether a command failed to queue. `EXEC` then discards the whole transaction.
    pub(crate) is_spoilt: bool,
}

/// The size of queued commands.
#[derive(Default)]
struct Size {
    /// The number of commands, or for deletes the number of keys.
    count: usize,
    bytes: usize,
}

/// A command that is queued for `EXEC`.
pub(crate) struct Queued {
    pub(crate) command: &'static Command,
    pub(crate) words: Words,
}

/// The error for an `EXEC` with the wrong number of arguments.
pub(super) fn wrong_exec() -> Error {
    let text = "Transaction discarded because of: wrong number of arguments for 'exec' command";
    Error::Invalid("EXECABORT", text.into())
}

pub(super) fn watch(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    if call.session()?.watched.len() + args.len() > QUEUED_MAX {
        return Err(Error::invalid(format!("too many keys: a connection watches fewer than {QUEUED_MAX}")).into());
    }
    let database = call.transaction.database;
    let mut watched = Vec::with_capacity(args.len() - 1);
    for key in &args[1..] {
        let key = call.key(key)?;
        let seen = call.transaction.see(&key)?;
        // Watching a key again keeps the state that the first `WATCH` saw.
        if !call.session()?.watched.iter().any(|before| before.database == database && before.key == key) {
            watched.push(Watched { database, key, seen });
        }
    }
    call.session()?.watched.append(&mut watched);
    call.ok()
}

/// `UNWATCH`. Inside `MULTI` it has no effect, because `EXEC` checks the watched keys before it runs any command.
pub(super) fn unwatch(call: &mut Call<'_>, _: Args<'_>) -> Result<(), Abort> {
    call.session()?.watched.clear();
    call.ok()
}

/// Queues a command for `EXEC`. `reserve` creates the memory reservation, and is called once the queued deletes are
/// large.
pub(crate) fn enqueue(
    queue: &mut Queue,
    command: &'static Command,
    args: Args<'_>,
    bytes_max: usize,
    reserve: impl FnOnce() -> Reservation,
) -> Result<(), Error> {
    if command.is_never_queued() {
        let text = if command.name == "watch" {
            "WATCH inside MULTI is not allowed"
        } else {
            "Command not allowed inside a transaction"
        };
        return Err(Error::invalid(text.to_owned()));
    }
    let counted = match command.handler {
        Handler::Delete(_) => count_delete(queue, &args[1..], reserve),
        _ => count_other(&mut queue.others, args, bytes_max),
    };
    counted.inspect_err(|_| queue.is_spoilt = true)?;
    queue.commands.push(Queued { command, words: Words::new(args) });
    Ok(())
}

fn count_other(size: &mut Size, args: Args<'_>, bytes_max: usize) -> Result<(), Error> {
    size.count += 1;
    size.bytes += args.iter().map(|arg| arg.len()).sum::<usize>();
    if size.count > QUEUED_MAX || size.bytes > bytes_max { Err(Error::TOO_MUCH_AT_ONCE) } else { Ok(()) }
}

fn count_delete(queue: &mut Queue, keys: Args<'_>, reserve: impl FnOnce() -> Reservation) -> Result<(), Error> {
    let (size, bytes) = (&mut queue.deletes, keys.iter().map(|key| key.len()).sum::<usize>());
    size.count += keys.len();
    size.bytes += bytes;
    if size.count > DELETE_KEYS_MAX || size.bytes > DELETE_KEY_BYTES_MAX {
        return Err(Error::TOO_MANY_DELETES);
    }
    if size.bytes + size.count * QUEUED_KEY_OVERHEAD_BYTES > SMALL_DELETES_BYTES {
        queue.reserved.get_or_insert_with(reserve).add(bytes + keys.len() * QUEUED_KEY_OVERHEAD_BYTES)?;
    }
    Ok(())
}

/// Runs the queued commands for `EXEC`. If a watched key has changed, replies with a null array instead.
///
/// An [`Error::Invalid`] becomes the reply of its command, and the remaining commands still run. Any other error stops
/// the whole transaction.
pub(crate) fn execute<C>(
    call: &mut Call<'_>,
    commands: &[C],
    watched: &[Watched],
    run: fn(&mut Call<'_>, &C) -> Result<(), Abort>,
) -> Result<(), Abort> {
    let home = call.transaction.database;
    for Watched { database, key, seen } in watched {
        call.transaction.database = *database;
        if !call.transaction.is_unchanged(key, *seen)? {
            call.transaction.database = home;
            call.reply().null_array();
            return Ok(());
        }
    }
    call.transaction.database = home;
    let start = call.out.len();
    call.reply().array(commands.len());
    for command in commands {
        let own_start = call.out.len();
        match run(call, command) {
            Err(Abort::Error(error @ Error::Invalid(..))) => {
                call.out.truncate(own_start);
                error.write(&mut call.reply());
            }
            done => done?,
        }
        call.check_reply_bytes(start)?;
    }
    Ok(())
}

/// Removes the queued commands and the watched keys from the session, for `EXEC`. Fails without a `MULTI`, or if a
/// command failed to queue.
pub(crate) fn take(queue: &mut Option<Queue>, session: &mut Session) -> Result<(Queue, Vec<Watched>), Error> {
    let queue = queue.take().ok_or_else(|| Error::invalid("EXEC without MULTI".to_owned()))?;
    let watched = std::mem::take(&mut session.watched);
    if queue.is_spoilt {
        let text = "Transaction discarded because of previous errors.";
        return Err(Error::Invalid("EXECABORT", text.into()));
    }
    Ok((queue, watched))
}
