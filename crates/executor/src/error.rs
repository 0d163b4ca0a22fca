//! Error replies, with the prefixes that Redis clients use to classify errors.
//!
//! Many clients automatically retry a command whose error begins with `MASTERDOWN`. So that prefix is used only when
//! the command was certainly not applied.

use std::borrow::Cow;

use commands::{ErrorKind, Part};
use fair::Wait;
use resp::reply::{Version, Writer};
use service::{ledger::Resource, stats::Refusal};
use state::{ids::Store, moves::Absence, outcome::Rejection};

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
    /// A delete or a trim in steps has failed halfway: the reply's text, and the refusal that has ended it.
    Unfinished(String, Option<Refusal>),
    /// An error from the service layer.
    Service(service::Error),
}

/// What a client or a node may do after an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Nothing was done, and the same command would fail again.
    Refused,
    /// Nothing was done, and a later attempt may succeed.
    TryAgain(Obstacle),
    /// The command may have been applied.
    Unknown,
}

/// What a further attempt waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The store has no leader, or the tenant is moving.
    Outage,
    /// The node, or the tenant's share of it, is busy.
    Overload,
    /// Other clients keep changing the same keys.
    Contention,
    /// A limit, or an unfinished upgrade. Only the client tries again.
    Limit,
    /// An earlier command of the pipeline. Only the client tries again.
    EarlierCommand,
}

impl Class {
    /// Whether the rest of the pipeline must be skipped, because the client may resend this command and all later ones.
    pub fn ends_pipeline(self) -> bool {
        matches!(self, Self::Unknown | Self::TryAgain(Obstacle::Outage | Obstacle::EarlierCommand))
    }
}

impl Error {
    /// The class of the error.
    pub fn class(&self) -> Class {
        use service::Error::*;
        Class::TryAgain(match self {
            Self::Service(OutcomeUnknown) | Self::Unfinished(..) => return Class::Unknown,
            Self::Service(NoLeader | NoQuorum | Redirect(_) | Absent(Absence::Arriving | Absence::Frozen)) => {
                Obstacle::Outage
            }
            Self::Service(Overloaded | Exhausted(_) | Fenced) => Obstacle::Overload,
            Self::Contended => Obstacle::Contention,
            Self::Command(commands::Error { kind: ErrorKind::Overloaded, .. })
            | Self::RateLimited
            | Self::Service(RateLimited(_) | AddressRateLimited(_) | UpgradeUnfinished(_)) => Obstacle::Limit,
            Self::Skipped => Obstacle::EarlierCommand,
            Self::Command(_)
            | Self::NoAuth
            | Self::WrongPass
            | Self::Service(Absent(Absence::Moved(_)) | Unauthorized | ApiKeyGone | ApiKeyNotFound | NotPermitted)
            | Self::Service(
                AddressForbidden | AddressUnnamed | ConnectionLimit(_) | MemoryFull | DiskFull | TooLarge(_),
            )
            | Self::Service(Refused { .. } | KeyNotFound | NotAnInteger | ClusterChangeRefused(_) | Internal(_)) => {
                return Class::Refused;
            }
        })
    }

    /// The same error for a client of HTTP.
    pub(crate) fn into_service(self) -> service::Error {
        match self {
            Self::Service(error) => error,
            Self::NoAuth => service::Error::Unauthorized,
            _ => service::Error::Overloaded,
        }
    }

    /// What an attempt has waited for that ends with this error.
    pub(crate) fn wait(&self) -> Option<Wait> {
        match (self, self.class()) {
            (Self::Service(service::Error::Absent(_)), Class::TryAgain(_)) => Some(Wait::Move),
            (Self::Service(service::Error::Exhausted(Resource::Memory)), _) => Some(Wait::Memory),
            (_, Class::TryAgain(Obstacle::Outage)) => Some(Wait::Leader),
            (Self::Service(service::Error::Exhausted(_)), _) => Some(Wait::Overload),
            _ => None,
        }
    }

