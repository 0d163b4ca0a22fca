//! The bytes of commands and outcomes, in the log and between nodes.
//!
//! The order of variants and fields in this file **is the format**: postcard numbers variants in order. A new variant
//! goes to the end and needs a new feature level. Nothing is removed.
//!
//! In memory a tenant's writes are one command, [`Writes`], with one outcome. The format has several forms, and a command is
//! encoded in the shortest one that has all of its options.
//!
//! | mode and options | command | outcome |
//! | --- | --- | --- |
//! | plain | `Data` | `Data` |
//! | plain, with a control index | `Admitted` | `Data` |
//! | atomic | `Transaction` | `Transaction` |
//! | atomic, with idempotency, eviction or `reports_absence` | `Execute` | `Executed` |
//! | independent | `Pipeline` | `Pipeline` |
//! | atomic, with a listing | `Guarded` | `Executed` |
//! | atomic, with receipts | `Receipted` | `Executed` |
//! | atomic, with a link | `Linked` | `Executed` |
//!
//! The leader applies a command as it was proposed, and the followers apply it as it was decoded. So the encoding must
//! keep every option that affects the state.

use std::{borrow::Cow, fmt, iter, sync::Arc};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error as _, SeqAccess, Visitor},
};

use crate::{
    command::{
        Accessed, Admin, AdminOnce, Atomic, Cleanup, Command, Condition, Counter, Evict, EvictKeys, Eviction, Expire,
        Expiry, Fence, Flush, LastBackup, Mode, Once, Patch, RaiseLevel, Receipt, Reclaim, Registry, Write, Writes,
    },
    history,
    ids::{ApiKeyId, RequestId, ScopeId},
    kv::{Key, Value},
    link::Link,
    listing::Listing,
    member::Edit,
    moves::Move,
    outcome::{Accepted, Done, Outcome, Refusal, Rejection, WriteOutcome, WritesOutcome},
    restore,
    settings::Declare,
    space::Space,
};

