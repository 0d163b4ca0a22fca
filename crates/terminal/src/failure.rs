//! Failures of `insic`: each has an exit code, a message and a hint.

use std::fmt;
use std::io;
use std::process::ExitCode;

use insidb_client::{Code, ConfigError, Error, RateLimit};
use serde::Serialize;

use crate::{escape, output};

/// The exit codes, which scripts rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Done.
    Done = 0,
    /// The key is absent, a condition does not hold, or the user did not confirm.
    Negative = 1,
    /// Wrong usage or settings.
    Usage = 2,
    /// Refused: API key, permission, quota or rate limit.
    Refused = 3,
    /// No answer, or the outcome is unknown.
    Unknown = 4,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// One of a node's two HTTP listeners.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Listener {
    /// The one at `--url`.
    Public,
    /// The one at `--admin-url`.
    Private,
}

/// A failure of a command. Messages never contain an API key.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The SDK's error.
    #[error(transparent)]
    Client(#[from] Error),
    /// The SDK's error in a command that did not finish, and has a better hint than the error's code.
    #[error("{0}")]
    Unfinished(Error, &'static str),
    /// A failure with its own exit code, such as a usage error, a lost lock or a damaged backup.
    #[error("{message}")]
    Unserved {
        /// The cause.
        message: String,
        /// The next step.
        hint: Option<String>,
        /// The exit code.
        exit: Exit,
    },
    /// The refusal of a Redis server that will be ready later, and a hint.
    #[error("{0}")]
    NotReady(String, &'static str),
    /// Writing to standard output failed.
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::Client(error.into())
    }
}

/// A failure as `--json` prints it.
#[derive(Serialize)]
struct Report<'a> {
    error: ReportBody<'a>,
}

#[derive(Serialize)]
struct ReportBody<'a> {
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<Code>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_seconds: Option<u64>,
    exit: u8,
}

impl Failure {
    /// Creates a failure with a hint on how to fix it.
    pub fn new(message: impl fmt::Display, hint: impl Into<String>, exit: Exit) -> Self {
        Self::Unserved { message: message.to_string(), hint: Some(hint.into()), exit }
    }

    /// Creates the failure of a command that cannot be run as it was given.
    pub fn usage(message: impl fmt::Display, hint: impl Into<String>) -> Self {
        Self::new(message, hint, Exit::Usage)
    }

    /// Creates the failure of a command that a server or a safeguard refuses.
    pub fn refused(message: impl fmt::Display, hint: impl Into<String>) -> Self {
        Self::new(message, hint, Exit::Refused)
    }

    /// Prints the failure to standard error, and returns the exit code.
    pub fn report(&self, json: bool, listener: Listener) -> Exit {
        // A closed pipe is not a failure: `head` closes it when it has read enough.
        if matches!(self, Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe) {
            return Exit::Done;
        }
        let exit = self.exit();
        let hint = self.hint(listener);
        let text = if json {
            let error = self.client_error();
            let body = ReportBody {
                message: self.to_string(),
                hint: hint.as_deref(),
                code: error.and_then(Error::code),
                status: error.and_then(Error::refusal).map(|refusal| refusal.status),
                retry_after_seconds: self.wait_seconds(),
                exit: exit as u8,
            };
            escape::json(&Report { error: body }).expect("a plain struct")
        } else {
            // A node's message and the command line may contain control characters.
            let error = format!("error: {self}");
            let error = escape::controls(&error, &[]);
            match hint {
                Some(hint) => format!("{error}\nhint: {}", escape::controls(&hint, &[])),
                None => error.into_owned(),
            }
        };
        output::say(&text);
        exit
    }

    /// The failure of a command that works in steps. If a step has no answer, the hint must not say that nothing was done.
    pub fn of_steps(error: Error) -> Self {
        let failure = Self::Client(error);
        match (failure.exit(), failure) {
            (Exit::Unknown, Self::Client(error @ (Error::Refused(_) | Error::Interrupted { .. }))) => {
                Self::Unfinished(error, "some keys may be deleted already; run the command again to finish")
            }
            (_, failure) => failure,
        }
    }

