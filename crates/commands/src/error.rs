//! Why a command ends without its usual reply.

use std::{borrow::Cow, fmt};

use state::{
    Fault,
    ids::{Slot, Store},
    kv::Invalid,
};

/// The result of running a command.
pub type Done = Result<(), Abort>;

const LARGER_VALUES: &str =
    ". For larger values: insic limits set NAME --max-value-size 16MiB, if `memory` is large enough";
pub(crate) const MORE_DATABASES: &str = ". For more databases: insic limits set NAME --databases 16";

/// The error reply of a command. Its `Display` is the whole reply, with the code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// What callers decide by.
    pub kind: ErrorKind,
    /// The reply after its code.
    pub text: Cow<'static, str>,
}

/// The kind of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The command is invalid as sent, or for the data that it found.
    Invalid,
    /// A key, a value, the command or its reply exceeds a bound that Redis does not have.
    TooLarge,
    /// Redis would execute the command, but InsiDB has no such key, channel or database, or no such command for scripts.
    Unsupported,
    /// An unknown command that clients send when they connect, to learn what the server supports.
    Probe,
    /// The key holds another type.
    WrongType,
    /// The caller's rights do not cover a key or a channel.
    NotPermitted,
    /// The node has no script with that digest.
    NoScript,
    /// The stream has no such consumer group.
    NoGroup,
    /// The stream has such a consumer group already.
    BusyGroup,
    /// A string begins as a HyperLogLog, and is damaged.
    InvalidObject,
    /// `HELLO` has named an unknown version of the protocol.
    NoProtocol,
    /// A client of Redis Cluster has asked for the master, and there is none.
    ClusterDown,
    /// `EXEC` has discarded its transaction.
    Discarded,
    /// A limit has stopped the whole transaction, which has no effect.
    Stopped,
    /// As [`ErrorKind::Stopped`], for too many members of a collection. A trim can then go in portions.
    TooManyMembers,
    /// The transaction cannot run now, and has no effect.
    Overloaded,
    /// As [`ErrorKind::Overloaded`], for want of memory. The node tries it again.
    LacksMemory {
        /// Whether it is the node's budget that is used up, and not the limit on memory for computing.
        is_budget: bool,
    },
    /// The caller's API key has ended while the transaction ran. It has no effect.
    NoAuth,
    /// The store is damaged, or the node has a bug. The text is meant for the node's log.
    Fault,
}

impl ErrorKind {
    /// The first word of the reply, by which Redis clients classify errors.
    pub fn code(self) -> &'static str {
        match self {
            Self::Invalid
            | Self::TooLarge
            | Self::Unsupported
            | Self::Probe
            | Self::Stopped
            | Self::LacksMemory { .. }
            | Self::TooManyMembers
            | Self::Overloaded
            | Self::Fault => "ERR",
            Self::NoAuth => "NOAUTH",
            Self::WrongType => "WRONGTYPE",
            Self::NotPermitted => "NOPERM",
            Self::NoGroup => "NOGROUP",
            Self::BusyGroup => "BUSYGROUP",
            Self::InvalidObject => "INVALIDOBJ",
            Self::NoScript => "NOSCRIPT",
            Self::NoProtocol => "NOPROTO",
            Self::ClusterDown => "CLUSTERDOWN",
            Self::Discarded => "EXECABORT",
        }
    }
}

const TOO_MUCH: &str = "too many keys or bytes for one command or transaction: send several. The limits are 10000 keys and three \
                        times max_value_size; nothing was done";

