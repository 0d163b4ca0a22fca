//! The simulated network. Messages wait in a queue until they are due, and links can be slow, lossy, or cut in one
//! direction.
//!
//! 1. It replaces gRPC, whose streams never lose, duplicate or reorder frames. So a bad network delays messages, breaks
//!    connections with the data in flight, and leaves it unknown whether a request arrived. Requests are independent,
//!    and may overtake each other and streams. Requests between nodes are also duplicated where that must be harmless:
//!    all except those that carry commands, which nothing below the transport ever resends.
//! 2. A message on a cut link is lost, or held until the cut heals, however late that is.
//! 3. Each message is received on the destination host's runtime, during that host's time slice.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use axum::{body::Body, http::Request};
use bytes::Bytes;
use consensus::transport::wire::{Route, WireError};
use futures_util::{StreamExt, stream, stream::BoxStream};
use insidb_testkit::Random;
use server::{
    embed::Embedded,
    peer::{Inbound, Sender, message::Told},
};
use tokio::{
    io::DuplexStream,
    sync::{Semaphore, mpsc, oneshot},
    task::AbortHandle,
};

use crate::trace::Trace;

mod bandwidth;
mod delays;
mod holds;
mod names;
mod packet;
mod redis;
mod sockets;
mod way;

use bandwidth::Bandwidth;
use delays::DelayedVotes;
use holds::Holds;
use names::{Directory, NameServer};
use packet::{Asked, Packet, Replied, Reply};

pub(crate) use holds::Kind;
pub(crate) use names::NameService;
pub(crate) use redis::Pipeline;
pub(crate) use sockets::Socket;
pub(crate) use way::SimNetwork;

/// The index of a machine on the network. The nodes come first, then one index for all clients, then the copies of
/// nodes.
pub(crate) type Place = usize;

/// The flow control window: how many frames may be in flight or unread in one direction of a stream.
const WINDOW_FRAMES: usize = 16;

/// The longest delay before a sender retransmits to a machine that was unresponsive, in microseconds.
const RETRY_MAX_US: u64 = 1_000_000;

/// The delays and losses of a link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Weather {
    /// The least and the greatest delay, in microseconds.
    pub(crate) delay_us: (u64, u64),
    /// How many of a thousand requests and responses are lost. Messages of streams are exempt.
    pub(crate) loss_per_mille: u64,
    /// How many of a thousand idempotent requests between nodes are delivered twice.
    pub(crate) doubled_per_mille: u64,
}

/// The answer to an HTTP request. The replies to a Redis pipeline are the body of an answer with status 200.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) generation: Option<u64>,
    pub(crate) body: Bytes,
}

/// One process's connection to the network.
#[derive(Default)]
struct Port {
    inbound: Option<Arc<dyn Inbound>>,
    app: Option<Arc<Embedded>>,
    calls: BTreeMap<u64, oneshot::Sender<Replied>>,
    opening: BTreeMap<u64, oneshot::Sender<Result<(), WireError>>>,
    /// The receivers of stream frames, by stream id and whether this is the end that opened the stream.
    frames: BTreeMap<(u64, bool), mpsc::UnboundedSender<Result<Bytes, WireError>>>,
    /// The tasks that send the answers on streams that other nodes opened.
    pumps: BTreeMap<u64, AbortHandle>,
    /// The clients' ends of the idle Redis connections, by their numbers.
    connections: BTreeMap<u64, DuplexStream>,
    /// The input of each connection of watchers and subscribers. Removing it ends the connection.
    sockets: BTreeMap<u64, mpsc::UnboundedSender<Bytes>>,
}

struct Ends {
    opener: Place,
    acceptor: Place,
    credit: [Arc<Semaphore>; 2],
}

#[derive(Default)]
struct Link {
    is_cut: bool,
    /// Whether the receiver's peer port is closed. Connections that the receiver opens still work.
    is_closed: bool,
    held: Vec<Packet>,
}

struct State {
    now_ns: u64,
    random: Random,
    trace: Trace,
    next_id: u64,
    sequence: u64,
    weather: Weather,
    bandwidth: Bandwidth,
    directory: Directory,
    due: BTreeMap<(Place, u64, u64), (Place, Packet)>,
    links: BTreeMap<(Place, Place), Link>,
    delayed_votes: DelayedVotes,
    holds: Holds,
    lanes: BTreeMap<(u64, bool), u64>,
    streams: BTreeMap<u64, Ends>,
    /// The requests being served, with the two hosts involved.
    serving: BTreeMap<u64, (Place, Place)>,
    ports: BTreeMap<Place, Port>,
    /// How many messages with forwarded Redis commands a leader has answered.
    forwarded: u64,
}

