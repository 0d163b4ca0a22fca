//! The commands that a connection submits to the executor, and their replies.
//!
//! Followers send these types to the leader, so the order of variants and fields **is the format** of that message.

use std::{collections::BTreeSet, mem, ops::Range, sync::Arc, time::Duration};

use commands::{Database, Load, Outcome, Step, script::Source};
use pubsub::Footprint;
use resp::reply::{Version, Writer};
use serde::{Deserialize, Serialize};
use service::{
    Service, WriteError, WriteRequest, Written,
    ledger::{Reservation, Resource},
    stats::Refusal,
};
use state::{
    command::{Mode, Once, Write},
    ids::Store,
    outcome::Rejection,
    space::Space,
};

use crate::error::{Class, Error};

/// Consecutive commands of one connection.
#[derive(Clone, Serialize, Deserialize)]
pub struct Request {
    /// The steps, at least one unless the request has plain writes. They take effect in this order.
    pub steps: Arc<[Step]>,
    /// The database that is selected when each step begins.
    pub database: Database,
    /// The store that the steps may write. It differs from that of `database` only after `Failure::OtherStore`.
    pub store: Store,
    #[serde(with = "VersionForm")]
    /// The protocol of the replies.
    pub version: Version,
    /// The highest load of the steps.
    pub load: Load,
    /// Whether the connection waits long enough for a delete of many keys. Set after `Failure::NeedsTime`.
    pub has_extra_time: bool,
    /// The position of the connection's last message in the log of the other store, which its next ones must follow.
    pub published_before: u64,
    /// Set if the request leaves a receipt. It travels in the trailer of the message.
    #[serde(skip)]
    pub progress: Option<Progress>,
    /// How long it may take beyond the deadline, once it has begun. It travels after the trailer.
    #[serde(skip)]
    pub commit_time: Duration,
    /// Whether the response must have a [`Footprint`]. The request has one step, which shares its commit with no other. This
    /// travels with the commit time.
    #[serde(skip)]
    pub is_observed: bool,
    /// Whether its waits for other commits come out of the commit time too. This and the next travel after that time.
    #[serde(skip)]
    pub is_patient: bool,
    /// The memory that a follower reserves for the replies before it forwards the request. Set after `Failure::NeedsReplyMemory`.
    #[serde(skip)]
    pub reply_bytes: usize,
    /// The database of each step, unless all have `database`. They are of one store. This travels after those.
    #[serde(skip)]
    pub databases: Vec<Database>,
    /// The scripts that are stored with the first commit. This travels next.
    #[serde(skip)]
    pub scripts: Vec<Source>,
    /// As [`Context::is_no_touch`](commands::Context::is_no_touch). This travels last.
    #[serde(skip)]
    pub is_no_touch: bool,
    /// Whether all steps [are blind](Step::is_blind). Each node finds that out itself.
    #[serde(skip)]
    pub is_blind: bool,
    /// Writes in place of steps. A follower forwards them as a command of the log.
    #[serde(skip)]
    pub(crate) plain: Option<Plain>,
    /// The memory for computing that the client's request holds on this node.
    #[serde(skip)]
    pub held_bytes: usize,
}

/// Writes that read nothing first, and that their client has built itself. The state machine decides them.
#[derive(Clone)]
pub(crate) struct Plain {
    pub(crate) writes: Arc<[Write]>,
    /// `None` for a [single](Plain::is_single) write.
    manner: Option<Arc<Manner>>,
}

enum Manner {
    Mode(Mode),
    /// All keys of a space are deleted, and there are no writes.
    Flush(Space, Option<Once>),
}

impl Plain {
    pub(crate) fn new(writes: Arc<[Write]>, mode: Mode) -> Self {
        let is_single = writes.len() == 1 && mode == Mode::Plain;
        Self { writes, manner: (!is_single).then(|| Arc::new(Manner::Mode(mode))) }
    }

    pub(crate) fn flush(space: Space, once: Option<Once>) -> Self {
        Self { writes: Arc::default(), manner: Some(Arc::new(Manner::Flush(space, once))) }
    }

    /// Whether it is one write without options, which can share a command with those of other clients.
    pub(crate) fn is_single(&self) -> bool {
        self.manner.is_none()
    }

