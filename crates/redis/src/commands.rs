//! The Redis commands. The command table has one row per command, with its `COMMAND INFO` metadata and its handler.
//!
//! To add a command, write its handler in the module for its topic and add a row to the table. A handler receives a
//! [`Call`] and the arguments, starting with the command's name. It may run several times before its transaction
//! commits. So it must change state only through the `Call`, and write its reply after everything that can fail.

use resp::reply::{Version, Writer};
use state::{
    command::Write,
    ids::Keyspace,
    kv::{Key, Value},
    rights::Rights,
};

use tokio::time::Instant;

use super::{
    Redis,
    errors::Error,
    lines::Waiter,
    pubsub::{Kind, Topic},
    session::Session,
    transaction::Transaction,
    views::Abort,
};

mod algebra;
mod bits;
pub(super) mod blocking;
mod client;
mod counters;
pub(super) mod delete;
mod describe;
mod expiry;
mod hashes;
mod keys;
mod lists;
mod lookup;
mod many;
mod members;
mod options;
pub(super) mod publish;
mod scan;
pub(super) mod script;
mod server;
mod sets;
mod sorted_ranges;
mod sorted_sets;
mod strings;
mod table;
pub(super) mod transactions;

pub(super) use self::client::client_name;

/// A command's arguments, its name first.
pub(super) type Args<'a> = &'a [&'a [u8]];

/// The context in which a command's handler runs.
pub(super) struct Call<'a> {
    pub(super) redis: &'a Redis,
    /// The client's connection. `None` in a turn, which may run on another node.
    pub(super) session: Option<&'a mut Session>,
    /// The protocol version of the reply.
    pub(super) version: Version,
    pub(super) transaction: Transaction<'a>,
    pub(super) out: &'a mut Vec<u8>,
    /// The deadline for the command's reply.
    pub(super) deadline: Instant,
    /// The blocked client, if the command is an attempt of its pop.
    pub(super) waiter: Option<Waiter>,
    /// How far the wall clock of the node that received the command is ahead of this node's, in milliseconds.
    pub(super) clock_skew_ms: i64,
}

impl Call<'_> {
    /// Returns a writer that appends to the connection's reply buffer.
    pub(super) fn reply(&mut self) -> Writer<'_> {
        Writer::new(self.out, self.version)
    }

    /// The client's connection, for a [`Handler::Session`].
    fn session(&mut self) -> Result<&mut Session, Error> {
        self.session.as_deref_mut().ok_or(Error::SYNTAX)
    }

    fn ok(&mut self) -> Result<(), Abort> {
        self.reply().simple("OK");
        Ok(())
    }

    fn integer(&mut self, value: impl TryInto<i64>) -> Result<(), Abort> {
        self.reply().integer(value.try_into().unwrap_or(i64::MAX));
        Ok(())
    }

    fn bytes_or_null(&mut self, bytes: Option<&[u8]>) -> Result<(), Abort> {
        match bytes {
            Some(bytes) => self.reply().bytes(bytes),
            None => self.reply().null(),
        }
        Ok(())
    }

    /// Fails if the reply that begins at offset `start` of the buffer exceeds the size limit.
    pub(super) fn check_reply_bytes(&self, start: usize) -> Result<(), Error> {
        if self.out.len() - start > self.reply_bytes_max() { Err(Error::REPLY_TOO_LARGE) } else { Ok(()) }
    }

    /// The maximum size of one reply, in bytes.
    pub(super) fn reply_bytes_max(&self) -> usize {
        REPLY_BYTES_MAX.max(2 * self.value_bytes_max())
    }

    fn key(&self, bytes: &[u8]) -> Result<Key, Error> {
        key(bytes, self.value_bytes_max())
    }

    fn value(&self, bytes: impl Into<Vec<u8>>) -> Result<Value, Error> {
        Ok(Value::new(bytes, self.value_bytes_max())?)
    }

    pub(super) fn value_bytes_max(&self) -> usize {
        self.redis.service.bounds.value_bytes_max
    }
}

