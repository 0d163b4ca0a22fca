//! Error replies, with the prefixes that Redis clients use to classify errors.
//!
//! Many clients automatically retry a command whose error begins with `MASTERDOWN`. So that prefix is used only when
//! the command was certainly not applied.

use std::borrow::Cow;

use resp::reply::Writer;
use service::stats::Refusal;
use state::{kv, moves::Absence, outcome::Rejection};

/// Why a command failed.
#[derive(Debug)]
pub(super) enum Error {
    /// The command is invalid as sent, for the data that it found, or for the caller's rights. Inside `EXEC` or a
    /// script only this command fails. Holds the error prefix and the message.
    Invalid(&'static str, Cow<'static, str>),
    /// A script or command was aborted. Neither it nor its enclosing transaction took effect.
    Stopped(&'static str),
    /// The client has not authenticated, or its API key is not valid any more.
    NoAuth,
    /// `AUTH` or `HELLO` was given an invalid API key, or an operator's key.
    WrongPass,
    /// The rate limit of the scope or of the client's address is exceeded.
    RateLimited,
    /// Not applied: every attempt conflicted with concurrent writes to the same keys.
    Contended,
    /// Not applied: an earlier command of the pipeline failed, and the client may resend both.
    Skipped,
    /// `DEL` or `FLUSHDB` failed for the wrapped reason, and may have deleted some or all of its keys.
    DeleteUnfinished(Box<Self>),
    /// An error from the service layer.
    Service(service::Error),
}

impl Error {
    pub(super) const SYNTAX: Self = Self::text("syntax error");
    pub(super) const NOT_AN_INTEGER: Self = Self::text("value is not an integer or out of range");
    pub(super) const NOT_A_FLOAT: Self = Self::text("value is not a valid float");
    pub(super) const OVERFLOW: Self = Self::text("increment or decrement would overflow");
    pub(super) const NO_SUCH_KEY: Self = Self::text("no such key");
    pub(super) const REPLY_TOO_LARGE: Self = Self::text("the reply would be over 16 MiB: ask for less at a time");
    pub(super) const WRONG_TYPE: Self = Self::Invalid(WRONGTYPE.0, Cow::Borrowed(WRONGTYPE.1));
    pub(super) const TOO_MANY_CHANGES: Self = Self::Stopped(
        "too many members: a command, transaction or script changes at most 100000, with three times max_value_size; \
         nothing was done. Work in smaller ranges. LINSERT and LREM also move the elements up to the nearer end",
    );
    pub(super) const WALK_TOO_LONG: Self = Self::Stopped(
        "reading the members took too long; nothing was done. Work in smaller ranges, or page with HSCAN, SSCAN or ZSCAN",
    );
    pub(super) const TOO_MUCH_AT_ONCE: Self =
        Self::text("too many keys or bytes for one command or transaction: send several");
    pub(super) const TOO_MANY_DELETES: Self = Self::Stopped(
        "too many keys: a transaction or script deletes at most 100000, with 16 MiB of names; nothing was done. \
         DEL and FLUSHDB on their own delete more",
    );
    pub(super) const TWO_DATABASES: Self =
        Self::text("a transaction writes to one database, and watches keys of that one only");

    pub(super) const NO_SCRIPT: Self = Self::Invalid("NOSCRIPT", Cow::Borrowed("No matching script. Please use EVAL."));
    pub(super) const READONLY_SCRIPT: Self = Self::text("Write commands are not allowed from read-only scripts.");
    pub(super) const NOT_PERMITTED: Self = Self::Invalid(NOPERM.0, Cow::Borrowed(NOPERM.1));
    pub(super) const SCRIPT_TOO_LONG: Self =
        Self::Stopped("the script took too long and was stopped; nothing was done");
    pub(super) const SCRIPT_TOO_LARGE: Self =
        Self::Stopped("the script took too much memory and was stopped; nothing was done");
    pub(super) const TRANSACTION_TOO_LARGE: Self =
        Self::Stopped("too many keys or bytes for one command or transaction: send several");
    pub(super) const SCRIPT_REPLY_TOO_LARGE: Self =
        Self::Stopped("the script's reply would be over 16 MiB; nothing was done");

    /// `-ERR` with a fixed text.
    pub(super) const fn text(text: &'static str) -> Self {
        Self::Invalid("ERR", Cow::Borrowed(text))
    }

    /// `-ERR` with this text.
    pub(super) fn invalid(text: String) -> Self {
        Self::Invalid("ERR", text.into())
    }

    /// The error for a wrong number of arguments. `name` is the command's full name.
    pub(super) fn arity(name: &str) -> Self {
        Self::invalid(format!("wrong number of arguments for '{name}' command"))
    }