/// A [`Command`]. It borrows for encoding and owns after decoding. Each `u64` is a control index.
#[derive(Serialize, Deserialize)]
enum CommandForm<'a> {
    Data(Data<'a>),
    Admin(Cow<'a, Admin>),
    Cleanup(Cow<'a, Cleanup>),
    Registry(Cow<'a, Registry>),
    Admitted(Data<'a>, u64),
    Fence(Fence),
    RaiseLevel(RaiseLevel),
    Expire(Expire),
    Transaction(Data<'a>, u64),
    Execute(Data<'a>, u64, Option<Once>, Eviction),
    Accessed(Cow<'a, Accessed>),
    Evict(Cow<'a, Evict>),
    Pipeline(Data<'a>, u64, Eviction),
    Guarded(Data<'a>, u64, Option<Once>, Eviction, Cow<'a, Box<Listing>>),
    NoteBackup(LastBackup),
    AdminOnce(Cow<'a, Box<AdminOnce>>),
    Reclaim(Cow<'a, Reclaim>),
    Flush(Flush),
    Move(Cow<'a, Box<Move>>),
    Receipted(Data<'a>, u64, Option<Once>, Eviction, Cow<'a, Option<Box<Listing>>>, Cow<'a, [Receipt]>),
    FlushLazily(Flush),
    FlushSpace { flush: Flush, space: Space, is_lazy: bool },
    History(Cow<'a, Box<history::Step>>),
    Restore(Cow<'a, Box<restore::Step>>),
    FlushOnce { flush: Flush, space: Space, is_lazy: bool, once: Once },
    Declare(Cow<'a, Box<Declare>>),
    Linked(Data<'a>, u64, Link, Eviction, Cow<'a, Option<Box<Listing>>>, Cow<'a, [Receipt]>),
    EvictKeys(Cow<'a, EvictKeys>),
}

/// The fields that all forms of [`Writes`] begin with.
#[derive(Serialize, Deserialize)]
struct Data<'a> {
    scope: ScopeId,
    api_key: ApiKeyId,
    /// No release sets or reads this field.
    unused: Option<RequestId>,
    quota_bytes: Option<u64>,
    #[serde(deserialize_with = "decode_writes")]
    writes: Cow<'a, Arc<[Write]>>,
}

/// A [`Write`]. Each `Option<u64>` is a time to live.
#[derive(Serialize, Deserialize)]
enum WriteForm<'a> {
    Put(Cow<'a, Key>, Cow<'a, Value>, Cow<'a, Condition>),
    Delete(Cow<'a, Key>, Cow<'a, Condition>),
    Bump(Cow<'a, Key>, i64),
    PutExpiring(Cow<'a, Key>, Cow<'a, Value>, Cow<'a, Condition>, Expiry),
    BumpIf(Cow<'a, Key>, i64, Cow<'a, Condition>, Option<u64>),
    Touch(Cow<'a, Key>, Cow<'a, Condition>, Option<u64>),
    Check(Cow<'a, Key>, Cow<'a, Condition>),
    DeleteUpTo(Cow<'a, Key>, u64),
    Add(Cow<'a, Key>, i64),
    Publish(Cow<'a, Key>, Cow<'a, Value>, u64),
    Edit(
        Cow<'a, Key>,
        #[serde(deserialize_with = "decode_edit")] Cow<'a, Box<Edit>>,
        Cow<'a, Condition>,
        Option<Expiry>,
    ),
    /// The new key, and the old one.
    Rename(Cow<'a, Key>, Cow<'a, Key>),
    /// An `Edit`, and its events.
    AnnouncedEdit(
        Cow<'a, Key>,
        #[serde(deserialize_with = "decode_edit")] Cow<'a, Box<Edit>>,
        Cow<'a, Condition>,
        Option<Expiry>,
        Cow<'a, str>,
    ),
    Patch(Cow<'a, Key>, Cow<'a, Box<Patch>>, Cow<'a, Condition>, Option<Expiry>),
    Script(Cow<'a, Key>, Cow<'a, Value>),
    LoadedScript(Cow<'a, Key>, Cow<'a, Value>),
}

/// An [`Outcome`].
#[derive(Debug, Serialize, Deserialize)]
enum OutcomeForm {
    Data { revision: u64, sum: Result<Option<i64>, Rejection> },
    Done(Done),
    Refused(Rejection),
    Transaction { revision: u64, results: Result<Vec<WriteOutcome>, Refusal> },
    Executed { revision: u64, is_replay: bool, was_absent: bool, results: Result<Vec<WriteOutcome>, Refusal> },
    Pipeline { revision: u64, results: Vec<Result<WriteOutcome, Rejection>> },
}

/// The form of a [`Writes`], which also decides the form of its outcome.
#[derive(Clone, Copy)]
enum Form {
    /// `Data` or `Admitted`.
    Data,
    Transaction,
    /// `Execute`, `Guarded`, `Receipted` or `Linked`.
    Execute,
    Pipeline,
}

impl Form {
    fn of(mode: &Mode) -> Self {
        match mode {
            Mode::Plain => Self::Data,
            Mode::Atomic(Atomic {
                once: None,
                listing: None,
                link: None,
                eviction: Eviction::Off,
                reports_absence: false,
                receipts,
            }) if receipts.is_empty() => Self::Transaction,
            Mode::Atomic(_) => Self::Execute,
            Mode::Independent(_) => Self::Pipeline,
        }
    }
}

impl Serialize for Command {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use Cow::Borrowed;
        let form = match self {
            Self::Writes(writes) => CommandForm::of(writes),
            Self::Flush(flush) | Self::FlushLazily(flush) if let Some(once) = flush.once => CommandForm::FlushOnce {
                flush: *flush,
                space: flush.space,
                is_lazy: matches!(self, Self::FlushLazily(_)),
                once,
            },
            Self::Flush(flush) | Self::FlushLazily(flush) if flush.space != Space::HOME => CommandForm::FlushSpace {
                flush: *flush,
                space: flush.space,
                is_lazy: matches!(self, Self::FlushLazily(_)),
            },
            Self::Flush(flush) => CommandForm::Flush(*flush),
            Self::FlushLazily(flush) => CommandForm::FlushLazily(*flush),
            Self::Admin(admin) => CommandForm::Admin(Borrowed(admin)),
            Self::AdminOnce(once) => CommandForm::AdminOnce(Borrowed(once)),
            Self::Cleanup(cleanup) => CommandForm::Cleanup(Borrowed(cleanup)),
            Self::Registry(change) => CommandForm::Registry(Borrowed(change)),
            Self::Fence(fence) => CommandForm::Fence(*fence),
            Self::RaiseLevel(raise) => CommandForm::RaiseLevel(*raise),
            Self::Expire(step) => CommandForm::Expire(*step),
            Self::Accessed(keys) => CommandForm::Accessed(Borrowed(keys)),
            Self::Evict(step) => CommandForm::Evict(Borrowed(step)),
            Self::Reclaim(step) => CommandForm::Reclaim(Borrowed(step)),
            Self::EvictKeys(step) => CommandForm::EvictKeys(Borrowed(step)),
            Self::Declare(declare) => CommandForm::Declare(Cow::Borrowed(declare)),
            Self::NoteBackup(last) => CommandForm::NoteBackup(*last),
            Self::Move(step) => CommandForm::Move(Borrowed(step)),
            Self::History(step) => CommandForm::History(Borrowed(step)),
            Self::Restore(step) => CommandForm::Restore(Borrowed(step)),
        };
        form.serialize(serializer)
    }
}

impl<'a> CommandForm<'a> {
    fn of(command: &'a Writes) -> Self {
        let &Writes { scope, api_key, control_index, quota_bytes, ref writes, ref mode } = command;
        let data = Data { scope, api_key, unused: None, quota_bytes, writes: Cow::Borrowed(writes) };
        match mode {
            Mode::Plain if control_index == 0 => Self::Data(data),
            Mode::Plain => Self::Admitted(data, control_index),
            Mode::Atomic(_) if matches!(Form::of(mode), Form::Transaction) => Self::Transaction(data, control_index),
            Mode::Atomic(Atomic { once, listing, receipts, link, eviction, reports_absence: _ }) => match listing {
                _ if let Some(link) = link => {
                    let (listing, receipts) = (Cow::Borrowed(listing), Cow::Borrowed(&**receipts));
                    Self::Linked(data, control_index, **link, *eviction, listing, receipts)
                }
                _ if !receipts.is_empty() => {
                    let (listing, receipts) = (Cow::Borrowed(listing), Cow::Borrowed(&**receipts));
                    Self::Receipted(data, control_index, *once, *eviction, listing, receipts)
                }
                None => Self::Execute(data, control_index, *once, *eviction),
                Some(listing) => Self::Guarded(data, control_index, *once, *eviction, Cow::Borrowed(listing)),
            },
            Mode::Independent(eviction) => Self::Pipeline(data, control_index, *eviction),
        }
    }
}

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let writes = |Data { scope, api_key, unused: _, quota_bytes, writes }, control_index, mode| {
            Self::Writes(Writes { scope, api_key, control_index, quota_bytes, writes: writes.into_owned(), mode })
        };
        let execute = |once, eviction, listing, receipts| {
            Mode::Atomic(Atomic { once, listing, receipts, link: None, eviction, reports_absence: true })
        };
        Ok(match CommandForm::deserialize(deserializer)? {
            CommandForm::Data(data) => writes(data, 0, Mode::Plain),
            CommandForm::Admitted(data, index) => writes(data, index, Mode::Plain),
            CommandForm::Transaction(data, index) => writes(data, index, Mode::Atomic(Atomic::default())),
            CommandForm::Execute(data, index, once, eviction) => {
                writes(data, index, execute(once, eviction, None, Box::default()))
            }
            CommandForm::Guarded(data, index, once, eviction, listing) => {
                writes(data, index, execute(once, eviction, Some(listing.into_owned()), Box::default()))
            }
            CommandForm::Receipted(data, index, once, eviction, listing, receipts) => {
                writes(data, index, execute(once, eviction, listing.into_owned(), receipts.into()))
            }
            CommandForm::Linked(data, index, link, eviction, listing, receipts) => {
                let (listing, receipts, link) = (listing.into_owned(), receipts.into(), Some(link.into()));
                writes(data, index, Mode::Atomic(Atomic { listing, receipts, link, eviction, ..Atomic::default() }))
            }
            CommandForm::Pipeline(data, index, eviction) => writes(data, index, Mode::Independent(eviction)),
            CommandForm::Flush(flush) => Self::Flush(flush),
            CommandForm::FlushLazily(flush) => Self::FlushLazily(flush),
            CommandForm::FlushSpace { flush, space, is_lazy: false } => Self::Flush(Flush { space, ..flush }),
            CommandForm::FlushSpace { flush, space, is_lazy: true } => Self::FlushLazily(Flush { space, ..flush }),
            CommandForm::FlushOnce { flush, space, is_lazy, once } => {
                let flush = Flush { space, once: Some(once), ..flush };
                if is_lazy { Self::FlushLazily(flush) } else { Self::Flush(flush) }
            }
            CommandForm::Admin(admin) => Self::Admin(admin.into_owned()),
            CommandForm::AdminOnce(once) => Self::AdminOnce(once.into_owned()),
            CommandForm::Cleanup(cleanup) => Self::Cleanup(cleanup.into_owned()),
            CommandForm::Registry(change) => Self::Registry(change.into_owned()),
            CommandForm::Fence(fence) => Self::Fence(fence),
            CommandForm::RaiseLevel(raise) => Self::RaiseLevel(raise),
            CommandForm::Expire(step) => Self::Expire(step),
            CommandForm::Accessed(keys) => Self::Accessed(keys.into_owned()),
            CommandForm::Evict(step) => Self::Evict(step.into_owned()),
            CommandForm::Reclaim(step) => Self::Reclaim(step.into_owned()),
            CommandForm::EvictKeys(step) => Self::EvictKeys(step.into_owned()),
            CommandForm::Declare(declare) => Self::Declare(declare.into_owned()),
            CommandForm::NoteBackup(last) => Self::NoteBackup(last),
            CommandForm::Move(step) => Self::Move(step.into_owned()),
            CommandForm::History(step) => Self::History(step.into_owned()),
            CommandForm::Restore(step) => Self::Restore(step.into_owned()),
        })
    }
}

/// Decodes the writes with one allocation, unless they are very many. Serde's own `Arc<[T]>` takes two.
fn decode_writes<'de, 'a, D: Deserializer<'de>>(deserializer: D) -> Result<Cow<'a, Arc<[Write]>>, D::Error> {
    /// The count comes from the input, which may be damaged.
    const RESERVED_WRITES_MAX: usize = 1_024;

    struct WritesVisitor;

    impl<'de> Visitor<'de> for WritesVisitor {
        type Value = Arc<[Write]>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("a sequence of writes")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Self::Value, A::Error> {
            let count = sequence.size_hint().unwrap_or(0).min(RESERVED_WRITES_MAX);
            let mut first: Arc<[Write]> = iter::repeat_with(Write::flushed).take(count).collect();
            for write in Arc::make_mut(&mut first) {
                *write = sequence.next_element()?.ok_or_else(|| A::Error::invalid_length(count, &self))?;
            }
            let rest: Vec<_> = iter::from_fn(|| sequence.next_element().transpose()).collect::<Result<_, _>>()?;
            Ok(if rest.is_empty() { first } else { first.iter().cloned().chain(rest).collect() })
        }
    }

    deserializer.deserialize_seq(WritesVisitor).map(Cow::Owned)
}

fn decode_edit<'de, 'a, D: Deserializer<'de>>(deserializer: D) -> Result<Cow<'a, Box<Edit>>, D::Error> {
    Edit::decode(deserializer).map(Cow::Owned)
}

impl Serialize for Write {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use Cow::Borrowed;
        let key = Borrowed(self.key());
        let form = match self {
            Self::Put { value, condition, expiry, .. } => match expiry {
                None => WriteForm::Put(key, Borrowed(value), Borrowed(condition)),
                Some(expiry) => WriteForm::PutExpiring(key, Borrowed(value), Borrowed(condition), *expiry),
            },
            Self::Add { delta, counter, .. } => match counter {
                Counter::Clamped { condition: Condition::Always, ttl_ms: None } => WriteForm::Bump(key, *delta),
                Counter::Clamped { condition, ttl_ms } => WriteForm::BumpIf(key, *delta, Borrowed(condition), *ttl_ms),
                Counter::Signed => WriteForm::Add(key, *delta),
            },
            Self::Delete { condition, .. } => WriteForm::Delete(key, Borrowed(condition)),
            Self::Touch { condition, ttl_ms, .. } => WriteForm::Touch(key, Borrowed(condition), *ttl_ms),
            Self::Check { condition, .. } => WriteForm::Check(key, Borrowed(condition)),
            Self::DeleteUpTo { revision, .. } => WriteForm::DeleteUpTo(key, *revision),
            Self::Edit { edit, condition, expiry, .. } if !edit.events.is_empty() => {
                WriteForm::AnnouncedEdit(key, Borrowed(edit), Borrowed(condition), *expiry, Borrowed(&edit.events))
            }
            Self::Edit { edit, condition, expiry, .. } => {
                WriteForm::Edit(key, Borrowed(edit), Borrowed(condition), *expiry)
            }
            Self::Patch { patch, condition, expiry, .. } => {
                WriteForm::Patch(key, Borrowed(patch), Borrowed(condition), *expiry)
            }
            Self::Script { text, is_loaded: false, .. } => WriteForm::Script(key, Borrowed(text)),
            Self::Script { text, is_loaded: true, .. } => WriteForm::LoadedScript(key, Borrowed(text)),
            Self::Rename { from, .. } => WriteForm::Rename(key, Borrowed(from)),
            Self::Publish { payload, after, .. } => WriteForm::Publish(key, Borrowed(payload), *after),
        };
        form.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Write {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        fn own<T: Clone>(field: Cow<'_, T>) -> T {
            field.into_owned()
        }
        Ok(match WriteForm::deserialize(deserializer)? {
            WriteForm::Put(key, value, condition) => Self::put(own(key), own(value), own(condition)),
            WriteForm::PutExpiring(key, value, condition, expiry) => {
                Self::Put { key: own(key), value: own(value), condition: own(condition), expiry: Some(expiry) }
            }
            WriteForm::Bump(key, delta) => Self::bump(own(key), delta),
            WriteForm::BumpIf(key, delta, condition, ttl_ms) => {
                Self::Add { key: own(key), delta, counter: Counter::Clamped { condition: own(condition), ttl_ms } }
            }
            WriteForm::Add(key, delta) => Self::Add { key: own(key), delta, counter: Counter::Signed },
            WriteForm::Delete(key, condition) => Self::Delete { key: own(key), condition: own(condition) },
            WriteForm::Touch(key, condition, ttl_ms) => {
                Self::Touch { key: own(key), condition: own(condition), ttl_ms }
            }
            WriteForm::Check(key, condition) => Self::Check { key: own(key), condition: own(condition) },
            WriteForm::DeleteUpTo(key, revision) => Self::DeleteUpTo { key: own(key), revision },
            WriteForm::Edit(key, edit, condition, expiry) => {
                Self::Edit { key: own(key), edit: own(edit), condition: own(condition), expiry }
            }
            WriteForm::AnnouncedEdit(_, _, _, _, events) if events.is_empty() => {
                return Err(serde::de::Error::custom("an announced edit has no event"));
            }
            WriteForm::AnnouncedEdit(key, edit, condition, expiry, events) => {
                let mut edit = own(edit);
                edit.events = events.into_owned().into();
                Self::Edit { key: own(key), edit, condition: own(condition), expiry }
            }
            WriteForm::Patch(key, patch, condition, expiry) => {
                Self::Patch { key: own(key), patch: own(patch), condition: own(condition), expiry }
            }
            WriteForm::Script(digest, text) => Self::Script { digest: own(digest), text: own(text), is_loaded: false },
            WriteForm::LoadedScript(digest, text) => {
                Self::Script { digest: own(digest), text: own(text), is_loaded: true }
            }
            WriteForm::Rename(key, from) => Self::Rename { key: own(key), from: own(from) },
            WriteForm::Publish(channel, payload, after) => {
                Self::Publish { channel: own(channel), payload: own(payload), after }
            }
        })
    }
}

/// An [`Outcome`] as the leader sends it to the node that forwarded the command.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct EncodedOutcome(OutcomeForm);

impl Command {
    /// Returns the function that encodes this command's outcome. The proposer expects the form that belongs to its command.
    pub fn outcome_encoder(&self) -> impl FnOnce(Outcome) -> EncodedOutcome + use<> {
        let form = self.writes().map_or(Form::Execute, |writes| Form::of(&writes.mode));
        move |outcome| {
            EncodedOutcome(match outcome {
                Outcome::Writes(outcome) => OutcomeForm::of(form, outcome),
                Outcome::Done(done) => OutcomeForm::Done(done),
                Outcome::Refused(rejection) => OutcomeForm::Refused(rejection),
            })
        }
    }
}

impl OutcomeForm {
    fn of(form: Form, WritesOutcome { revision, result }: WritesOutcome) -> Self {
        let each = |accepted: Accepted| accepted.applied().collect();
        match (form, result) {
            (Form::Data, Ok(accepted)) => Self::Data { revision, sum: Ok(accepted.sum) },
            (Form::Data, Err(refusal)) => Self::Data { revision, sum: Err(refusal.rejection) },
            (Form::Transaction, result) => Self::Transaction { revision, results: result.map(each) },
            (Form::Execute, result) => {
                let &Accepted { is_replay, was_absent, .. } = result.as_ref().unwrap_or(&Accepted::default());
                Self::Executed { revision, is_replay, was_absent, results: result.map(each) }
            }
            (Form::Pipeline, Ok(accepted)) => Self::Pipeline { revision, results: accepted.results },
            (Form::Pipeline, Err(refusal)) => Self::Refused(refusal.rejection),
        }
    }
}

impl From<EncodedOutcome> for Outcome {
    fn from(EncodedOutcome(form): EncodedOutcome) -> Self {
        let all = |results: Vec<WriteOutcome>| Accepted::of(results.into_iter().map(Ok).collect());
        let (revision, result) = match form {
            OutcomeForm::Done(done) => return Self::Done(done),
            OutcomeForm::Refused(rejection) => return Self::Refused(rejection),
            OutcomeForm::Data { revision, sum } => (revision, sum.map(Accepted::plain).map_err(Refusal::from)),
            OutcomeForm::Transaction { revision, results } => (revision, results.map(all)),
            OutcomeForm::Executed { revision, is_replay, was_absent, results } => {
                (revision, results.map(|results| Accepted { is_replay, was_absent, ..all(results) }))
            }
            OutcomeForm::Pipeline { revision, results } => (revision, Ok(Accepted::of(results))),
        };
        Self::Writes(WritesOutcome { revision, result })
    }
}
