//! The messages between executors. The order of variants and fields in this file **is their format**.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use commands::{Database, Load, Outcome, Step, script::Source};
use serde::{Deserialize, Serialize};
use service::stats::Refusal;
use state::{
    ids::{ApiKeyHash, ScopeId},
    kv::Key,
};

use crate::request::{Ended, Failure, Progress, Request, Response, Timing};

/// A message from another node's executor.
#[derive(Serialize, Deserialize)]
pub(crate) enum Message {
    /// Requests for the leader, each with the milliseconds until its deadline. The caller is the hash of an API key, or `None` for
    /// the root key. A [`Trailer`] follows. Then come three lists with an item for each request: its commit time and whether it is observed,
    /// whether it is patient and its reply bytes, and its databases and new scripts. Two last lists may say which of the new scripts are
    /// loaded, and which requests touch no key. A script that the message has called before has no text.
    Execute(Option<ApiKeyHash>, Vec<(Request, u64)>),
    /// A question about this node's subscribers.
    Census(pubsub::Question),
    /// Invalidations for a connection of this node.
    Invalidate(Invalidations),
    /// The sender's subscriptions (feature level 11). The response says whether this node has all earlier announcements.
    Subscriptions(pubsub::Announcement),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Trailer {
    /// The sender's wall clock, in milliseconds since the Unix epoch.
    sent_unix_ms: u64,
    progress: Vec<Option<Progress>>,
}

/// What follows [`Message::Execute`].
type Parts = (Trailer, Vec<(Duration, bool)>, Vec<(bool, usize)>, Vec<(Vec<Database>, Vec<Source>)>);

/// One message of a [route](crate::redirects). Its response is a [`Target`](pubsub::Target).
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Invalidations {
    pub(crate) route: u64,
    pub(crate) scope: ScopeId,
    pub(crate) target: u64,
    /// `None` stands for all keys.
    pub(crate) keys: Vec<Option<Key>>,
    pub(crate) is_last: bool,
}

/// A [`Response`]. The timings of all responses follow, and then the position, the flushed store and the
/// footprint of each that has either.
#[derive(Serialize, Deserialize)]
pub(crate) struct ResponseForm {
    #[serde(with = "serde_bytes")]
    replies: Vec<u8>,
    ends: Vec<usize>,
    failure: Option<Failure>,
    selected: Option<Database>,
    published: Option<u64>,
    /// One item for each reply that is an error.
    errors: Vec<Option<Refusal>>,
    hits: u64,
    misses: u64,
}

pub(crate) fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(message).expect("a message is plain data: encoding cannot fail")
}

pub(crate) fn encode_requests(caller: Option<ApiKeyHash>, requests: Vec<(Request, u64)>, sent_unix_ms: u64) -> Vec<u8> {
    let all = || requests.iter().map(|(request, _)| request);
    let trailer = Trailer { sent_unix_ms, progress: all().map(|it| it.progress).collect() };
    let times = Vec::from_iter(all().map(|it| (it.commit_time, it.is_observed)));
    let memory = Vec::from_iter(all().map(|it| (it.is_patient, it.reply_bytes)));
    let databases = Vec::from_iter(all().map(|it| (it.databases.clone(), it.scripts.clone())));
    let loaded = Vec::from_iter(all().flat_map(|it| &it.scripts).map(|source| source.is_loaded));
    let no_touch = Vec::from_iter(all().map(|it| it.is_no_touch));
    let mut bytes = encode(&(Message::Execute(caller, requests), trailer, times, memory, databases));
    if no_touch.contains(&true) {
        bytes.extend(encode(&(loaded, no_touch)));
    } else if loaded.contains(&true) {
        bytes.extend(encode(&loaded));
    }
    bytes
}

/// Calls `visit` with each call of a script but the first, and with that first one.
pub(crate) fn visit_repeats(requests: &mut [(Request, u64)], visit: fn(&mut Source, &Source)) {
    let mut firsts = BTreeMap::new();
    let with_scripts = requests.iter_mut().filter(|(request, _)| request.load == Load::Script);
    for source in with_scripts.flat_map(|(request, _)| Arc::make_mut(&mut request.steps)).flat_map(Step::sources_mut) {
        firsts.entry(source.digest().0).and_modify(|first| visit(source, first)).or_insert_with(|| source.clone());
    }
}

