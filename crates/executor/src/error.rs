//! Error replies, with the prefixes that Redis clients use to classify errors.
//!
//! Many clients automatically retry a command whose error begins with `MASTERDOWN`. So that prefix is used only when
//! the command was certainly not applied.

use std::borrow::Cow;

use commands::{ErrorKind, Part};
use resp::reply::{Version, Writer};
use service::{ledger::Resource, stats::Refusal};
use state::{moves::Absence, outcome::Rejection};

/// Why a command failed.
#[derive(Debug)]
pub enum Error {
    /// The command has failed for its arguments, its data or its size.
    Command(commands::Error),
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
    /// A trim in portions failed for the wrapped reason, and has removed some or all of its members.
    TrimUnfinished(Box<Self>),
    /// An error from the service layer.
    Service(service::Error),
}

impl Error {
    /// Whether the rest of the pipeline must be skipped, because the client may resend this command and all later ones.
    pub fn ends_pipeline(&self) -> bool {
        self.is_outcome_unknown() || self.cause().describe().0 == MASTERDOWN
    }

    /// Whether only this command fails, and the commands around it are not concerned.
    pub fn fails_alone(&self) -> bool {
        matches!(self, Self::Command(error) if error.fails_alone())
    }

    /// As [`commands::Error::spares_transaction`].
    pub fn spares_transaction(&self) -> bool {
        matches!(self, Self::Command(error) if error.spares_transaction())
    }

    /// Whether the command may have been applied.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(
            self,
            Self::Service(service::Error::OutcomeUnknown) | Self::DeleteUnfinished(_) | Self::TrimUnfinished(_)
        )
    }

    /// The error itself, or the one that it wraps.
    fn cause(&self) -> &Self {
        if let Self::DeleteUnfinished(cause) | Self::TrimUnfinished(cause) = self { cause } else { self }
    }

    /// The reason under which the tenant's statistics count this error, if it is a refusal.
    pub fn refusal(&self) -> Option<Refusal> {
        use service::Error as Service;
        Some(match self {
            Self::Command(error) => match error.kind {
                // Clients provoke these on purpose.
                ErrorKind::NoScript | ErrorKind::BusyGroup | ErrorKind::Probe => return None,
                ErrorKind::NotPermitted => Refusal::Forbidden,
                ErrorKind::TooLarge | ErrorKind::Stopped => Refusal::TooLarge,
                ErrorKind::Invalid
                | ErrorKind::Unsupported
                | ErrorKind::NoGroup
                | ErrorKind::InvalidObject
                | ErrorKind::WrongType
                | ErrorKind::NoProtocol
                | ErrorKind::Discarded => Refusal::Invalid,
                ErrorKind::Overloaded => Refusal::Overloaded,
                ErrorKind::Fault => Refusal::Unavailable,
                ErrorKind::NoAuth => return None,
            },
            // An expired API key is counted where it is checked.
            Self::NoAuth | Self::WrongPass => return None,
            Self::Service(Service::NotPermitted) => Refusal::Forbidden,
            Self::Service(Service::TooLarge(_)) => Refusal::TooLarge,
            Self::RateLimited => Refusal::RateLimited,
            Self::DeleteUnfinished(cause) | Self::TrimUnfinished(cause) => return cause.refusal(),
            Self::Contended
            | Self::Service(
                Service::Overloaded | Service::Exhausted(_) | Service::ConnectionLimit(_) | Service::Fenced,
            ) => Refusal::Overloaded,
            Self::Service(Service::DiskFull | Service::MemoryFull) => Refusal::NodeFull,
            Self::Service(Service::Refused {
                rejection: Rejection::QuotaExceeded { .. } | Rejection::TooManyMembers { .. },
                ..
            }) => Refusal::QuotaExceeded,
            Self::Service(Service::Refused { .. } | Service::NotAnInteger) => Refusal::Invalid,
            Self::Skipped | Self::Service(_) => Refusal::Unavailable,
        })
    }

    /// Whether nothing was done and an immediate retry may succeed.
    pub fn is_transient(&self) -> bool {
        use service::Error::{Absent, Exhausted, Fenced, NoLeader, NoQuorum, Overloaded};
        matches!(
            self,
            Self::Service(NoLeader | NoQuorum | Overloaded | Exhausted(_) | Fenced | Absent(Absence::Frozen))
        )
    }

    /// Writes the reply to a command, which may be an `EXEC` that `is_watching` keys. That `EXEC` has ended the watch,
    /// so its reply must never prompt a client to resend the transaction unguarded.
    pub fn write_for(&self, is_watching: bool, reply: &mut Writer<'_>) {
        let invites_retry = self.is_transient()
            || matches!(
                self,
                Self::Skipped
                    | Self::RateLimited
                    | Self::Contended
                    | Self::Command(commands::Error { kind: ErrorKind::Overloaded, .. })
                    | Self::Service(service::Error::Redirect(_) | service::Error::UpgradeUnfinished(_))
            );
        if is_watching && invites_retry {
            let advice = "nothing was done, start again with WATCH";
            reply.error("EXECABORT", format!("Transaction discarded because of: {}; {advice}", self.reason()));
        } else {
            self.write(reply);
        }
    }

    /// A part of a step whose reply is this error.
    pub fn to_part(&self) -> Part {
        let mut reply = Vec::new();
        self.write(&mut Writer::new(&mut reply, Version::default()));
        Part::Answered(reply)
    }

    /// Writes the reply.
    fn write(&self, reply: &mut Writer<'_>) {
        if let Self::Service(service::Error::Internal(reason)) = self.cause() {
            tracing::error!(reason, "a Redis command failed");
        }
        let (code, text) = self.describe();
        reply.error(code, text);
    }

    /// The reply's code and text.
    pub fn to_text(&self) -> String {
        let (code, text) = self.describe();
        format!("{code} {text}")
    }

    /// The reply's text without the advice after `;`, which would be wrong for an error that wraps this one.
    fn reason(&self) -> String {
        self.to_text().split(';').next().unwrap_or_default().to_owned()
    }

    fn describe(&self) -> (&'static str, Cow<'static, str>) {
        match self {
            Self::Command(error) => describe_command(error),
            Self::NoAuth => ("NOAUTH", "Authentication required.".into()),
            Self::WrongPass => ("WRONGPASS", "invalid username-password pair or user is disabled.".into()),
            Self::RateLimited => ("ERR", "rate limit exceeded".into()),
            Self::Contended => ("ERR", "other clients keep changing the same keys; nothing was done, try again".into()),
            Self::Skipped => {
                (MASTERDOWN, "an earlier command of this pipeline failed; nothing was done, try again shortly".into())
            }
            Self::DeleteUnfinished(cause) | Self::TrimUnfinished(cause) => {
                let reason =
                    if cause.is_outcome_unknown() { "no answer from the leader".into() } else { cause.reason() };
                let text = if matches!(self, Self::TrimUnfinished(_)) {
                    format!("outcome unknown: some members have been removed ({reason}); check what is left")
                } else {
                    format!("outcome unknown: keys may have been deleted ({reason}); send the command again")
                };
                ("ERR", text.into())
            }
            Self::Service(error) => describe_service(error),
        }
    }
}