#[expect(missing_docs, reason = "the texts say it")]
impl Error {
    pub const SYNTAX: Self = Self::text("syntax error");
    pub const NOT_AN_INTEGER: Self = Self::text("value is not an integer or out of range");
    pub const NOT_A_FLOAT: Self = Self::text("value is not a valid float");
    pub const NOT_FINITE: Self = Self::text("increment would produce NaN or Infinity");
    pub const OVERFLOW: Self = Self::text("increment or decrement would overflow");
    pub const NO_SUCH_KEY: Self = Self::text("no such key");
    pub const REPLY_TOO_LARGE: Self = Self::too_large("the reply would be over 16 MiB: ask for less at a time");
    pub const TOO_MUCH_AT_ONCE: Self = Self::too_large(TOO_MUCH);
    pub const TWO_DATABASES: Self = Self::text(
        "a transaction writes to one database, and watches keys of that one only; nothing was done. The databases of one \
         store count as one",
    );
    pub const WRONG_TYPE: Self =
        Self::new(ErrorKind::WrongType, "Operation against a key holding the wrong kind of value");
    pub const NOT_PERMITTED: Self =
        Self::new(ErrorKind::NotPermitted, "the rights of this API key do not cover that key or pattern");
    pub const NO_SCRIPT: Self = Self::new(ErrorKind::NoScript, "No matching script. Please use EVAL.");

    pub const TOO_MANY_CHANGES: Self = Self::new(
        ErrorKind::TooManyMembers,
        "too many members: a command, transaction or script changes at most 100000, with three times max_value_size; \
         nothing was done. Work in smaller ranges. LINSERT and LREM also move the elements up to the nearer end",
    );
    pub const WALK_TOO_LONG: Self = Self::new(
        ErrorKind::TooManyMembers,
        "reading the members took too long; nothing was done. Work in smaller ranges, or page with HSCAN, SSCAN or ZSCAN",
    );
    pub const TOO_LONG: Self =
        Self::stopped("the command or transaction took too long; nothing was done. Split it, or page with SCAN");
    pub const TOO_MANY_DELETES: Self = Self::stopped(
        "too many keys: a transaction or script deletes at most 100000, with 16 MiB of names; nothing was done. \
         DEL and FLUSHDB on their own delete more",
    );
    pub const TRANSACTION_TOO_LARGE: Self = Self::stopped(TOO_MUCH);
    pub const OVER_CAPACITY: Self = Self::stopped(
        "too many keys or bytes for one command or transaction: send several. With patience the limits are 200000 commands or keys, \
         600000 changed members and 48 MiB; nothing was done",
    );
    pub const SCRIPT_TOO_LONG: Self = Self::stopped("the script took too long and was stopped; nothing was done");
    pub const SCRIPT_TOO_LARGE: Self =
        Self::stopped("the script took too much memory and was stopped; nothing was done");
    pub const SCRIPT_REPLY_TOO_LARGE: Self = Self::stopped("the script's reply would be over 16 MiB; nothing was done");
}

impl Error {
    /// An error with a fixed text.
    pub const fn new(kind: ErrorKind, text: &'static str) -> Self {
        Self { kind, text: Cow::Borrowed(text) }
    }

    /// An [`ErrorKind::Invalid`] with a fixed text.
    pub const fn text(text: &'static str) -> Self {
        Self::new(ErrorKind::Invalid, text)
    }

    /// An [`ErrorKind::TooLarge`] with a fixed text.
    pub const fn too_large(text: &'static str) -> Self {
        Self::new(ErrorKind::TooLarge, text)
    }

    /// Converts the error of a key or value that may have `bytes_max` bytes.
    pub fn within(bytes_max: usize) -> impl Fn(Invalid) -> Self {
        move |invalid| {
            let text = format!("{invalid}: the limit is {bytes_max} bytes (max_value_size)");
            match invalid {
                Invalid::EmptyKey => invalid.into(),
                Invalid::KeyTooLarge => Self::of(ErrorKind::TooLarge, text),
                Invalid::ValueTooLarge => Self::over(text, bytes_max),
            }
        }
    }

    /// The error of something that a tenant's limit on values refuses. It says how to lift the limit, if that can be higher.
    pub fn over(text: String, value_bytes_max: usize) -> Self {
        let can_rise = value_bytes_max < state::bounds::VALUE_BYTES_MAX_LIMIT;
        let advice = if can_rise { LARGER_VALUES } else { "" };
        Self::of(ErrorKind::TooLarge, text + advice)
    }