    fn client_error(&self) -> Option<&Error> {
        match self {
            Self::Client(error) | Self::Unfinished(error, _) => Some(error),
            Self::Unserved { .. } | Self::NotReady(..) | Self::Output(_) => None,
        }
    }

    /// Whether the API key's rate limit is 0, so that waiting does not help.
    fn is_shut_out(&self) -> bool {
        self.client_error().and_then(|error| error.refusal()?.rate_limit).is_some_and(RateLimit::refuses_all)
    }

    /// How long to wait before the next try, if the server says so and waiting helps.
    fn wait_seconds(&self) -> Option<u64> {
        let wait = self.client_error()?.retry_after()?;
        (!self.is_shut_out()).then_some(wait.as_secs())
    }

    /// The exit code.
    pub fn exit(&self) -> Exit {
        match self {
            Self::Client(Error::Config(_)) => Exit::Usage,
            Self::Unserved { exit, .. } => *exit,
            Self::NotReady(..) => Exit::Refused,
            Self::Client(Error::Refused(refusal)) => exit_of(refusal.status, refusal.code),
            Self::Client(Error::Unreachable { .. } | Error::Interrupted { .. } | Error::OutcomeUnknown { .. })
            | Self::Client(Error::UnexpectedAnswer { .. })
            | Self::Unfinished(..)
            | Self::Output(_) => Exit::Unknown,
        }
    }

    fn hint(&self, listener: Listener) -> Option<String> {
        let hint = match self {
            Self::Unserved { hint, .. } => return hint.clone(),
            Self::Output(_) => return None,
            Self::Client(Error::Config(error)) => config_hint(error),
            Self::Client(Error::Refused(_)) if self.is_shut_out() => {
                "the key's rate limit is 0: an operator raises it with `insic limits set --rate-per-second N UUID`"
            }
            Self::Client(Error::Refused(refusal))
                if refusal.code == Some(Code::RouteNotFound) && listener == Listener::Private =>
            {
                "--admin-url or INSIDB_ADMIN_URL must name a node's private listener, without a path"
            }
            Self::Client(Error::Refused(refusal)) if refusal.status == 421 => {
                "put that cluster's URLs into --url or INSIDB_URL, or run `insic login` again"
            }
            Self::Client(Error::Refused(refusal)) => {
                return refusal.code.and_then(|code| code_hint(code, self.wait_seconds().unwrap_or(1)));
            }
            Self::Client(error) if let Some(hint) = transport_hint(error) => hint,
            Self::Client(Error::Unreachable { .. }) => match listener {
                Listener::Public => "is a node running there? Check --url, or INSIDB_URL",
                Listener::Private => "is a node running there? Check --admin-url, or INSIDB_ADMIN_URL",
            },
            Self::Unfinished(_, hint) | Self::NotReady(_, hint) => hint,
            Self::Client(Error::Interrupted { .. }) => "nothing was changed; try again",
            Self::Client(Error::OutcomeUnknown { .. }) => {
                "the write may or may not have been done: check before you repeat it"
            }
            Self::Client(Error::UnexpectedAnswer { .. }) => match listener {
                Listener::Public => "is this an InsiDB node? Check --url, or INSIDB_URL",
                Listener::Private => "is this an InsiDB node? Check --admin-url, or INSIDB_ADMIN_URL",
            },
        };
        Some(hint.to_owned())
    }
}

/// The hint for a failed connection. The SDK's error has the cause only as a text, and its public shape is fixed.
fn transport_hint(error: &Error) -> Option<&'static str> {
    let (reason, hints): (_, &[_]) = match error {
        Error::Unreachable { reason, .. } => (
            reason,
            &[
                (
                    "certificate expired",
                    "renew the node's certificate, which it loads by itself, or correct this machine's clock",
                ),
                (
                    "certificate not valid yet",
                    "correct the clock of this machine, or of the one that has issued the certificate",
                ),
                ("certificate", "the URL's host must match the node's certificate. For a private CA, pass --ca FILE"),
                ("InvalidContentType", "does the node speak HTTPS? Try the URL with http://"),
                ("too many connections", "nothing was done; try again shortly"),
            ],
        ),
        Error::Interrupted { reason, .. } | Error::OutcomeUnknown { reason, .. } => {
            (reason, &[("invalid HTTP version", "does the node speak HTTPS? Try the URL with https://")])
        }
        _ => return None,
    };
    hints.iter().find(|(words, _)| reason.contains(words)).map(|(_, hint)| *hint)
}

