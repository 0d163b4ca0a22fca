//! `WATCH`, `MULTI`, `DISCARD` and `EXEC`: turns the queued commands into one step for the executor.

use std::mem;

use commands::{Args, Arguments, Command, ErrorKind, Load, Op, Part, Step, Watched};
use executor::Error;
use service::{Service, admission::callers::KnownCaller, ledger::Held};
use state::bounds::{DELETE_KEY_BYTES_MAX, DELETE_KEYS_MAX};

use super::Pipeline;
use crate::session::Watch;

/// The maximum number of commands, other than deletes, in one transaction. It also bounds the number of watched keys.
const QUEUED_MAX: usize = 10_000;
/// The memory of a queued command and of each argument, besides their bytes.
const COMMAND_OVERHEAD_BYTES: usize = 128;
const ARG_OVERHEAD_BYTES: usize = 4;

/// The commands queued between `MULTI` and `EXEC`.
#[derive(Default)]
pub(super) struct Queue {
    commands: Vec<Arguments>,
    /// The highest load of the commands.
    load: Load,
    /// Whether a command reads or changes the connection or its node.
    concerns_connection: bool,
    /// The size of the commands other than `DEL` and `UNLINK`.
    others: Size,
    /// The size of the `DEL` and `UNLINK` commands, which have larger bounds. It counts their keys.
    deletes: Size,
    /// The memory of all commands, and its reservation.
    memory_bytes: usize,
    held: Held,
    /// Whether a command failed to queue. `EXEC` then discards the whole transaction.
    is_spoilt: bool,
}

#[derive(Default)]
struct Size {
    count: usize,
    bytes: usize,
}