    /// The error for a command that is larger than `bytes_max`.
    pub(super) fn too_large(bytes_max: usize, value_bytes_max: usize) -> Self {
        Self::invalid(format!(
            "{COMMAND_TOO_LARGE} {bytes_max} bytes: a value may have {value_bytes_max} bytes (max_value_size), \
             and a long list of keys must be split"
        ))
    }

    /// The error for an invalid expire time in the command `name`.
    pub(super) fn expire_time(name: &str) -> Self {
        Self::invalid(format!("invalid expire time in '{name}' command"))
    }

    /// Whether the rest of the pipeline must be skipped, because the client may resend this command and all later ones.
    pub(super) fn ends_pipeline(&self) -> bool {
        self.is_outcome_unknown() || self.cause().describe().0 == MASTERDOWN
    }

    /// Whether the command may have been applied.
    pub(super) fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::Service(service::Error::OutcomeUnknown) | Self::DeleteUnfinished(_))
    }

    /// The error itself, or the one that it wraps.
    pub(super) fn cause(&self) -> &Self {
        if let Self::DeleteUnfinished(cause) = self { cause } else { self }
    }

    /// The reason under which the tenant's statistics count this error, if it is a refusal.
    pub(super) fn refusal(&self) -> Option<Refusal> {
        use service::Error as Service;
        let is_too_large = |text: &str| text.starts_with(COMMAND_TOO_LARGE) || text.ends_with("is too large");
        Some(match self {
            // Clients provoke NOSCRIPT on purpose. An expired API key is counted where it is checked.
            Self::Invalid("NOSCRIPT", _) | Self::NoAuth | Self::WrongPass => return None,
            Self::Invalid("NOPERM", _) | Self::Service(Service::NotPermitted) => Refusal::Forbidden,
            Self::Invalid(_, text) if is_too_large(text) => Refusal::TooLarge,
            Self::Stopped(_) => Refusal::TooLarge,
            Self::RateLimited => Refusal::RateLimited,
            Self::DeleteUnfinished(cause) => return cause.refusal(),
            Self::Contended | Self::Service(Service::Overloaded | Service::Fenced) => Refusal::Overloaded,
            Self::Service(Service::DiskFull | Service::MemoryFull) => Refusal::NodeFull,
            Self::Service(Service::Refused {
                rejection: Rejection::QuotaExceeded { .. } | Rejection::TooManyMembers { .. },
                ..
            }) => Refusal::QuotaExceeded,
            Self::Invalid(..) | Self::Service(Service::Refused { .. } | Service::NotAnInteger) => Refusal::Invalid,
            Self::Skipped | Self::Service(_) => Refusal::Unavailable,
        })
    }

    /// Whether nothing was done and an immediate retry may succeed.
    pub(super) fn is_transient(&self) -> bool {
        use service::Error::{Absent, Fenced, NoLeader, NoQuorum, Overloaded};
        matches!(self, Self::Service(NoLeader | NoQuorum | Overloaded | Fenced | Absent(Absence::Frozen)))
    }

    /// Writes the reply to a command, which may be an `EXEC` that `is_watching` keys. That `EXEC` has ended the watch,
    /// so its reply must never prompt a client to resend the transaction unguarded.
    pub(super) fn write_for(&self, is_watching: bool, reply: &mut Writer<'_>) {
        let invites_retry = self.is_transient()
            || matches!(
                self,
                Self::Skipped
                    | Self::RateLimited
                    | Self::Contended
                    | Self::Service(service::Error::Redirect(_) | service::Error::UpgradeUnfinished(_))
            );
        if is_watching && invites_retry {
            let advice = "nothing was done, start again with WATCH";
            reply.error("EXECABORT", format!("Transaction discarded because of: {}; {advice}", self.reason()));
        } else {
            self.write(reply);
        }
    }

    /// Writes the reply.
    pub(super) fn write(&self, reply: &mut Writer<'_>) {
        if let Self::Service(service::Error::Internal(reason)) = self.cause() {
            tracing::error!(reason, "a Redis command failed");
        }
        let (code, text) = self.describe();
        reply.error(code, text);
    }

    /// The reply's text, as scripts see it.
    pub(super) fn to_text(&self) -> String {
        let (code, text) = self.describe();
        format!("{code} {text}")
    }

    /// The reply's text without the advice after `;`, which would be wrong for an error that wraps this one.
    fn reason(&self) -> String {
        self.to_text().split(';').next().unwrap_or_default().to_owned()
    }

    fn describe(&self) -> (&'static str, Cow<'static, str>) {
        match self {
            Self::Invalid(code, text) => (code, text.clone()),
            Self::Stopped(text) => ("ERR", (*text).into()),
            Self::NoAuth => ("NOAUTH", "Authentication required.".into()),
            Self::WrongPass => ("WRONGPASS", "invalid username-password pair or user is disabled.".into()),
            Self::RateLimited => ("ERR", "rate limit exceeded".into()),
            Self::Contended => ("ERR", "other clients keep changing the same keys; nothing was done, try again".into()),
            Self::Skipped => {
                (MASTERDOWN, "an earlier command of this pipeline failed; nothing was done, try again shortly".into())
            }
            Self::DeleteUnfinished(cause) => {
                let reason =
                    if cause.is_outcome_unknown() { "no answer from the leader".into() } else { cause.reason() };
                (
                    "ERR",
                    format!("outcome unknown: keys may have been deleted ({reason}); send the command again").into(),
                )
            }
            Self::Service(error) => describe_service(error),
        }
    }
}