const MASTERDOWN: &str = "MASTERDOWN";
/// Released versions of `insic bench` recognize this error by its first seven words.
const OVERLOADED: &str = "the node has too much in hand (it is overloaded); nothing was done, try again shortly";
/// Clients recognize this text of Redis.
const TOO_MANY_CLIENTS: &str = "max number of clients reached";

fn describe_command(error: &commands::Error) -> (&'static str, Cow<'static, str>) {
    (error.kind.code(), error.text.clone())
}

pub(crate) fn describe_service(error: &service::Error) -> (&'static str, Cow<'static, str>) {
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
        service::Error::MemoryFull => (
            "OOM",
            "the node's cache memory is full; nothing was done. Its limits are cache_bytes_max and cache_overhead_bytes_max",
        ),
        service::Error::DiskFull => ("MISCONF", "the disk of the node is full; nothing was done, and reads go on"),
        service::Error::AddressForbidden | service::Error::AddressUnnamed => {
            ("ERR", "This address may not use this node (see permitted_ips)")
        }
        service::Error::RateLimited(_) | service::Error::AddressRateLimited(_) => return Error::RateLimited.describe(),
        service::Error::Unauthorized | service::Error::ApiKeyGone => ("NOAUTH", "Authentication required."),
        service::Error::Fenced => ("ERR", OVERLOADED),
        service::Error::Overloaded => {
            let advice = "SLOWLOG shows whether it has waited for other commands of this API key";
            return ("ERR", format!("{OVERLOADED}. {advice}").into());
        }
        service::Error::Exhausted(Resource::Connections) => ("ERR", TOO_MANY_CLIENTS),
        service::Error::ConnectionLimit(max) => {
            return ("ERR", format!("{TOO_MANY_CLIENTS}: this API key may have {max} on each node; close one").into());
        }
        service::Error::Exhausted(resource) => {
            return ("ERR", format!("{OVERLOADED}. This API key has used its share of {}", resource.limit()).into());
        }
        service::Error::TooLarge(text) => return ("ERR", text.clone().into()),
        service::Error::UpgradeUnfinished(laggard) => {
            return ("ERR", format!("{laggard}; nothing was done, try again when every node runs this release").into());
        }
        service::Error::Refused { rejection, .. } => return describe_rejection(rejection),
        service::Error::NotPermitted => return describe_command(&commands::Error::NOT_PERMITTED),
        service::Error::KeyNotFound => return describe_command(&commands::Error::NO_SUCH_KEY),
        service::Error::NotAnInteger => return describe_command(&commands::Error::NOT_AN_INTEGER),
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
        Rejection::WrongType => describe_command(&commands::Error::WRONG_TYPE),
        Rejection::TooManyMembers { .. } => ("OOM", format!("{rejection}; nothing was done").into()),
        Rejection::NotAnInteger => describe_command(&commands::Error::NOT_AN_INTEGER),
        Rejection::SumOutOfRange => describe_command(&commands::Error::OVERFLOW),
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

impl From<commands::Error> for Error {
    fn from(error: commands::Error) -> Self {
        match error.kind {
            ErrorKind::Fault => Self::Service(service::Error::Internal(error.text.into_owned())),
            ErrorKind::NoAuth => Self::NoAuth,
            _ => Self::Command(error),
        }
    }
}

impl From<state::Fault> for Error {
    fn from(fault: state::Fault) -> Self {
        Self::Service(fault.into())
    }
}

/// Whether a write was refused because its condition does not hold.
pub fn is_failed_condition(error: &service::Error) -> bool {
    let service::Error::Refused { rejection, .. } = error else { return false };
    matches!(
        rejection,
        Rejection::KeyExists | Rejection::KeyAbsent | Rejection::ValueDiffers | Rejection::RevisionDiffers
    )
}