/// The maximum size of one reply, in bytes. The limit is raised to twice `value_bytes_max` if that is larger.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// Parses a key.
pub(super) fn key(bytes: &[u8], bytes_max: usize) -> Result<Key, Error> {
    Ok(Key::new(bytes, bytes_max)?)
}

/// A handler that executes a command.
pub(super) type CommandFn = fn(&mut Call<'_>, Args<'_>) -> Result<(), Abort>;

/// Translates a command into a single write, or returns `None` if that is not possible. See [`Plain`].
pub(super) type AsWrite = fn(Args<'_>, usize) -> Result<Option<Plain>, Error>;

/// A command that maps to one write and need not read its key first. Consecutive commands of this kind in a pipeline
/// are submitted to the log together.
pub(super) struct Plain {
    pub(super) write: Write,
    pub(super) answer: Answer,
}

/// How the outcome of a [`Plain`] write becomes a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// `OK`, or null if the write's condition did not hold.
    OkOrNull,
    /// 1, or 0 if the write's condition did not hold.
    OneOrZero,
    /// 1 if the write changed anything, otherwise 0.
    Changed,
    /// The new value of a counter.
    Sum,
}

/// How a command is executed.
#[derive(Clone, Copy)]
pub(super) enum Handler {
    /// Runs a handler on a transaction.
    Run(CommandFn),
    /// Becomes a [`Plain`] write where possible. Otherwise, and inside `EXEC` or a script, runs the handler.
    Write(AsWrite, CommandFn),
    /// Runs a handler that may scan all keys, and so may be slow.
    Scan(CommandFn),
    /// Runs the handler inside `EXEC` or a script, where it does not wait. A standalone command uses `Pipeline::pop`.
    Blocking(CommandFn),
    /// Runs a Lua script, which may be slow.
    Script,
    /// Compiles a Lua script for this node's cache.
    LoadScript,
    /// Runs the handler inside `EXEC` or a script. A standalone command uses `Pipeline::delete`, or a [`Plain`] write
    /// if it has one key.
    Delete(CommandFn),
    /// Runs the handler inside `EXEC` or a script. A standalone command uses `Pipeline::flush`.
    Flush(CommandFn),
    /// Runs a handler that reads this node's replicas. A standalone command first waits briefly for them to catch up.
    Replicas(CommandFn),
    /// Runs a handler that needs the client's connection or its node. In a transaction it runs when `EXEC` arrives.
    Session(CommandFn),
    /// Runs a handler that selects a database.
    Select(CommandFn),
    /// Publishes a message with its transaction.
    Publish,
    /// Asks all nodes about their subscribers. In a transaction it runs when `EXEC` arrives.
    Census(Topic),
    /// Is executed by the connection itself, because it controls the session instead of running in a transaction.
    Connection(Special),
}

/// The commands that the connection executes itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Special {
    Auth,
    Hello,
    Reset,
    Quit,
    Multi,
    Exec,
    Discard,
    Subscribe(Kind),
    Unsubscribe(Kind),
}

/// Whether a command reads or writes keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Nothing,
    Reads,
    Writes,
}

/// One row of the command table.
pub(super) struct Command {
    /// The name in lower case. A subcommand's name includes its parent, as in `client|id`.
    pub(super) name: &'static str,
    /// The number of arguments, including the command's name. A negative number `-n` means at least `n`.
    arity: i8,
    access: Access,
    /// The flags that `COMMAND INFO` reports besides `readonly` and `write`, separated by spaces.
    flags: &'static str,
    /// The positions of the first and last key among the arguments, and the step between keys. A negative last
    /// position counts from the end.
    keys: (i8, i8, i8),
    pub(super) handler: Handler,
}

impl Command {
    /// Whether a client may send this command before it has authenticated.
    pub(super) fn is_open(&self) -> bool {
        use Special::{Auth, Hello, Quit, Reset};
        matches!(self.handler, Handler::Connection(Auth | Hello | Quit | Reset))
    }