    /// The error of a delete in steps. Once a step `has_begun`, no error may say that nothing was done.
    #[must_use]
    pub fn of_delete(self, has_begun: bool) -> Self {
        if !has_begun && self.class() != Class::Unknown {
            return self;
        }
        let text = format!("outcome unknown: keys may have been deleted ({}); send the command again", self.cause());
        Self::Unfinished(text, self.refusal())
    }

    /// The error of a trim that has removed members, and has then failed for this [cause](Error::cause).
    pub fn of_trim(cause: &str, refusal: Option<Refusal>) -> Self {
        let text = format!("outcome unknown: some members have been removed ({}); check what is left", reason(cause));
        Self::Unfinished(text, refusal)
    }

    /// How another error names this one as its cause.
    pub fn cause(&self) -> String {
        self.log();
        if self.class() == Class::Unknown { "no answer from the leader".into() } else { reason(&self.to_text()).into() }
    }

    /// The reason under which the tenant's statistics count this error, if it is a refusal.
    pub fn refusal(&self) -> Option<Refusal> {
        use service::Error as Service;
        Some(match self {
            Self::Command(error) => match error.kind {
                // Clients provoke these on purpose.
                ErrorKind::NoScript | ErrorKind::BusyGroup | ErrorKind::Probe => return None,
                ErrorKind::NotPermitted => Refusal::Forbidden,
                ErrorKind::TooLarge | ErrorKind::Stopped | ErrorKind::TooManyMembers => Refusal::TooLarge,
                ErrorKind::Invalid
                | ErrorKind::Unsupported
                | ErrorKind::NoGroup
                | ErrorKind::InvalidObject
                | ErrorKind::WrongType
                | ErrorKind::NoProtocol
                | ErrorKind::Discarded => Refusal::Invalid,
                ErrorKind::Overloaded | ErrorKind::LacksMemory { .. } => Refusal::Overloaded,
                ErrorKind::Fault | ErrorKind::ClusterDown => Refusal::Unavailable,
                ErrorKind::NoAuth => return None,
            },
            // An expired API key is counted where it is checked.
            Self::NoAuth | Self::WrongPass => return None,
            Self::Service(Service::NotPermitted) => Refusal::Forbidden,
            Self::Service(Service::TooLarge(_)) => Refusal::TooLarge,
            Self::RateLimited => Refusal::RateLimited,
            Self::Unfinished(_, refusal) => return *refusal,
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

    /// Writes the reply to a command, which may be an `EXEC` that `is_watching` keys. That `EXEC` has ended the watch,
    /// so its reply must never prompt a client to resend the transaction unguarded.
    pub fn write_for(&self, is_watching: bool, reply: &mut Writer<'_>) {
        self.log();
        if is_watching && matches!(self.class(), Class::TryAgain(_)) {
            let (text, advice) = (self.to_text(), "nothing was done, start again with WATCH");
            reply.error("EXECABORT", format!("Transaction discarded because of: {}; {advice}", reason(&text)));
        } else {
            let (code, text) = self.describe();
            reply.error(code, text);
        }
    }

    /// A part of a step whose reply is this error.
    pub fn to_part(&self) -> Part {
        let mut reply = Vec::new();
        self.write_for(false, &mut Writer::new(&mut reply, Version::default()));
        Part::Answered(reply)
    }

    fn log(&self) {
        if let Self::Service(service::Error::Internal(reason)) = self {
            tracing::error!(reason, "a Redis command failed");
        }
    }

    /// The reply's code and text.
    pub fn to_text(&self) -> String {
        let (code, text) = self.describe();
        format!("{code} {text}")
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
            Self::Unfinished(text, _) => ("ERR", text.clone().into()),
            Self::Service(error) => describe_service(error),
        }
    }
}

const MASTERDOWN: &str = "MASTERDOWN";
/// Released versions of `insic bench` recognize this error by its first seven words.
const OVERLOADED: &str = "the node has too much in hand (it is overloaded); nothing was done, try again shortly";
/// Clients recognize this text of Redis.
const TOO_MANY_CLIENTS: &str = "max number of clients reached";

/// A reply without the advice after `;`, which would be wrong in an error that quotes it.
fn reason(reply: &str) -> &str {
    reply.split(';').next().unwrap_or_default()
}

fn describe_command(error: &commands::Error) -> (&'static str, Cow<'static, str>) {
    (error.kind.code(), error.text.clone())
}

pub(crate) fn describe_service(error: &service::Error) -> (&'static str, Cow<'static, str>) {
    let (code, text) = match error {
        service::Error::NoLeader | service::Error::Redirect(_) => {
            (MASTERDOWN, "no leader is known; nothing was done, try again shortly")
        }
        service::Error::Absent(Absence::Arriving | Absence::Frozen) => (
            MASTERDOWN,
            "the API key is moving between clusters; nothing was done, try again shortly. The new tenant of a restore gets this too, until it has its data",
        ),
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
            "the node's cache memory is full; nothing was done. Its limits are cache_bytes_max and cache_overhead_bytes_max, which `memory` sizes",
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
        service::Error::Exhausted(Resource::Memory | Resource::CommitBytes) => {
            return ("ERR", format!("{OVERLOADED}. The node's `memory` is full, or this API key's share of it").into());
        }
        service::Error::Exhausted(resource) => {
            return ("ERR", format!("{OVERLOADED}. This API key has used its share of {}", resource.limit()).into());
        }
        service::Error::TooLarge(text) => return ("ERR", text.clone().into()),
        service::Error::UpgradeUnfinished(laggard) => {
            return ("ERR", format!("{laggard}; nothing was done, try again when every node runs this release").into());
        }
        service::Error::Refused { rejection, store, .. } => return describe_rejection(rejection, *store),
        service::Error::NotPermitted => return describe_command(&commands::Error::NOT_PERMITTED),
        service::Error::KeyNotFound => return describe_command(&commands::Error::NO_SUCH_KEY),
        service::Error::NotAnInteger => return describe_command(&commands::Error::NOT_AN_INTEGER),
        service::Error::ApiKeyNotFound | service::Error::ClusterChangeRefused(_) | service::Error::Internal(_) => {
            ("ERR", "internal error: the node's log has the reason")
        }
    };
    (code, text.into())
}

fn describe_rejection(rejection: &Rejection, store: Store) -> (&'static str, Cow<'static, str>) {
    match rejection {
        Rejection::QuotaExceeded { used_bytes, quota_bytes } => {
            let remedy = match store {
                Store::Values => {
                    "Delete keys in the Value Store, or raise its quota with `insic limits set NAME --bytes-on-disk SIZE`. One that follows the disk needs a larger volume"
                }
                Store::Cache => {
                    "Delete keys in the Cache, or give it more with `insic limits set NAME --bytes-in-memory SIZE`, or `--cache-when-full evict`"
                }
            };
            let text =
                format!("quota exceeded: {used_bytes} of {quota_bytes} bytes are used; nothing was done. {remedy}");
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
            ErrorKind::LacksMemory { is_budget } => {
                service::Error::Exhausted(if is_budget { Resource::Memory } else { Resource::WorkBytes }).into()
            }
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

#[cfg(test)]
mod tests {
    use resp::cause::Cause;

    use super::Error;

    /// An import has only the text of a node's error, so a new wording must keep its cause.
    #[test]
    fn the_errors_of_a_node_are_recognized() {
        for (error, cause) in [
            (Error::RateLimited, Cause::RateLimited),
            (Error::RateLimited.of_delete(true), Cause::OutcomeUnknown),
            (Error::Contended, Cause::TryAgain),
            (service::Error::NoQuorum.into(), Cause::NoLeader),
            (service::Error::Overloaded.into(), Cause::Overloaded),
            (service::Error::OutcomeUnknown.into(), Cause::OutcomeUnknown),
            (commands::Error::SCRIPT_TOO_LONG.into(), Cause::TryAgain),
            (commands::Error::REPLY_TOO_LARGE.into(), Cause::ReplyTooLarge),
        ] {
            assert_eq!(Cause::of(&error.to_text()), Some(cause), "{error:?}");
        }
    }
}