/// Maps a refusal to an exit code.
pub fn exit_of(status: u16, code: Option<Code>) -> Exit {
    use Code::{AliasCannotCreate, ApiKeyNotFound, KeyExists, KeyNotFound, NotAnInteger, SumOutOfRange, ValueDiffers};
    use Code::{BodyTimeout, HeadTimeout, LeaderElsewhere};
    use Code::{ClusterChangeRefused, DiskQuotaExceeded, MemoryQuotaExceeded, TooManyAliases};
    match (code, status) {
        (Some(KeyNotFound | ApiKeyNotFound | KeyExists | ValueDiffers | NotAnInteger | SumOutOfRange), _) => {
            Exit::Negative
        }
        (
            Some(DiskQuotaExceeded | MemoryQuotaExceeded | TooManyAliases | AliasCannotCreate | ClusterChangeRefused),
            _,
        )
        | (_, 401 | 403 | 421 | 429) => Exit::Refused,
        (Some(HeadTimeout | BodyTimeout | LeaderElsewhere), _) | (_, 500..) => Exit::Unknown,
        _ => Exit::Usage,
    }
}

fn config_hint(error: &ConfigError) -> &'static str {
    match error {
        ConfigError::NoUrl => "pass --url http://127.0.0.1:8080, set INSIDB_URL, or run `insic login --url URL` once",
        ConfigError::NoAdminUrl => {
            "pass --admin-url http://127.0.0.1:8081, set INSIDB_ADMIN_URL, or save it with `insic login`"
        }
        ConfigError::Url(_) => "check --url, --admin-url, INSIDB_URL, INSIDB_ADMIN_URL, or run `insic login` again",
        ConfigError::Key => "check --key, INSIDB_API_KEY, or run `insic login` again",
        ConfigError::CaCertificate(_) => "--ca takes a file of PEM certificates",
        ConfigError::Start(_) => "install the system's CA certificates, or pass --ca FILE",
    }
}

/// The hint for an error code. `wait_seconds` is the server's `Retry-After`.
pub fn code_hint(code: Code, wait_seconds: u64) -> Option<String> {
    let hint = match code {
        Code::Unauthorized => {
            "check --key, INSIDB_API_KEY, or run `insic login` again; administration needs the root key or an operator's key"
        }
        Code::AddressForbidden => "this machine's address is not among the node's permitted_ips",
        Code::DiskQuotaExceeded | Code::MemoryQuotaExceeded => {
            "delete what is not needed, or have the limit raised: `insic limits set`"
        }
        Code::TooManyAliases => "delete one that is not needed: `insic alias list`, `insic alias delete`",
        Code::ApiKeyNotFound => {
            "names and UUIDs are in `insic keys list`, `insic alias list` and `insic operators list`"
        }
        Code::AliasCannotCreate => "use the key that this alias belongs to",
        Code::RouteNotFound => "--url or INSIDB_URL must name a node's public listener, without a path",
        Code::RateLimited | Code::AddressRateLimited => return Some(format!("try again in {wait_seconds} s")),
        Code::NoLeader | Code::LeaderElsewhere | Code::NoQuorum | Code::Overloaded => {
            return Some(format!("nothing was done; try again in {wait_seconds} s"));
        }
        Code::DiskFull | Code::MemoryFull => "nothing was done; an operator must free disk space or memory on the node",
        Code::HeadTimeout | Code::BodyTimeout => "nothing was done: the connection is slow, try again",
        Code::KeyTooLarge | Code::ValueTooLarge => {
            "nothing was done; `max_value_size` bounds keys and values, and a small `memory` of the nodes lowers it"
        }
        Code::Internal => "see the node's log for the cause",
        _ => return None,
    };
    Some(hint.to_owned())
}