    /// As [`Service::write`].
    pub(crate) async fn submit(
        &self,
        service: &Service,
        request: WriteRequest<'_>,
    ) -> Result<Option<Written>, WriteError> {
        let mode = match self.manner.as_deref() {
            None => Mode::Plain,
            Some(Manner::Mode(mode)) => mode.clone(),
            Some(&Manner::Flush(space, once)) => {
                Box::pin(service.flush(request, space, once)).await?;
                return Ok(Some(Written::default()));
            }
        };
        service.write(request, self.writes.clone(), mode).await
    }
}

/// Where a request with receipts stands. The order of the fields is the peers' format.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Progress {
    /// The whole request.
    pub once: Once,
    /// The number of its steps that come before the next one.
    pub position: u32,
    /// Whether steps that write nothing get a receipt too. Only a request that is certainly on its first way may go without.
    pub records_reads: bool,
}

impl Request {
    /// A request to execute steps in the selected database.
    pub fn new(steps: Arc<[Step]>, database: Database, version: Version, load: Load) -> Self {
        Self {
            steps,
            database,
            store: database.store(),
            version,
            load,
            has_extra_time: false,
            published_before: 0,
            progress: None,
            commit_time: Duration::ZERO,
            is_observed: false,
            is_patient: false,
            reply_bytes: 0,
            databases: Vec::new(),
            scripts: Vec::new(),
            is_no_touch: false,
            is_blind: false,
            plain: None,
            held_bytes: 0,
        }
    }

    pub(crate) fn plain(store: Store, plain: Plain) -> Self {
        let empty = Self::new(Arc::default(), Database::home(store), Version::Resp2, Load::Light);
        Self { plain: Some(plain), is_blind: true, ..empty }
    }

    /// The number of its steps or writes.
    pub(crate) fn count(&self) -> usize {
        self.plain.as_ref().map_or(self.steps.len(), |plain| plain.writes.len())
    }

    /// The same request after `Failure::NeedsTime`.
    #[must_use]
    pub fn with_extra_time(self) -> Self {
        Self { load: self.load.max(Load::Scan), has_extra_time: true, ..self }
    }

    /// The database that is selected when a step begins.
    pub(crate) fn database_at(&self, step: usize) -> Database {
        self.databases.get(step).copied().unwrap_or(self.database)
    }

    /// The request for some of its steps.
    pub(crate) fn part(&self, steps: Range<usize>) -> Self {
        let databases = self.databases.get(steps.clone()).unwrap_or_default().to_vec();
        Self { steps: self.steps[steps].into(), databases, ..self.clone() }
    }

    /// Its size in a message, which has each script's text only once.
    pub(crate) fn message_bytes(&self) -> usize {
        let mut sent = BTreeSet::new();
        let sources = self.steps.iter().flat_map(Step::sources).filter(|source| sent.insert(source.digest().0));
        self.bytes() + sources.map(|source| source.as_ref().len()).sum::<usize>()
    }

