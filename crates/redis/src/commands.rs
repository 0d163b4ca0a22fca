//! The commands: a row for each, with what `COMMAND INFO` tells of it and the function that carries it out.
//!
//! To add a command, write its function in the file of its subject and add its row. A function gets a [`Call`] and the
//! arguments, the command's name first. It may run several times until its transaction is committed. So it changes nothing
//! but through the call, and writes its reply after everything that can fail.

use resp::reply::Writer;
use state::{
    command::Write,
    ids::Keyspace,
    kv::{Key, Value},
    rights::Rights,
};

use tokio::time::Instant;

use super::{Redis, errors::Error, session::Session, transaction::Transaction, views::Abort};

mod client;
mod counters;
pub(super) mod delete;
mod describe;
mod expiry;
mod keys;
mod lookup;
mod many;
mod options;
mod scan;
mod server;
mod strings;
mod table;
pub(super) mod transactions;

pub(super) use self::client::client_name;

/// A command's arguments, its name first.
pub(super) type Args<'a> = &'a [&'a [u8]];

/// The context of a command's function.
pub(super) struct Call<'a> {
    pub(super) redis: &'a Redis,
    pub(super) session: &'a mut Session,
    pub(super) transaction: Transaction<'a>,
    pub(super) out: &'a mut Vec<u8>,
    /// When the command must be answered.
    pub(super) deadline: Instant,
}

impl Call<'_> {
    /// Where the reply goes.
    pub(super) fn reply(&mut self) -> Writer<'_> {
        Writer::new(self.out, self.session.version)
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

    /// Refuses a reply that began at `start` and is too large.
    pub(super) fn check_reply_bytes(&self, start: usize) -> Result<(), Error> {
        if self.out.len() - start > self.reply_bytes_max() { Err(Error::REPLY_TOO_LARGE) } else { Ok(()) }
    }

    /// The most bytes of one reply.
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

/// The most bytes of one reply, unless values may be larger.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// A tenant's key. Over HTTP keys are text, and these are the same keys.
pub(super) fn key(bytes: &[u8], bytes_max: usize) -> Result<Key, Error> {
    if std::str::from_utf8(bytes).is_err() {
        return Err(Error::invalid("Keys are UTF-8 text, and this one is not".to_owned()));
    }
    Ok(Key::new(bytes, bytes_max)?)
}

/// Carries out a command.
pub(super) type CommandFn = fn(&mut Call<'_>, Args<'_>) -> Result<(), Abort>;

/// Says which single write a command is, if it is one: see [`Plain`].
pub(super) type AsWrite = fn(Args<'_>, usize) -> Result<Option<Plain>, Error>;

/// A command that is one write of the store, and need not read the key first. Such commands of a pipeline go into the log
/// together.
pub(super) struct Plain {
    pub(super) write: Write,
    pub(super) answer: Answer,
}

/// How the result of a single write becomes a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// `OK`, or null if its condition did not hold.
    OkOrNull,
    /// 1, or 0 if its condition did not hold.
    OneOrZero,
    /// 1 if it changed anything, or else 0.
    Changed,
    /// The new value of a counter.
    Sum,
}

/// How a command is carried out.
#[derive(Clone, Copy)]
pub(super) enum Handler {
    /// By a function.
    Run(CommandFn),
    /// By a function; alone it may be a single write.
    Write(AsWrite, CommandFn),
    /// By a function that may scan all keys, which takes long.
    Scan(CommandFn),
    /// By a script, which may take long, and takes turns with others on the same keys.
    Script(CommandFn),
    /// By a function inside a transaction; alone, by `Pipeline::delete`.
    Delete(CommandFn),
    /// By a function inside a transaction; alone, by `Pipeline::flush`.
    Flush(CommandFn),
    /// By a function that reads this node's replicas. Alone, it gives them a moment to catch up first.
    Local(CommandFn),
    /// By the connection, since it needs more than a transaction.
    Connection(Special),
}

/// The commands that the connection handles itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Special {
    Auth,
    Hello,
    Reset,
    Quit,
    Multi,
    Exec,
    Discard,
}

