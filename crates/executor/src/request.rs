//! The commands that a connection submits to the executor, and their replies.
//!
//! Followers send these types to the leader, so the order of variants and fields **is the format** of that message.

use std::sync::Arc;

use commands::{Load, Step};
use resp::reply::{Version, Writer};
use serde::{Deserialize, Serialize};
use service::{ledger::Reservation, stats::Refusal};
use state::{command::Once, ids::Store, outcome::Rejection};

use crate::error::Error;

/// Consecutive commands of one connection.
#[derive(Clone, Serialize, Deserialize)]
pub struct Request {
    /// The steps, at least one. They take effect in this order.
    pub steps: Arc<[Step]>,
    /// The database that is selected when each step begins.
    pub database: Store,
    /// The store that the steps may write. It differs from `database` only after [`Failure::OtherStore`].
    pub store: Store,
    #[serde(with = "VersionForm")]
    /// The protocol of the replies.
    pub version: Version,
    /// The highest load of the steps.
    pub load: Load,
    /// Whether the connection waits long enough for a delete of many keys. Set after [`Failure::NeedsTime`].
    pub has_extra_time: bool,
    /// The position of the connection's last message in the log of the other store, which its next ones must follow.
    pub published_before: u64,
    /// Set if the request has an idempotency key. It travels in the trailer of the message.
    #[serde(skip)]
    pub progress: Option<Progress>,
    /// The memory for computing that the client's request holds on this node.
    #[serde(skip)]
    pub held_bytes: usize,
}

/// Where a request with an idempotency key stands. The order of the fields is the peers' format.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Progress {
    /// The whole request.
    pub once: Once,
    /// The number of its steps that come before the next one.
    pub position: u32,
    /// Whether steps that write nothing get a receipt too. Only the first attempt of a single step may go without.
    pub records_reads: bool,
}

impl Request {
    /// A request to execute steps in the selected database.
    pub fn new(steps: Arc<[Step]>, database: Store, version: Version, load: Load) -> Self {
        Self {
            steps,
            database,
            store: database,
            version,
            load,
            has_extra_time: false,
            published_before: 0,
            progress: None,
            held_bytes: 0,
        }
    }

    /// The same request after [`Failure::NeedsTime`].
    #[must_use]
    pub fn with_extra_time(self) -> Self {
        Self { load: self.load.max(Load::Scan), has_extra_time: true, ..self }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Version")]
enum VersionForm {
    Resp2,
    Resp3,
}

/// The replies to the first steps of a request. It has at least one reply, or a failure.
#[derive(Default, Serialize, Deserialize)]
pub struct Response {
    /// The encoded replies, one after another.
    #[serde(with = "serde_bytes")]
    pub replies: Vec<u8>,
    /// The offset in `replies` at which each reply ends.
    pub ends: Vec<usize>,
    /// Why the other steps have no reply. Without a failure they were not executed, and can be submitted at once.
    pub failure: Option<Failure>,
    /// The database that an `EXEC` has selected.
    pub selected: Option<Store>,
    /// The position in the store's log of the messages that the steps have published.
    pub published: Option<u64>,
    /// One item for each reply that is an error, with the reason if it counts as a refusal.
    pub errors: Vec<Option<Refusal>>,
    /// As [`Transaction::hits`](commands::Transaction::hits).
    pub hits: u64,
    /// As [`Transaction::misses`](commands::Transaction::misses).
    pub misses: u64,
    /// The memory that large replies take on this node.
    #[serde(skip)]
    pub reserved: Vec<Reservation>,
    /// The share whose exhaustion on this node has caused [`Failure::Overloaded`].
    #[serde(skip)]
    pub exhausted: Option<service::ledger::Resource>,
    /// Where the time has gone. It travels after the responses of a message, where releases up to feature level 6 omit and ignore it.
    #[serde(skip)]
    pub timing: Timing,
    /// The store that a step has flushed. It travels after the timings, where releases up to feature level 7 omit and ignore it.
    #[serde(skip)]
    pub flushed: Option<Store>,
}

/// The time of a request before its commit, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Timing {
    /// The time in the queue, behind the other jobs of its batch, and for its tenant's debt.
    pub waiting_ns: u64,
    /// The running time of its steps.
    pub running_ns: u64,
    /// The running time and the position of the step that ran longest.
    pub longest: (u64, usize),
}

impl Timing {
    pub(crate) fn add_step(&mut self, position: usize, running_ns: u64) {
        self.running_ns += running_ns;
        self.longest = self.longest.max((running_ns, position));
    }
}

impl Response {
    pub(crate) fn of(failure: Failure) -> Self {
        Self { failure: Some(failure), ..Self::default() }
    }

    /// The response to a request whose first step has failed outside a commit.
    pub(crate) fn failed(request: &Request, error: &Error) -> Self {
        if request.progress.is_some() {
            // A reply would have to be in a receipt. The client repeats the request, and learns the rest then.
            let other = if matches!(error, Error::Service(service::Error::DiskFull)) {
                Failure::DiskFull
            } else {
                Failure::Overloaded
            };
            return Self::of(Failure::of(error).unwrap_or(other));
        }
        let mut response = Self::default();
        response.fail(request, error);
        response
    }

    /// Records that the next step has failed. The error becomes its reply, unless it concerns the later steps too.
    pub(crate) fn fail(&mut self, request: &Request, error: &Error) {
        self.failure = Failure::of(error);
        if let Error::Service(service::Error::Exhausted(resource)) = error {
            self.exhausted = Some(*resource);
        }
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
pub enum Failure {
    /// The next step writes to the other store.
    OtherStore,
    /// The next step has turned out to be long.
    NeedsTime,
    /// No leader is known.
    NoLeader,
    /// The leader cannot reach a majority.
    NoQuorum,
    /// The next step cannot run now, but may shortly.
    Overloaded,
    /// Other clients keep changing the same keys.
    Contended,
    /// The API key has ended.
    NoAuth,
    /// The steps may have been executed.
    OutcomeUnknown,
    /// The idempotency key was sent with another request. This and the next need feature level 7.
    RequestReused,
    /// A receipt cannot be stored.
    DiskFull,
}

impl Failure {
    fn of(error: &Error) -> Option<Self> {
        match error {
            Error::Service(service::Error::NoLeader | service::Error::Redirect(_)) => Some(Self::NoLeader),
            Error::Service(service::Error::NoQuorum) => Some(Self::NoQuorum),
            Error::Service(service::Error::Overloaded | service::Error::Exhausted(_) | service::Error::Fenced) => {
                Some(Self::Overloaded)
            }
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
            Failure::DiskFull => service::Error::DiskFull.into(),
            Failure::RequestReused => {
                service::Error::Refused { rejection: Rejection::RequestReused, store: Store::Values, revision: None }
                    .into()
            }
            Failure::OutcomeUnknown => service::Error::OutcomeUnknown.into(),
        }
    }
}