    /// Whether the command may use keys or channels, and so takes a rate-limit token.
    pub(super) fn is_of_data(&self) -> bool {
        self.access != Access::Nothing
            || self.keys != table::NONE
            || matches!(self.handler, Handler::Script | Handler::LoadScript | Handler::Publish | Handler::Census(_))
    }

    fn is_script(&self) -> bool {
        matches!(self.handler, Handler::Script | Handler::LoadScript)
    }

    /// Whether the command names keys among its arguments.
    pub(super) fn names_keys(&self) -> bool {
        self.keys != table::NONE
    }

    /// Whether the command reads keys and writes none.
    pub(super) fn is_readonly(&self) -> bool {
        self.access == Access::Reads
    }

    /// Whether the command itself writes keys. This is false for `EVAL`: the commands that a script calls are checked
    /// one by one.
    pub(super) fn writes(&self) -> bool {
        self.access == Access::Writes
    }

    /// Checks, before the command runs, that the caller's rights cover the keys in its arguments. The transaction
    /// checks the rights for listing and counting keys.
    pub(super) fn check_rights(&self, args: Args<'_>, rights: &Rights) -> Result<(), Error> {
        let is_allowed = match (rights, self.keys) {
            (Rights::All, _) => true,
            _ if matches!(self.handler, Handler::Publish) => rights.may_write(args[1]),
            (_, table::NONE) => !self.writes() || rights.may_write(b""),
            _ if self.name == "copy" => rights.may_read(args[1]) && rights.may_write(args[2]),
            // The transaction checks the sources when it reads them.
            _ if self.name.ends_with("store") => rights.may_write(args[1]),
            (_, (first, last, step)) => {
                let last = usize::try_from(last).unwrap_or_else(|_| args.len() - usize::from(last.unsigned_abs()));
                let mut keys = args[first.unsigned_abs().into()..=last].iter().step_by(step.unsigned_abs().into());
                keys.all(|key| if self.writes() { rights.may_write(key) } else { rights.may_read(key) })
            }
        };
        if is_allowed { Ok(()) } else { Err(Error::NOT_PERMITTED) }
    }

    /// Executes the command in a turn: alone, in an `EXEC`, or in a script.
    pub(super) fn run_with_others(&self, call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
        call.transaction.check_size(2 * call.reply_bytes_max())?;
        self.check_rights(args, call.transaction.rights())?;
        call.transaction.counts_lookups = self.is_readonly();
        match self.handler {
            Handler::Run(run)
            | Handler::Write(_, run)
            | Handler::Scan(run)
            | Handler::Blocking(run)
            | Handler::Delete(run)
            | Handler::Flush(run)
            | Handler::Replicas(run)
            | Handler::Session(run)
            | Handler::Select(run) => run(call, args),
            Handler::Publish => publish::in_script(call, args),
            Handler::Script | Handler::LoadScript | Handler::Census(_) | Handler::Connection(_) => {
                Err(Error::SYNTAX.into())
            }
        }
    }

    /// Whether the command gets the larger request size limit, which fits the keys of a bulk delete.
    pub(super) fn takes_many_keys(&self) -> bool {
        matches!(self.handler, Handler::Delete(_)) || self.is_script()
    }

    /// Whether the command is executed or rejected at once after `MULTI`, instead of being queued.
    pub(super) fn is_never_queued(&self) -> bool {
        matches!(self.handler, Handler::Connection(_)) || self.name == "watch"
    }
}

/// Parses a database number: 0 is the Value Store, and 1 is the Cache.
fn database(number: &[u8]) -> Result<Keyspace, Error> {
    match super::integer::argument(number)? {
        0 => Ok(Keyspace::Values),
        1 => Ok(Keyspace::Cache),
        _ => Err(Error::invalid("DB index is out of range".to_owned())),
    }
}

/// Whether the argument `option` equals `name`, ignoring case.
fn is(option: &[u8], name: &str) -> bool {
    option.eq_ignore_ascii_case(name.as_bytes())
}
