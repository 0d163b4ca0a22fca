//! The errors of the SDK. Each variant says whether the request may have had an effect.

use std::time::Duration;

use api::code::Code;

use crate::refusal::{RateLimit, Refusal};

/// Why a call failed. No message holds an API key, a stored key or a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The client is not set up for this call; nothing was sent.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A node answered, and refused. Nothing was done.
    #[error("{0}")]
    Refused(Box<Refusal>),
    /// The client could not connect to any node. Nothing was sent.
    #[error("cannot reach {node}: {reason}")]
    Unreachable {
        /// The node that was tried last. After the tenant has moved, it is a node of the new cluster.
        node: String,
        /// The error of the operating system or the TLS library, followed by those of the other nodes.
        reason: String,
    },
    /// A read was sent, but no complete answer arrived. It is safe to retry.
    #[error("no answer from {node}: {reason}")]
    Interrupted {
        /// The node that was asked.
        node: String,
        /// The cause.
        reason: String,
    },
    /// A write was sent, and may or may not have been applied. Read the key before deciding what to do.
    #[error("the outcome is unknown: {node}: {reason}")]
    OutcomeUnknown {
        /// The node that was asked.
        node: String,
        /// The cause, or the node's message.
        reason: String,
        /// The node's answer, when there was one.
        refusal: Option<Box<Refusal>>,
    },
    /// The response is not one that InsiDB gives, which usually means a wrong URL, or a redirect could not be followed.
    /// A write with an unreadable success response is `OutcomeUnknown` instead.
    #[error("{node} answered {status}, {reason}")]
    UnexpectedAnswer {
        /// The node that was asked.
        node: String,
        /// The HTTP status.
        status: u16,
        /// What is wrong with the answer.
        reason: &'static str,
    },
}

/// A setting that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The call needs [`Builder::url`](crate::Builder::url), which is not set.
    #[error("no URL is set for a node's public listener")]
    NoUrl,
    /// The call needs [`Builder::admin_url`](crate::Builder::admin_url), which is not set.
    #[error("no admin URL is set for a node's private listener")]
    NoAdminUrl,
    /// A URL is malformed, is not http or https, or has a user name, password, query or fragment.
    #[error("a URL is refused: {0}")]
    Url(&'static str),
    /// The API key has characters that an HTTP header cannot carry.
    #[error("the API key contains invalid characters")]
    Key,
    /// The PEM text is malformed, or contains no certificate.
    #[error("the CA certificate is refused: {0}")]
    CaCertificate(String),
    /// The TLS library or the HTTP client does not start.
    #[error("the HTTP client does not start: {0}")]
    Start(String),
}

impl Error {
    /// The error code of the node's refusal. `None` without a refusal, or if [`Code`] does not have the code.
    #[must_use]
    pub fn code(&self) -> Option<Code> {
        self.refusal().and_then(|refusal| refusal.code)
    }

    /// The refusal, when a node answered with one.
    #[must_use]
    pub fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            Self::OutcomeUnknown { refusal, .. } => refusal.as_deref(),
            Self::Config(_) | Self::Unreachable { .. } | Self::Interrupted { .. } | Self::UnexpectedAnswer { .. } => {
                None
            }
        }
    }

    /// How long the server asks to wait before the next try.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        self.refusal().and_then(|refusal| refusal.retry_after)
    }

    /// Whether retrying the same request is safe and may succeed. `false` if the server would refuse it again, or if it
    /// may already have been applied.
    #[must_use]
    pub fn is_retry_safe(&self) -> bool {
        match self {
            Self::Refused(refusal) => {
                matches!(refusal.status, 408 | 429 | 502 | 503 | 504)
                    && !refusal.rate_limit.is_some_and(RateLimit::refuses_all)
            }
            Self::Unreachable { .. } | Self::Interrupted { .. } => true,
            Self::Config(_) | Self::OutcomeUnknown { .. } | Self::UnexpectedAnswer { .. } => false,
        }
    }
}
