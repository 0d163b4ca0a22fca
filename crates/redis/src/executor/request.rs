//! The commands that a connection submits to the executor, and their replies.
//!
//! Followers send these types to the leader, so the order of variants and fields **is the format** of that message.

use std::sync::Arc;

use resp::reply::{Version, Writer};
use serde::{Deserialize, Serialize};
use service::{admission::in_flight::Reservation, stats::Refusal};
use state::ids::Keyspace;

use crate::{commands::script::Invocation, errors::Error, lines::Waiter, load::Load, session::Watched, words::Words};

/// Consecutive commands of one connection.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The steps, at least one. They take effect in this order.
    pub(crate) steps: Arc<[Step]>,
    /// The database that is selected when each step begins.
    pub(crate) database: Keyspace,
    /// The store that the steps may write. It differs from `database` only after [`Failure::OtherStore`].
    pub(crate) store: Keyspace,
    #[serde(with = "VersionForm")]
    pub(crate) version: Version,
    /// The highest load of the steps.
    pub(crate) load: Load,
    /// Whether the connection waits long enough for a delete of many keys. Set after [`Failure::NeedsTime`].
    pub(crate) has_extra_time: bool,
    /// The position of the connection's last message in the log of the other store, which its next ones must follow.
    pub(crate) published_before: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Version")]
enum VersionForm {
    Resp2,
    Resp3,
}

/// One atomic transaction, with one reply.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Step {
    /// A command or a script.
    Single(Part),
    /// The commands between `MULTI` and `EXEC`.
    Exec { parts: Vec<Part>, watched: Vec<Watched> },
}

/// One command of a step.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Part {
    Command(Words),
    Script(Invocation),
    /// The reply to a command that concerns the connection or its node, and was executed there.
    Answered(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A `PUBLISH`, with the number of its receivers on the connection's node.
    Publish {
        words: Words,
        receivers: usize,
    },
    /// One attempt of a blocking pop. It replies null if it must wait.
    Pop {
        words: Words,
        waiter: Waiter,
    },
}

impl Step {
    /// The approximate size of the step, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Single(part) => part.bytes(),
            Self::Exec { parts, watched } => {
                let keys = watched.iter().map(|watched| watched.key.as_bytes().len());
                parts.iter().map(Part::bytes).chain(keys).sum()
            }
        }
    }

    /// Whether the step is an `EXEC` after `WATCH`.
    pub(crate) fn is_watching(&self) -> bool {
        matches!(self, Self::Exec { watched, .. } if !watched.is_empty())
    }
}

impl Part {
    fn bytes(&self) -> usize {
        match self {
            Self::Command(words) | Self::Publish { words, .. } | Self::Pop { words, .. } => words.bytes(),
            Self::Script(invocation) => invocation.bytes(),
            Self::Answered(reply) => reply.len(),
        }
    }
}

/// The replies to the first steps of a request. It has at least one reply, or a failure.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Response {
    /// The encoded replies, one after another.
    #[serde(with = "serde_bytes")]
    pub(crate) replies: Vec<u8>,
    /// The offset in `replies` at which each reply ends.
    pub(crate) ends: Vec<usize>,
    /// Why the other steps have no reply. Without a failure they were not executed, and can be submitted at once.
    pub(crate) failure: Option<Failure>,
    /// The database that an `EXEC` has selected.
    pub(crate) selected: Option<Keyspace>,
    /// The position in the store's log of the messages that the steps have published.
    pub(crate) published: Option<u64>,
    /// One item for each reply that is an error, with the reason if it counts as a refusal.
    pub(crate) errors: Vec<Option<Refusal>>,
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    /// The memory that large replies take on this node.
    #[serde(skip)]
    pub(crate) reserved: Vec<Reservation>,
}

impl Response {
    pub(super) fn of(failure: Failure) -> Self {
        Self { failure: Some(failure), ..Self::default() }
    }

    /// The response to a request whose first step has failed.
    pub(super) fn failed(request: &Request, error: &Error) -> Self {
        let mut response = Self::default();
        response.fail(request, error);
        response
    }

    /// Records that the next step has failed. The error becomes its reply, unless it concerns the later steps too.
    pub(super) fn fail(&mut self, request: &Request, error: &Error) {
        self.failure = Failure::of(error);
        if self.failure.is_none() {
            let is_watching = request.steps.get(self.ends.len()).is_some_and(Step::is_watching);
            error.write_for(is_watching, &mut Writer::new(&mut self.replies, request.version));
            self.ends.push(self.replies.len());
            self.errors.push(error.refusal());
        }
    }
}

/// Why steps have no reply. They were not executed, except after [`Failure::OutcomeUnknown`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Failure {
    /// The next step writes to the other store.
    OtherStore,
    /// The next step deletes many keys, or uses many members.
    NeedsTime,
    NoLeader,
    NoQuorum,
    Overloaded,
    Contended,
    NoAuth,
    OutcomeUnknown,
}

impl Failure {
    fn of(error: &Error) -> Option<Self> {
        match error {
            Error::Service(service::Error::NoLeader | service::Error::Redirect(_)) => Some(Self::NoLeader),
            Error::Service(service::Error::NoQuorum) => Some(Self::NoQuorum),
            Error::Service(service::Error::Overloaded | service::Error::Fenced) => Some(Self::Overloaded),
            Error::Service(service::Error::OutcomeUnknown) => Some(Self::OutcomeUnknown),
            Error::Service(service::Error::ApiKeyGone) | Error::NoAuth => Some(Self::NoAuth),
            Error::Contended => Some(Self::Contended),
            _ => None,
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            // A step keeps changing its store only if it depends on data that others keep changing.
            Failure::Contended | Failure::OtherStore => Self::Contended,
            Failure::NoLeader => service::Error::NoLeader.into(),
            Failure::NoQuorum => service::Error::NoQuorum.into(),
            Failure::Overloaded | Failure::NeedsTime => service::Error::Overloaded.into(),
            Failure::NoAuth => Self::NoAuth,
            Failure::OutcomeUnknown => service::Error::OutcomeUnknown.into(),
        }
    }
}