/// Returns the message, and its sender's wall clock if it has requests.
pub(crate) fn decode_message(bytes: &[u8]) -> Option<(Message, Option<u64>)> {
    let (mut message, rest) = postcard::take_from_bytes(bytes).ok()?;
    let Message::Execute(_, requests) = &mut message else { return Some((message, None)) };
    visit_repeats(requests, Source::clone_from);
    let ((Trailer { sent_unix_ms, progress }, times, memory, mut databases), rest) =
        postcard::take_from_bytes::<Parts>(rest).ok()?;
    let (loaded, rest) = postcard::take_from_bytes::<Vec<bool>>(rest).unwrap_or_default();
    let no_touch = postcard::from_bytes::<Vec<bool>>(rest).unwrap_or_default();
    requests.iter_mut().zip(no_touch).for_each(|((request, _), is_no_touch)| request.is_no_touch = is_no_touch);
    databases
        .iter_mut()
        .flat_map(|(_, scripts)| scripts)
        .zip(loaded)
        .for_each(|(it, is_loaded)| it.is_loaded = is_loaded);
    let parts = progress.into_iter().zip(times).zip(memory).zip(databases);
    for ((request, _), (((progress, time), memory), databases)) in requests.iter_mut().zip(parts) {
        (request.progress, (request.databases, request.scripts)) = (progress, databases);
        request.is_blind = request.steps.iter().all(Step::is_blind);
        ((request.commit_time, request.is_observed), (request.is_patient, request.reply_bytes)) = (time, memory);
    }
    Some((message, Some(sent_unix_ms)))
}

pub(crate) fn encode_responses(responses: &mut [Response]) -> Vec<u8> {
    let forms = responses.iter_mut().map(
        |&mut Response { ref mut replies, ref ended, failure, selected, published, hits, misses, .. }| {
            let ends = ended.iter().map(|ended| ended.end).collect();
            let errors = ended.iter().filter(|it| it.outcome == Outcome::Error).map(|it| it.refusal).collect();
            ResponseForm { replies: std::mem::take(replies), ends, failure, selected, published, errors, hits, misses }
        },
    );
    let mut bytes = encode(&(Vec::from_iter(forms), Vec::from_iter(responses.iter().map(|response| response.timing))));
    for (at, Response { flushed, footprint, .. }) in responses.iter().enumerate() {
        if flushed.is_some() || footprint.is_some() {
            bytes.extend(encode(&(at, flushed, footprint)));
        }
    }
    bytes
}

/// Returns one response for each request.
pub(crate) fn decode_responses(bytes: &[u8], requests: &[&Request]) -> Option<Vec<Response>> {
    let ((forms, timings), mut rest) = postcard::take_from_bytes::<(Vec<ResponseForm>, Vec<Timing>)>(bytes).ok()?;
    let decoded = forms.into_iter().zip(requests).map(|(form, request)| form.decode(request));
    let mut responses = decoded.collect::<Option<Vec<_>>>()?;
    responses.iter_mut().zip(timings).for_each(|(response, timing)| response.timing = timing);
    while let Ok(((at, flushed, footprint), later)) = postcard::take_from_bytes::<(usize, _, _)>(rest) {
        let response = responses.get_mut(at)?;
        (response.flushed, response.footprint, rest) = (flushed, footprint, later);
    }
    (responses.len() == requests.len()).then_some(responses)
}

impl ResponseForm {
    fn decode(self, request: &Request) -> Option<Response> {
        let Self { replies, ends, failure, selected, published, errors, hits, misses } = self;
        let (mut errors, mut ended, mut start) = (errors.into_iter(), Vec::with_capacity(ends.len()), 0);
        for (at, end) in ends.into_iter().enumerate() {
            // A receipt may have more replies than a repeat has steps.
            let reply = replies.get(std::mem::replace(&mut start, end)..end)?;
            let outcome = request.steps.get(at).map_or(Outcome::Reply, |step| Outcome::decode(step, reply));
            let refusal = if outcome == Outcome::Error { errors.next().flatten() } else { None };
            ended.push(Ended { end, outcome, refusal });
        }
        Some(Response { replies, ended, failure, selected, published, hits, misses, ..Response::default() })
    }
}