/// A shared handle to the simulated network.
#[derive(Clone)]
pub(crate) struct Net(Arc<Mutex<State>>);

impl fmt::Debug for Net {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Net(..)")
    }
}

impl State {
    fn id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn send(&mut self, from: Place, to: Place, packet: Packet) {
        let Some(packet) = self.delayed_votes.intercept(from, to, packet) else { return };
        let Some(packet) = self.holds.intercept(from, to, packet) else { return };
        let is_stream = packet.lane().is_some() || matches!(packet, Packet::Broken { .. });
        let link = self.links.entry((from, to)).or_default();
        if link.is_cut || (link.is_closed && packet.is_for_listener()) {
            if is_stream || self.random.chance(500) {
                link.held.push(packet);
            }
            return;
        }
        if !is_stream && self.random.chance(self.weather.loss_per_mille) {
            // Half of the callers see their connection break. The others wait until they time out.
            if let Packet::Reply { id, .. } = packet
                && self.random.chance(500)
            {
                self.deliver(from, to, Packet::broken_reply(id));
            }
            return;
        }
        if let Packet::Call { sender, asked, .. } = &packet
            && asked.may_arrive_twice()
            && self.random.chance(self.weather.doubled_per_mille)
        {
            // The duplicate gets a new id, so its response is discarded.
            let double = Packet::Call { id: self.id(), sender: *sender, asked: asked.clone() };
            self.deliver(from, to, double);
        }
        self.deliver(from, to, packet);
    }

    fn deliver(&mut self, from: Place, to: Place, packet: Packet) {
        let (low, high) = self.weather.delay_us;
        let mut at = self.bandwidth.send(from, packet.bytes(), self.now_ns) + 1_000 * self.random.between(low, high);
        if let Some(lane) = packet.lane() {
            let last = self.lanes.entry(lane).or_default();
            at = at.max(*last);
            *last = at;
        }
        self.sequence += 1;
        self.due.insert((to, at, self.sequence), (from, packet));
    }

    /// Breaks a stream. Each end is notified when its link allows.
    fn break_stream(&mut self, id: u64) {
        let Some(Ends { opener, acceptor, .. }) = self.streams.remove(&id) else { return };
        self.send(acceptor, opener, Packet::Broken { id });
        self.send(opener, acceptor, Packet::Broken { id });
    }

    fn streams_between(&self, one: Place, other: Place) -> Vec<u64> {
        let between = |ends: &Ends| [(one, other), (other, one)].contains(&(ends.opener, ends.acceptor));
        self.streams.iter().filter(|(_, ends)| between(ends)).map(|(id, _)| *id).collect()
    }
}