    /// Says that the transaction was undone. Advice on a limit stays last, because programs may match the text before it.
    pub(crate) fn add_that_nothing_was_done(&mut self) {
        let bare = [LARGER_VALUES, MORE_DATABASES].iter().find_map(|advice| self.text.find(advice));
        let at = bare.unwrap_or(self.text.len());
        self.text.to_mut().insert_str(at, "; nothing was done");
    }

    const fn stopped(text: &'static str) -> Self {
        Self::new(ErrorKind::Stopped, text)
    }

    /// An error with this text.
    pub fn of(kind: ErrorKind, text: String) -> Self {
        Self { kind, text: text.into() }
    }

    /// An [`ErrorKind::Invalid`] with this text.
    pub fn invalid(text: String) -> Self {
        Self::of(ErrorKind::Invalid, text)
    }

    /// The error for a wrong number of arguments. `name` is the command's full name.
    pub fn arity(name: &str) -> Self {
        Self::invalid(format!("wrong number of arguments for '{name}' command"))
    }

    /// The error for a subcommand whose options do not fit.
    pub(crate) fn subcommand(args: &[&[u8]]) -> Self {
        let (name, subcommand) = (String::from_utf8_lossy(args[0]).to_uppercase(), String::from_utf8_lossy(args[1]));
        Self::invalid(format!("unknown subcommand or wrong number of arguments for '{subcommand}'. Try {name} HELP."))
    }

    /// Whether the command has failed without a change, so that its transaction is intact and a script can catch the error.
    pub fn fails_alone(&self) -> bool {
        use ErrorKind::{Fault, LacksMemory, NoAuth, Overloaded, Stopped, TooManyMembers};
        !matches!(self.kind, Stopped | TooManyMembers | Overloaded | LacksMemory { .. } | NoAuth | Fault)
    }

    /// Whether Redis would have executed the command. No client expects such an error, so it undoes the whole `EXEC`, and a
    /// script that does not catch it.
    pub fn is_own_bound(&self) -> bool {
        matches!(self.kind, ErrorKind::TooLarge | ErrorKind::Unsupported)
    }

    /// Whether the error becomes one of the replies of an `EXEC`, whose other commands take effect.
    pub fn spares_transaction(&self) -> bool {
        self.fails_alone() && !self.is_own_bound()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.kind.code(), self.text)
    }
}

impl From<Invalid> for Error {
    fn from(error: Invalid) -> Self {
        let kind = match error {
            Invalid::EmptyKey => ErrorKind::Unsupported,
            Invalid::KeyTooLarge | Invalid::ValueTooLarge => ErrorKind::TooLarge,
        };
        Self { kind, text: error.to_string().into() }
    }
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        Self { kind: ErrorKind::Fault, text: fault.to_string().into() }
    }
}

/// Why a command was aborted. Except after an error, its transaction runs again once it has what it needs.
#[derive(Debug, PartialEq, Eq)]
pub enum Abort {
    /// The command fails with this error.
    Error(Error),
    /// It needs a view of this store first.
    NeedsView(Store),
    /// It needs both views to show one moment. The next try relies on this store being unchanged for that moment.
    NeedsAlignment(Store),
    /// It has read a key that has expired by the leader's clock, but not yet by the time in the log.
    HasExpired(Store, Slot),
    /// It cannot commit together with earlier transactions.
    NeedsOwnBatch,
    /// It writes to another store than its batch does.
    OtherStore,
    /// It has turned out to be long, and its client does not wait long enough for that.
    NeedsTime,
    /// Its script writes, and was [tried as a read](crate::Work::only_reads).
    Writes,
    /// It would pop an element that a blocked client has waited for.
    Overtakes,
}

impl<E: Into<Error>> From<E> for Abort {
    fn from(error: E) -> Self {
        Self::Error(error.into())
    }
}