    /// The size of its steps and new scripts, or of its writes.
    pub(crate) fn bytes(&self) -> usize {
        if let Some(plain) = &self.plain {
            return plain.writes.iter().map(Write::weight_bytes).sum();
        }
        self.steps.iter().map(Step::bytes).chain(self.scripts.iter().map(|source| source.as_ref().len())).sum()
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Version")]
enum VersionForm {
    Resp2,
    Resp3,
}

/// The replies to the first steps of a request. It has at least one reply, or a failure.
#[derive(Default)]
pub struct Response {
    /// The encoded replies, one after another.
    pub replies: Vec<u8>,
    /// How each of those steps has ended.
    pub ended: Vec<Ended>,
    /// Why the other steps have no reply. Without a failure they were not executed, and can be submitted at once.
    pub failure: Option<Failure>,
    /// The database that an `EXEC` has selected.
    pub selected: Option<Database>,
    /// The position in the store's log of the messages that the steps have published.
    pub published: Option<u64>,
    /// As [`Transaction::hits`](commands::Transaction::hits).
    pub hits: u64,
    /// As [`Transaction::misses`](commands::Transaction::misses).
    pub misses: u64,
    /// The memory that large replies take on this node.
    pub reserved: Vec<Reservation>,
    /// The share whose exhaustion on this node has caused `Failure::Overloaded`.
    pub exhausted: Option<Resource>,
    /// Where the time has gone.
    pub timing: Timing,
    /// The store that a step has flushed.
    pub flushed: Option<Store>,
    /// What an observed step has done. A receipt does not have it.
    pub footprint: Option<Box<Footprint>>,
    /// The result of a [plain](Request::plain) request, which has no replies.
    pub(crate) written: Option<Result<Written, WriteError>>,
    /// After `Failure::OutcomeUnknown` on this node: the response, if the commit has succeeded.
    pub(crate) unconfirmed: Option<Box<Self>>,
}

/// How one step of a response has ended.
#[derive(Clone, Copy)]
pub struct Ended {
    /// The offset in [`Response::replies`] at which its bytes end.
    pub(crate) end: usize,
    /// Its outcome.
    pub outcome: Outcome,
    /// The reason, if its reply is an error that counts as a refusal.
    pub refusal: Option<Refusal>,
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
    /// Each step that has ended, with its reply.
    pub fn steps(&self) -> impl Iterator<Item = (Ended, &[u8])> {
        self.ended
            .iter()
            .scan(0, |start, ended| Some((*ended, &self.replies[mem::replace(start, ended.end)..ended.end])))
    }

    /// The first of them. The reply of [`Steps`](crate::Steps) always has one.
    pub fn first(&self) -> (Ended, &[u8]) {
        self.steps().next().expect("a step has ended")
    }

    /// Ends the step whose reply was appended last.
    pub(crate) fn end_step(&mut self, outcome: Outcome, refusal: Option<Refusal>) {
        self.ended.push(Ended { end: self.replies.len(), outcome, refusal });
    }

    pub(crate) fn of(failure: Failure) -> Self {
        Self { failure: Some(failure), ..Self::default() }
    }

    pub(crate) fn of_plain(written: Result<Written, WriteError>) -> Self {
        Self { written: Some(written), ..Self::default() }
    }

    /// The result of a plain request.
    pub(crate) fn into_written(self) -> Result<Written, WriteError> {
        self.written.unwrap_or_else(|| Err(self.failure.map_or(Error::Contended, Error::from).into_service().into()))
    }

    /// Turns the response of a job that has written into an unknown outcome.
    pub(crate) fn put_in_doubt(&mut self) {
        // Only a commit that is known to have succeeded has a position.
        let ran = Self { published: None, footprint: None, ..mem::take(self) };
        *self = Self { unconfirmed: Some(Box::new(ran)), ..Self::of(Failure::OutcomeUnknown) };
    }

    /// The response to a request whose first step has failed outside a commit.
    pub(crate) fn failed(request: &Request, error: &Error) -> Self {
        let is_final = error.class() == Class::Refused;
        if request.progress.is_some_and(|progress| progress.records_reads || !is_final) {
            // A reply would have to be in a receipt. The client repeats the request, and learns the rest then.
            let other = if matches!(error, Error::Service(service::Error::DiskFull)) {
                Failure::DiskFull
            } else {
                Failure::Overloaded
            };
            return Self { exhausted: exhausted_by(error), ..Self::of(Failure::of(error).unwrap_or(other)) };
        }
        let mut response = Self::default();
        response.fail(request, error);
        response
    }

    /// Records that the next step has failed. The error becomes its reply, unless it concerns the later steps too.
    pub(crate) fn fail(&mut self, request: &Request, error: &Error) {
        (self.failure, self.exhausted) = (Failure::of(error), exhausted_by(error));
        if self.failure.is_none() {
            let is_watching = request.steps.get(self.ended.len()).is_some_and(Step::is_watching);
            error.write_for(is_watching, &mut Writer::new(&mut self.replies, request.version));
            self.end_step(Outcome::Error, error.refusal());
        }
    }
}

fn exhausted_by(error: &Error) -> Option<Resource> {
    if let Error::Service(service::Error::Exhausted(resource)) = error { Some(*resource) } else { None }
}

/// Why steps have no reply. They were not executed, except after `Failure::OutcomeUnknown`.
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
    /// The idempotency key was sent with another request.
    RequestReused,
    /// A receipt cannot be stored.
    DiskFull,
    /// The next step's reply has this many bytes, for which the follower has not [reserved](Request::reply_bytes) enough.
    NeedsReplyMemory(usize),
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
            Failure::Overloaded | Failure::NeedsTime | Failure::NeedsReplyMemory(_) => {
                service::Error::Overloaded.into()
            }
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