impl Net {
    pub(crate) fn new(random: Random, weather: Weather, trace: Trace) -> Self {
        let state = State {
            now_ns: 0,
            random,
            trace,
            next_id: 0,
            sequence: 0,
            weather,
            bandwidth: Bandwidth::default(),
            directory: Directory::default(),
            due: BTreeMap::new(),
            links: BTreeMap::new(),
            delayed_votes: DelayedVotes::default(),
            holds: Holds::default(),
            lanes: BTreeMap::new(),
            streams: BTreeMap::new(),
            serving: BTreeMap::new(),
            ports: BTreeMap::new(),
            forwarded: 0,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_now(&self, now_ns: u64) {
        self.state().now_ns = now_ns;
    }

    pub(crate) fn set_weather(&self, weather: Weather) {
        self.state().weather = weather;
    }

    /// Cuts one direction.
    pub(crate) fn cut(&self, from: Place, to: Place) {
        self.state().links.entry((from, to)).or_default().is_cut = true;
    }

    /// Cuts the connections that `from` opens to `to`.
    pub(crate) fn close_port(&self, from: Place, to: Place) {
        self.state().links.entry((from, to)).or_default().is_closed = true;
    }

    /// Heals all cuts. Held messages are delivered, and some connections break.
    pub(crate) fn heal(&self) {
        let mut state = self.state();
        let cut: Vec<(Place, Place)> =
            state.links.iter().filter(|(_, link)| link.is_cut || link.is_closed).map(|(ends, _)| *ends).collect();
        for (from, to) in cut {
            let link = state.links.entry((from, to)).or_default();
            (link.is_cut, link.is_closed) = (false, false);
            let held = std::mem::take(&mut link.held);
            for packet in held {
                state.send(from, to, packet);
            }
            if state.random.chance(500) {
                for id in state.streams_between(from, to) {
                    state.break_stream(id);
                }
            }
        }
    }

    /// Fails the client requests that are due at an unresponsive machine, as if their connections had broken.
    pub(crate) fn lose_requests(&self, place: Place) {
        let mut state = self.state();
        let due = state.due.range((place, 0, 0)..=(place, state.now_ns, u64::MAX));
        let requests =
            due.filter(|(_, (_, packet))| matches!(packet, Packet::Request { .. } | Packet::Pipeline { .. }));
        for key in requests.map(|(key, _)| *key).collect::<Vec<_>>() {
            let (from, request) = state.due.remove(&key).expect("it is there");
            state.send(place, from, Packet::Response { id: request.id(), answer: None });
        }
    }

    /// Resumes a machine after a long outage. Messages that were sent meanwhile arrive when their senders retransmit,
    /// as in TCP, and so later than messages on new connections.
    pub(crate) fn resume(&self, place: Place) {
        let mut state = self.state();
        let now = state.now_ns;
        let mut retries = BTreeMap::new();
        let missed: Vec<_> = state.due.range((place, 0, 0)..=(place, now, u64::MAX)).map(|(key, _)| *key).collect();
        for key in missed {
            let (from, packet) = state.due.remove(&key).expect("it is there");
            let backoff_ns = 1_000 * state.random.below(RETRY_MAX_US);
            let mut at = *retries.entry(from).or_insert(now + backoff_ns);
            if let Some(lane) = packet.lane() {
                let last = state.lanes.entry(lane).or_default();
                at = at.max(*last);
                *last = at;
            }
            state.due.insert((place, at, key.2), (from, packet));
        }
    }

    /// Connects a newly started process to the network.
    pub(crate) fn plug_in(&self, place: Place) {
        self.state().ports.insert(place, Port::default());
    }

    /// Disconnects a process that has exited, and breaks its connections.
    pub(crate) fn unplug(&self, place: Place) {
        let mut state = self.state();
        let port = state.ports.remove(&place);
        let ids: Vec<u64> = state
            .streams
            .iter()
            .filter(|(_, ends)| [ends.opener, ends.acceptor].contains(&place))
            .map(|(id, _)| *id)
            .collect();
        for id in ids {
            state.break_stream(id);
        }
        let broken: Vec<(u64, Place)> =
            state.serving.iter().filter(|(_, (at, _))| *at == place).map(|(id, (_, caller))| (*id, *caller)).collect();
        for (id, caller) in broken {
            state.serving.remove(&id);
            state.reply_broken(place, caller, id);
        }
        drop(state);
        // Dropping the port may send messages.
        drop(port);
    }

    /// Sets the handler of this node's clients, and closes its streams and its idle Redis connections.
    pub(crate) fn serve_clients(&self, place: Place, app: Option<Arc<Embedded>>) {
        if let Some(port) = self.state().ports.get_mut(&place) {
            port.app = app;
            port.connections.clear();
            port.sockets.clear();
        }
    }

    /// Sends an HTTP request; the answer comes to `from`, unless it is lost.
    pub(crate) fn request(&self, from: Place, to: Place, is_private: bool, request: Request<Body>) -> u64 {
        let mut state = self.state();
        let id = state.id();
        state.send(from, to, Packet::Request { id, is_private, request: Box::new(request) });
        id
    }

    /// Takes the responses that have arrived for clients. `None` marks a broken connection.
    pub(crate) fn responses(&self, place: Place) -> Vec<(u64, Option<Answer>)> {
        let due = self.take_due(place);
        due.into_iter()
            .filter_map(|(_, packet)| match packet {
                Packet::Response { id, answer } => Some((id, answer)),
                _ => None,
            })
            .collect()
    }

    fn take_due(&self, place: Place) -> Vec<(Place, Packet)> {
        let mut state = self.state();
        let now = state.now_ns;
        let keys: Vec<_> = state.due.range((place, 0, 0)..=(place, now, u64::MAX)).map(|(key, _)| *key).collect();
        let mut due = Vec::with_capacity(keys.len());
        for key in keys {
            let (from, packet) = state.due.remove(&key).expect("it is there");
            let event = format_args!("{} {from}>{place} {} {}", packet.kind(), packet.id(), packet.bytes()).to_string();
            state.trace.note(now, &event);
            due.push((from, packet));
        }
        due
    }

    /// Delivers the messages that are due for a node. Call it on that node's runtime.
    pub(crate) fn receive(&self, place: Place) {
        for (from, packet) in self.take_due(place) {
            self.receive_one(place, from, packet);
        }
    }

    /// Refuses the messages that are due for a node without a process.
    pub(crate) fn refuse(&self, place: Place) {
        for (from, packet) in self.take_due(place) {
            let mut state = self.state();
            let refused = || WireError::Unreachable("nobody listens".to_owned());
            match packet {
                Packet::Call { id, .. } => state.send(place, from, Packet::Reply { id, replied: Err(refused()) }),
                Packet::Open { id, .. } => {
                    state.streams.remove(&id);
                    state.send(place, from, Packet::Opened { id, opened: Err(refused()) });
                }
                Packet::Request { id, .. } | Packet::Pipeline { id, .. } => {
                    state.send(place, from, Packet::Response { id, answer: None })
                }
                Packet::Connect { id, .. } => {
                    state.send(place, from, Packet::Segment { id, to_client: true, bytes: None })
                }
                _ => {}
            }
        }
    }

    fn receive_one(&self, place: Place, from: Place, packet: Packet) {
        let mut state = self.state();
        let Some(port) = state.ports.get_mut(&place) else { return };
        match packet {
            Packet::Call { id, sender, asked } => {
                let Some(inbound) = port.inbound.clone() else {
                    let replied = Err(WireError::Unreachable("nobody listens".to_owned()));
                    return state.send(place, from, Packet::Reply { id, replied });
                };
                state.serving.insert(id, (place, from));
                drop(state);
                let net = self.clone();
                tokio::spawn(async move {
                    let replied = answer(&*inbound, sender, asked).await;
                    net.finish(place, from, id, Packet::Reply { id, replied });
                });
            }
            Packet::Reply { id, replied } => {
                let waiting = port.calls.remove(&id);
                if matches!(&replied, Ok(Reply::Node(told)) if matches!(**told, Told::Executed(_))) {
                    state.forwarded += 1;
                }
                drop(state);
                if let Some(waiting) = waiting {
                    let _ = waiting.send(replied);
                }
            }
            Packet::Open { id, sender, route } => self.accept(state, place, from, id, (sender, route)),
            Packet::Opened { id, opened } => {
                let waiting = port.opening.remove(&id);
                if opened.is_err() {
                    port.frames.remove(&(id, true));
                    state.streams.remove(&id);
                }
                drop(state);
                if let Some(waiting) = waiting {
                    let _ = waiting.send(opened);
                }
            }
            Packet::Frame { id, to_opener, bytes } => {
                if let Some(frames) = port.frames.get(&(id, to_opener)).cloned() {
                    drop(state);
                    let _ = frames.send(Ok(bytes));
                }
            }
            Packet::End { id, to_opener } => {
                let frames = port.frames.remove(&(id, to_opener));
                drop(state);
                drop(frames);
            }
            Packet::Abandoned { id } => {
                let (frames, pump) = (port.frames.remove(&(id, false)), port.pumps.remove(&id));
                state.streams.remove(&id);
                drop(state);
                drop(frames);
                pump.inspect(AbortHandle::abort);
            }
            Packet::Broken { id } => {
                let ends = [port.frames.remove(&(id, true)), port.frames.remove(&(id, false))];
                let (opening, pump) = (port.opening.remove(&id), port.pumps.remove(&id));
                drop(state);
                let broke = || WireError::Broken("the connection broke".to_owned());
                for frames in ends.into_iter().flatten() {
                    let _ = frames.send(Err(broke()));
                }
                if let Some(opening) = opening {
                    let _ = opening.send(Err(broke()));
                }
                pump.inspect(AbortHandle::abort);
            }
            Packet::Request { id, is_private, request } => {
                let Some(app) = port.app.clone() else {
                    return state.send(place, from, Packet::Response { id, answer: None });
                };
                state.serving.insert(id, (place, from));
                drop(state);
                let net = self.clone();
                tokio::spawn(async move {
                    let answer = http_answer(&app, is_private, *request).await;
                    drop(app);
                    net.finish(place, from, id, Packet::Response { id, answer });
                });
            }
            Packet::Pipeline { id, pipeline } => self.serve_pipeline(state, place, from, id, pipeline),
            Packet::Connect { id, listener } => self.serve_socket(state, place, from, id, listener),
            Packet::Segment { id, bytes: Some(bytes), .. } => {
                drop(port.sockets.get(&id).map(|input| input.send(bytes)))
            }
            Packet::Segment { id, bytes: None, .. } => drop(port.sockets.remove(&id)),
            Packet::Response { .. } => {}
        }
    }

    /// Sends the response to a request, unless its connection has broken.
    fn finish(&self, place: Place, to: Place, id: u64, packet: Packet) {
        let mut state = self.state();
        if state.serving.remove(&id).is_some() {
            state.send(place, to, packet);
        }
    }

    fn accept(
        &self,
        mut state: MutexGuard<'_, State>,
        place: Place,
        from: Place,
        id: u64,
        (sender, route): (Sender, Route),
    ) {
        let known = state.streams.get(&id).map(|ends| ends.credit.clone());
        let port = state.ports.get_mut(&place).expect("the caller has looked");
        let (Some(inbound), Some(credit)) = (port.inbound.clone(), known) else {
            state.streams.remove(&id);
            let opened = Err(WireError::Unreachable("nobody listens".to_owned()));
            return state.send(place, from, Packet::Opened { id, opened });
        };
        let (incoming_frames, frames) = mpsc::unbounded_channel();
        port.frames.insert((id, false), incoming_frames);
        drop(state);
        let (net, frames) = (self.clone(), incoming(frames, credit[0].clone()));
        let pump = tokio::spawn(async move {
            match inbound.group_stream(sender, route, frames).await {
                Ok(answers) => {
                    net.state().send(place, from, Packet::Opened { id, opened: Ok(()) });
                    net.pump(place, from, id, answers, credit[1].clone()).await;
                }
                Err(refusal) => {
                    let opened = Err(WireError::Refused(refusal.0));
                    net.state().send(place, from, Packet::Opened { id, opened });
                }
            }
        });
        if let Some(port) = self.state().ports.get_mut(&place) {
            port.pumps.insert(id, pump.abort_handle());
        }
    }

    /// Sends a stream's frames in one direction, as fast as the other end takes them.
    async fn pump(
        &self,
        from: Place,
        to: Place,
        id: u64,
        mut frames: BoxStream<'static, Bytes>,
        credit: Arc<Semaphore>,
    ) {
        let is_of = |ends: &Ends| ends.opener == to;
        while let Some(bytes) = frames.next().await {
            credit.acquire().await.expect("it is never closed").forget();
            let mut state = self.state();
            let Some(to_opener) = state.streams.get(&id).map(is_of) else { return };
            state.send(from, to, Packet::Frame { id, to_opener, bytes });
        }
        let mut state = self.state();
        if let Some(to_opener) = state.streams.get(&id).map(is_of) {
            state.send(from, to, Packet::End { id, to_opener });
        }
    }
}

impl State {
    fn reply_broken(&mut self, from: Place, to: Place, id: u64) {
        let is_client = !self.ports.contains_key(&to) && !self.directory.has(to);
        let packet = if is_client { Packet::Response { id, answer: None } } else { Packet::broken_reply(id) };
        self.send(from, to, packet);
    }
}

async fn answer(inbound: &dyn Inbound, sender: Sender, asked: Asked) -> Replied {
    let refused = |refusal: consensus::transport::wire::Refusal| WireError::Refused(refusal.0);
    match asked {
        Asked::Group(route, bytes) => inbound.group_call(sender, route, bytes).await.map(Reply::Group).map_err(refused),
        Asked::Node(ask) => {
            let told = inbound.ask(sender, *ask).await;
            told.map(|told| Reply::Node(Box::new(told))).map_err(refused)
        }
    }
}

async fn http_answer(app: &Embedded, is_private: bool, request: Request<Body>) -> Option<Answer> {
    let response = app.request(is_private, request).await;
    let (parts, body) = response.into_parts();
    let header = parts.headers.get(api::header::CACHE_GENERATION);
    let generation = header.and_then(|value| value.to_str().ok()).and_then(|text| text.parse().ok());
    // A body that breaks off breaks the connection.
    let body = http_body_util::BodyExt::collect(body).await.ok()?.to_bytes();
    Some(Answer { status: parts.status.as_u16(), generation, body })
}

/// The frames that arrive at one end of a stream.
fn incoming(
    frames: mpsc::UnboundedReceiver<Result<Bytes, WireError>>,
    credit: Arc<Semaphore>,
) -> BoxStream<'static, Result<Bytes, WireError>> {
    stream::unfold((frames, credit), |(mut frames, credit)| async move {
        let frame = frames.recv().await?;
        credit.add_permits(1);
        Some((frame, (frames, credit)))
    })
    .boxed()
}