impl Pipeline<'_> {
    pub(super) async fn watch(&mut self, keys: Args<'_>) -> Result<(), Error> {
        if self.queue.is_some() {
            return Err(commands::Error::text("WATCH inside MULTI is not allowed").into());
        }
        self.admit().await?;
        self.await_earlier().await?;
        if self.session.watched.keys.len() + keys.len() >= QUEUED_MAX {
            let text = format!("too many keys: a connection watches fewer than {QUEUED_MAX}");
            return Err(commands::Error::invalid(text).into());
        }
        let all = self.session.watched.keys.iter().map(Watched::key).chain(keys.iter().copied());
        let (bytes, scope) = (all.map(Watched::bytes).sum(), self.session.scope_in_flight().cloned());
        self.session.watched.held.resize(&self.redis.service.in_flight.body_bytes, scope.as_ref(), bytes)?;
        let mut watched = Vec::new();
        self.read_with(&mut |transaction, reply| {
            watched = keys.iter().map(|key| Watched::new(key, transaction)).collect::<Result<_, _>>()?;
            reply.ok();
            Ok(())
        })
        .await?;
        // Watching a key again keeps the version that the first `WATCH` saw.
        watched.retain(|new| {
            fair::checkpoint();
            !self.session.watched.keys.iter().any(|old| old.has_key_of(new))
        });
        self.session.watched.keys.append(&mut watched);
        Ok(())
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        self.queue.is_some()
    }

    pub(super) fn multi(&mut self) -> Result<(), commands::Error> {
        if self.queue.is_some() {
            return Err(commands::Error::text("MULTI calls can not be nested"));
        }
        self.queue = Some(Queue::default());
        Ok(())
    }

    pub(super) fn discard(&mut self) -> Result<(), commands::Error> {
        self.queue.as_ref().ok_or(commands::Error::text("DISCARD without MULTI"))?;
        self.end_transaction();
        Ok(())
    }

    /// Queues a command after `MULTI`.
    pub(super) fn enqueue(&mut self, command: &Command<'_>) -> Result<(), Error> {
        let queue = self.queue.get_or_insert_default();
        let counted = queue.count(command, &self.redis.service, self.session.caller.as_deref());
        counted.inspect_err(|_| queue.is_spoilt = true)?;
        queue.load = queue.load.max(command.load());
        queue.concerns_connection |= matches!(command.op, Op::Local(_) | Op::Info(_) | Op::Select(_));
        queue.commands.push(Arguments::new(command.args));
        self.reply().simple("QUEUED");
        Ok(())
    }

    /// Discards the queued commands and ends the watch.
    pub(super) fn end_transaction(&mut self) {
        self.queue = None;
        self.session.watched = Watch::default();
    }

    /// Makes `EXEC` fail, because a command could not be queued.
    pub(super) fn spoil_queue(&mut self) {
        if let Some(queue) = &mut self.queue {
            queue.is_spoilt = true;
        }
    }

    pub(super) async fn exec(&mut self) -> Result<(), Error> {
        let mut queue = self.queue.take().ok_or(commands::Error::text("EXEC without MULTI"))?;
        let Watch { keys: watched, held: _held } = mem::take(&mut self.session.watched);
        if queue.is_spoilt {
            let text = "Transaction discarded because of previous errors.";
            return Err(commands::Error::new(ErrorKind::Discarded, text).into());
        }
        let is_watching = !watched.is_empty();
        if let Err(error) = self.gather_exec(&mut queue, watched).await {
            self.settle().await;
            self.refuse_for(is_watching, &error);
        }
        Ok(())
    }

    async fn gather_exec(&mut self, queue: &mut Queue, watched: Vec<Watched>) -> Result<(), Error> {
        self.admit().await?;
        if !queue.concerns_connection {
            let parts = self.parts(queue).await?;
            self.gathered.push(self.recording.name, Step::Exec { parts, watched }, queue.load, self.out.len());
            self.settle_if_full().await;
            return Ok(());
        }
        // The connection's next commands may depend on this transaction, so it is executed now, and alone.
        self.settle_earlier().await;
        let (name, library) = (self.session.name.clone(), self.session.library.clone());
        let parts = self.parts(queue).await;
        // The reply must be the first in the buffer, which may be sent once more before the reply arrives.
        if parts.is_ok() && !self.budget.skips_rest() && (name != self.session.name || library != self.session.library)
        {
            self.send_early().await;
        }
        let start = self.out.len();
        let gathered = parts
            .map(|parts| self.gathered.push(self.recording.name, Step::Exec { parts, watched }, queue.load, start));
        self.settle().await;
        let was_discarded = matches!(self.out.get(start..), Some([] | [b'-' | b'_', ..] | [b'*', b'-', ..]));
        if was_discarded {
            (self.session.name, self.session.library) = (name, library);
        }
        gathered
    }

    async fn parts(&mut self, queue: &mut Queue) -> Result<Vec<Part>, Error> {
        let commands = mem::take(&mut queue.commands);
        let (mut parts, mut answered_bytes) = (Vec::with_capacity(commands.len()), 0);
        for args in fair::paced(commands) {
            let args = args.split();
            let command = Command::parse(&args)?;
            self.track(&command);
            let part = match self.part_or_reply(&command).await {
                Err(error) if error.spares_transaction() => error.to_part(),
                part => part?,
            };
            if let Part::Answered(reply) = &part {
                answered_bytes += reply.len();
                self.hold(&mut queue.held, queue.memory_bytes + answered_bytes)?;
            }
            parts.push(part);
        }
        Ok(parts)
    }
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.commands.len()
    }

    /// Counts a command against the bounds of a transaction, and reserves its memory.
    pub(super) fn count(
        &mut self,
        command: &Command<'_>,
        service: &Service,
        caller: Option<&KnownCaller>,
    ) -> Result<(), Error> {
        match command.op {
            Op::Delete(keys) => self.count_delete(keys)?,
            _ => self.count_other(command.args, 3 * service.bounds.value_bytes_max)?,
        }
        self.memory_bytes +=
            COMMAND_OVERHEAD_BYTES + command.args.iter().map(|arg| ARG_OVERHEAD_BYTES + arg.len()).sum::<usize>();
        Ok(self.held.resize(
            &service.in_flight.body_bytes,
            caller.and_then(KnownCaller::scope_in_flight),
            self.memory_bytes,
        )?)
    }

    fn count_other(&mut self, args: Args<'_>, bytes_max: usize) -> Result<(), Error> {
        let size = &mut self.others;
        size.count += 1;
        size.bytes += args.iter().map(|arg| arg.len().max(1)).sum::<usize>();
        if size.count > QUEUED_MAX || size.bytes > bytes_max {
            return Err(commands::Error::TOO_MUCH_AT_ONCE.into());
        }
        Ok(())
    }

    fn count_delete(&mut self, keys: Args<'_>) -> Result<(), Error> {
        let (size, bytes) = (&mut self.deletes, keys.iter().map(|key| key.len()).sum::<usize>());
        size.count += keys.len();
        size.bytes += bytes;
        if size.count > DELETE_KEYS_MAX || size.bytes > DELETE_KEY_BYTES_MAX {
            return Err(commands::Error::TOO_MANY_DELETES.into());
        }
        Ok(())
    }
}