const COMMAND_TOO_LARGE: &str = "the command is over";
const MASTERDOWN: &str = "MASTERDOWN";
const WRONGTYPE: (&str, &str) = ("WRONGTYPE", "Operation against a key holding the wrong kind of value");
const NOPERM: (&str, &str) = ("NOPERM", "the rights of this API key do not cover that key or pattern");

fn describe_service(error: &service::Error) -> (&'static str, Cow<'static, str>) {
    let (code, text) = match error {
        service::Error::NoLeader | service::Error::Redirect(_) => {
            (MASTERDOWN, "no leader is known; nothing was done, try again shortly")
        }
        service::Error::Absent(Absence::Arriving | Absence::Frozen) => {
            (MASTERDOWN, "the API key is moving between clusters; nothing was done, try again shortly")
        }
        // Cluster clients would parse the prefix `MOVED` as a slot and an address.
        service::Error::Absent(Absence::Moved(urls)) => {
            let text = format!(
                "the API key has moved to the cluster at {}; nothing was done, connect to its Redis port",
                urls.join(",")
            );
            return ("ERR", text.into());
        }
        service::Error::NoQuorum => (MASTERDOWN, "the leader cannot reach a majority; nothing was done"),
        service::Error::OutcomeUnknown => ("ERR", "outcome unknown: the write may have been done"),
        service::Error::MemoryFull => ("OOM", "the node's cache memory is full; nothing was done"),
        service::Error::DiskFull => ("MISCONF", "the disk of the node is full; nothing was done, and reads go on"),
        service::Error::AddressForbidden | service::Error::AddressUnnamed => {
            ("ERR", "This address may not use this node (see permitted_ips)")
        }
        service::Error::RateLimited(_) | service::Error::AddressRateLimited(_) => return Error::RateLimited.describe(),
        service::Error::Unauthorized | service::Error::ApiKeyGone => ("NOAUTH", "Authentication required."),
        service::Error::Overloaded | service::Error::Fenced => {
            // Released versions of `insic bench` recognize this error by its first seven words.
            ("ERR", "the node has too much in hand (it is overloaded); nothing was done, try again shortly")
        }
        service::Error::UpgradeUnfinished(laggard) => {
            return ("ERR", format!("{laggard}; nothing was done, try again when every node runs this release").into());
        }
        service::Error::Refused { rejection, .. } => return describe_rejection(rejection),
        service::Error::NotPermitted => NOPERM,
        service::Error::KeyNotFound => ("ERR", "no such key"),
        service::Error::NotAnInteger => ("ERR", "value is not an integer or out of range"),
        service::Error::ApiKeyNotFound | service::Error::ClusterChangeRefused(_) | service::Error::Internal(_) => {
            ("ERR", "internal error: the node's log has the reason")
        }
    };
    (code, text.into())
}

fn describe_rejection(rejection: &Rejection) -> (&'static str, Cow<'static, str>) {
    match rejection {
        Rejection::QuotaExceeded { used_bytes, quota_bytes } => {
            let text = format!("quota exceeded: {used_bytes} of {quota_bytes} bytes are used; nothing was done");
            ("OOM", text.into())
        }
        Rejection::WrongType => (WRONGTYPE.0, WRONGTYPE.1.into()),
        Rejection::TooManyMembers { .. } => ("OOM", format!("{rejection}; nothing was done").into()),
        Rejection::NotAnInteger => ("ERR", "value is not an integer or out of range".into()),
        Rejection::SumOutOfRange => ("ERR", "increment or decrement would overflow".into()),
        rejection => ("ERR", format!("{rejection}; nothing was done").into()),
    }
}

impl From<service::Error> for Error {
    fn from(error: service::Error) -> Self {
        match error {
            service::Error::Unauthorized => Self::NoAuth,
            service::Error::RateLimited(_) | service::Error::AddressRateLimited(_) => Self::RateLimited,
            error => Self::Service(error),
        }
    }
}

impl From<kv::Invalid> for Error {
    fn from(error: kv::Invalid) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<state::Fault> for Error {
    fn from(fault: state::Fault) -> Self {
        Self::Service(fault.into())
    }
}