/// What a command does with keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Nothing,
    Reads,
    Writes,
}

/// One row of the command table.
pub(super) struct Command {
    /// In lower case; a subcommand's with that of its command, as in `client|id`.
    pub(super) name: &'static str,
    /// How many arguments it takes, its name included; if negative, so many at least.
    arity: i8,
    access: Access,
    /// What else `COMMAND INFO` tells, with spaces between the flags.
    flags: &'static str,
    /// The first and the last argument that is a key, and the step between keys.
    keys: (i8, i8, i8),
    pub(super) handler: Handler,
}

impl Command {
    /// Whether it needs no API key.
    pub(super) fn is_open(&self) -> bool {
        use Special::{Auth, Hello, Quit, Reset};
        matches!(self.handler, Handler::Connection(Auth | Hello | Quit | Reset))
    }

    /// Whether it reads or writes keys, and so takes a token of the rate limit.
    pub(super) fn is_of_data(&self) -> bool {
        self.access != Access::Nothing || self.keys != table::NONE || matches!(self.handler, Handler::Script(_))
    }

    /// Whether it writes no key.
    pub(super) fn is_readonly(&self) -> bool {
        self.access == Access::Reads
    }

    /// Whether it writes keys by itself: what a script writes, its commands write.
    pub(super) fn writes(&self) -> bool {
        self.access == Access::Writes
    }

    /// Refuses the command unless the rights cover the keys that it names. Redis reports `NOPERM` for each command, when it is queued
    /// or called, even if it would write nothing. The rights of the resulting writes are enforced by [`service::Service::write`],
    /// and those of reads by the transaction.
    pub(super) fn check_rights(&self, args: Args<'_>, rights: &Rights) -> Result<(), Error> {
        let is_allowed = match (rights, self.keys) {
            (Rights::All, _) => true,
            (_, table::NONE) => !self.writes() || rights.may_write(b""),
            _ if self.name == "copy" => rights.may_read(args[1]) && rights.may_write(args[2]),
            (_, (first, last, step)) => {
                let last = usize::try_from(last).unwrap_or(args.len() - 1);
                let mut keys = args[first.unsigned_abs().into()..=last].iter().step_by(step.unsigned_abs().into());
                keys.all(|key| if self.writes() { rights.may_write(key) } else { rights.may_read(key) })
            }
        };
        if is_allowed { Ok(()) } else { Err(Error::NOT_PERMITTED) }
    }

    /// Carries it out as one of several commands of a transaction.
    pub(super) fn run_with_others(&self, call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
        call.transaction.check_size(2 * call.reply_bytes_max())?;
        self.check_rights(args, call.transaction.rights())?;
        call.transaction.counts_lookups = self.is_readonly();
        match self.handler {
            Handler::Run(run)
            | Handler::Write(_, run)
            | Handler::Scan(run)
            | Handler::Script(run)
            | Handler::Delete(run)
            | Handler::Flush(run)
            | Handler::Local(run) => run(call, args),
            Handler::Connection(_) => Err(Error::SYNTAX.into()),
        }
    }

    /// Whether it may be as large as a list of all keys to delete.
    pub(super) fn takes_many_keys(&self) -> bool {
        matches!(self.handler, Handler::Delete(_) | Handler::Script(_))
    }

    /// Whether `MULTI` leaves it to the connection.
    pub(super) fn is_never_queued(&self) -> bool {
        matches!(self.handler, Handler::Connection(_)) || self.name == "watch"
    }
}

/// The database of this number.
fn database(number: &[u8]) -> Result<Keyspace, Error> {
    match super::integer::argument(number)? {
        0 => Ok(Keyspace::Values),
        1 => Ok(Keyspace::Cache),
        _ => Err(Error::invalid("DB index is out of range".to_owned())),
    }
}

/// Whether an option is this one, whatever its case.
fn is(option: &[u8], name: &str) -> bool {
    option.eq_ignore_ascii_case(name.as_bytes())
}
