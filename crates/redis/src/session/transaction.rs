//! The keys under `WATCH`, and the commands between `MULTI` and `EXEC`.

use commands::{Args, Arguments, Capacity, Command, Database, ErrorKind, Load, Op, Watched, connection::Local};
use executor::Error;
use service::{Service, admission::callers::KnownCaller, ledger::Held};
use state::bounds::DELETE_KEY_BYTES_MAX;

use super::Session;

/// The memory of a queued command and of each argument, besides their bytes.
const COMMAND_OVERHEAD_BYTES: usize = 128;
const ARG_OVERHEAD_BYTES: usize = 4;

/// A change of the libraries has a commit of its own.
pub(crate) const CHANGES_FUNCTIONS: commands::Error = commands::Error::text(
    "FUNCTION LOAD, DELETE and FLUSH cannot be atomic with other commands: send them on their own",
);

/// The commands queued between `MULTI` and `EXEC`.
#[derive(Default)]
pub(crate) struct Queue {
    /// Each command, and whether its node has more to do for it than to pass it on.
    pub(crate) commands: Vec<(Arguments, bool)>,
    /// The highest load of the commands.
    pub(crate) load: Load,
    /// Whether a command reads or changes the connection or its node.
    pub(crate) concerns_connection: bool,
    /// Whether tracking needs the footprint of a command.
    pub(crate) is_observed: bool,
    /// The database that the last `SELECT` names.
    pub(crate) selected: Option<Database>,
    /// The size of the commands other than `DEL` and `UNLINK`.
    others: Size,
    /// The bytes of the names in `DEL` and `UNLINK` commands. Their number has no bound here, because absent keys do not count.
    deleted_bytes: usize,
    /// The memory of all commands, and its reservation.
    pub(crate) memory_bytes: usize,
    pub(crate) held: Held,
    /// Whether a command failed to queue. `EXEC` then discards the whole transaction.
    pub(crate) is_spoilt: bool,
}

#[derive(Default)]
struct Size {
    count: usize,
    bytes: usize,
}

/// The keys under `WATCH`, and their memory.
#[derive(Default)]
pub(crate) struct Watch {
    pub(crate) keys: Vec<Watched>,
    /// The keys that were absent, each with its position in `keys`.
    pub(crate) absent: Vec<(usize, service::AbsentKey)>,
    pub(crate) held: Held,
}

impl Session {
    pub(crate) fn multi(&mut self) -> Result<(), commands::Error> {
        if self.queue.is_some() {
            return Err(commands::Error::text("MULTI calls can not be nested"));
        }
        self.queue = Some(Queue::default());
        Ok(())
    }

    pub(crate) fn discard(&mut self) -> Result<(), commands::Error> {
        self.queue.as_ref().ok_or(commands::Error::text("DISCARD without MULTI"))?;
        self.end_transaction();
        Ok(())
    }

    /// Reserves the memory to queue a command. After an error, the transaction is as it was.
    pub(crate) fn reserve_queued(&mut self, service: &Service, args: Args<'_>) -> Result<(), Error> {
        let (Queue { held, memory_bytes, .. }, scope) =
            (self.queue.get_or_insert_default(), self.caller.as_deref().and_then(KnownCaller::scope_in_flight));
        Ok(held.resize(&service.in_flight.body_bytes, scope, *memory_bytes + queued_bytes(args))?)
    }

    /// Queues a command after `MULTI`.
    pub(crate) fn enqueue(&mut self, service: &Service, command: &Command<'_>) -> Result<(), Error> {
        if matches!(command.op, Op::Local(Local::Function(manage)) if manage.changes()) {
            self.spoil_queue();
            return Err(CHANGES_FUNCTIONS.into());
        }
        let (selected, capacity) = (self.selected_by(command), self.capacity(service));
        let queue = self.queue.get_or_insert_default();
        let counted = queue.count(command, (service, capacity), self.caller.as_deref());
        counted.inspect_err(|_| queue.is_spoilt = true)?;
        queue.load = queue.load.max(command.load());
        let is_local = matches!(command.op, Op::Local(_)) || command.op.reports_on_node();
        queue.concerns_connection |= is_local && !matches!(command.op, Op::Local(Local::LoadScript(_)));
        queue.selected = selected.or(queue.selected);
        let needs_node = is_local || matches!(command.op, Op::Invalid(_) | Op::Eval(_) | Op::Publish(_));
        queue.commands.push((Arguments::new(command.args), needs_node || self.tracking.is_some()));
        Ok(())
    }

    /// Discards the queued commands and ends the watch.
    pub(crate) fn end_transaction(&mut self) {
        self.queue = None;
        self.watched = Watch::default();
    }

    /// Makes `EXEC` fail, because a command could not be queued.
    pub(crate) fn spoil_queue(&mut self) {
        if let Some(queue) = &mut self.queue {
            queue.is_spoilt = true;
        }
    }
}

fn queued_bytes(args: Args<'_>) -> usize {
    COMMAND_OVERHEAD_BYTES + args.iter().map(|arg| ARG_OVERHEAD_BYTES + arg.len()).sum::<usize>()
}

impl Queue {
    /// Counts a command against the bounds of a transaction, and reserves its memory.
    pub(crate) fn count(
        &mut self,
        command: &Command<'_>,
        (service, capacity): (&Service, Capacity),
        caller: Option<&KnownCaller>,
    ) -> Result<(), Error> {
        match command.op {
            Op::Delete(keys) => self.count_delete(keys)?,
            _ => self.count_other(command.args, capacity)?,
        }
        self.memory_bytes += queued_bytes(command.args);
        Ok(self.held.resize(
            &service.in_flight.body_bytes,
            caller.and_then(KnownCaller::scope_in_flight),
            self.memory_bytes,
        )?)
    }

    fn count_other(&mut self, args: Args<'_>, capacity: Capacity) -> Result<(), Error> {
        let size = &mut self.others;
        size.count += 1;
        size.bytes += args.iter().map(|arg| arg.len().max(1)).sum::<usize>();
        if size.count > capacity.keys_max || size.bytes > capacity.bytes_max {
            return Err(commands::Error { kind: ErrorKind::TooLarge, ..capacity.error.clone() }.into());
        }
        Ok(())
    }

    fn count_delete(&mut self, keys: Args<'_>) -> Result<(), Error> {
        self.deleted_bytes += keys.iter().map(|key| key.len().max(1)).sum::<usize>();
        if self.deleted_bytes > DELETE_KEY_BYTES_MAX {
            return Err(commands::Error::TOO_MANY_DELETES.into());
        }
        Ok(())
    }
}
