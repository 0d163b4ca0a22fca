//! An in-process [`Wire`] with fault injection, for tests and simulated networks.
//!
//! A cut direction delivers nothing. A request then times out, and a stream stalls until the direction is healed, as
//! with TCP. A frozen stream stalls forever without an error, like a half-open connection. A member that has left
//! refuses connections. Every direction can have a delay, and streams can have a bandwidth limit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use storage::Engine;
use tokio::{sync::watch, time::Instant};

use crate::{
    group::Group,
    transport::wire::{Frames, Refusal, Route, Wire, WireError},
    types::MemberId,
};

/// The most items of a delayed stream that are in flight at once.
const DELAYED_MAX: usize = 256;

trait Member: Send + Sync {
    fn receive(&self, route: Route, message: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>>;
    fn receive_stream(&self, route: Route, frames: Frames)
    -> BoxFuture<'_, Result<BoxStream<'static, Bytes>, Refusal>>;
}

impl<E: Engine> Member for Group<E> {
    fn receive(&self, route: Route, message: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        Box::pin(async move { Self::receive(self, &route, message).await })
    }

    fn receive_stream(
        &self,
        route: Route,
        frames: Frames,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Bytes>, Refusal>> {
        Box::pin(async move { Self::receive_stream(self, &route, frames).await })
    }
}

#[derive(Default)]
struct State {
    members: BTreeMap<MemberId, Arc<dyn Member>>,
    cut: BTreeSet<(MemberId, MemberId)>,
    /// Streams opened before this number are broken.
    broken: u64,
    /// Streams opened before this number have stalled for ever.
    frozen: u64,
    streams: u64,
    stream_bytes: u64,
    /// The one-way delay of every message.
    delay: Duration,
    /// The bandwidth of each direction of a stream, or `None` for no limit.
    stream_bytes_per_s: Option<u64>,
}

/// Connects the members of one group. Clones share the same hub.
#[derive(Clone, Default)]
pub struct Hub {
    state: Arc<Mutex<State>>,
    changed: watch::Sender<()>,
}

impl Hub {
    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.changed.send_replace(());
    }

    /// Makes a member reachable.
    pub fn join<E: Engine>(&self, group: &Group<E>) {
        let member: Arc<dyn Member> = Arc::new(group.clone());
        self.change(|state| {
            state.members.insert(group.member(), member);
        });
    }

    /// Removes a member, and breaks all open streams.
    pub fn leave(&self, member: MemberId) {
        self.change(|state| {
            state.members.remove(&member);
            state.broken = state.streams + 1;
        });
    }

    /// Nothing that `from` sends arrives at `to`.
    pub fn cut(&self, from: MemberId, to: MemberId) {
        self.change(|state| {
            state.cut.insert((from, to));
        });
    }

    /// Cuts a member off from all others, both ways.
    pub fn isolate(&self, member: MemberId, others: &[MemberId]) {
        for other in others.iter().filter(|other| **other != member) {
            self.cut(member, *other);
            self.cut(*other, member);
        }
    }

    /// Heals all cuts.
    pub fn heal(&self) {
        self.change(|state| state.cut.clear());
    }

    /// Breaks every open stream. New streams work immediately.
    pub fn break_streams(&self) {
        self.change(|state| state.broken = state.streams + 1);
    }

    /// Stalls every open stream forever, without an error. New streams work immediately.
    pub fn freeze_streams(&self) {
        self.change(|state| state.frozen = state.streams + 1);
    }

    /// Sets the one-way delay for later requests, and for streams that are opened later.
    pub fn set_delay(&self, delay: Duration) {
        self.change(|state| state.delay = delay);
    }

    /// Limits the bandwidth of each direction of a stream.
    pub fn set_stream_rate(&self, bytes_per_s: Option<u64>) {
        self.change(|state| state.stream_bytes_per_s = bytes_per_s);
    }

    /// How many streams were opened so far.
    pub fn streams(&self) -> u64 {
        self.state.lock().streams
    }

    /// How many bytes of frames were delivered so far.
    pub fn stream_bytes(&self) -> u64 {
        self.state.lock().stream_bytes
    }

    /// Waits while the direction is cut. Returns false if the stream `number` is broken.
    async fn passes(&self, from: MemberId, to: MemberId, number: u64) -> bool {
        let mut changed = self.changed.subscribe();
        loop {
            {
                let state = self.state.lock();
                if number < state.broken {
                    return false;
                }
                if !state.cut.contains(&(from, to)) && number >= state.frozen {
                    return true;
                }
            }
            // The channel cannot close, because `self` holds the sender.
            drop(changed.changed().await);
        }
    }

    /// Carries one direction of a stream. Items wait while the direction is cut, and the stream ends with an error if
    /// it breaks.
    fn carry(&self, from: MemberId, to: MemberId, number: u64, items: BoxStream<'static, Bytes>) -> Frames {
        let hub = self.clone();
        let items = delayed(items, self.state.lock().delay);
        stream::unfold(Some(items), move |items| {
            let hub = hub.clone();
            async move {
                let mut items = items?;
                let mut changed = hub.changed.subscribe();
                loop {
                    if number < hub.state.lock().broken {
                        return Some((Err(WireError::Broken("the stream was broken".to_owned())), None));
                    }
                    let item = tokio::select! {
                        item = items.next() => item?,
                        _ = changed.changed() => continue,
                    };
                    if !hub.passes(from, to, number).await {
                        return Some((Err(WireError::Broken("the stream was broken".to_owned())), None));
                    }
                    hub.state.lock().stream_bytes += item.len() as u64;
                    hub.transmit(item.len()).await;
                    return Some((Ok(item), Some(items)));
                }
            }
        })
        .boxed()
    }

    /// Sleeps for as long as `bytes` take at the configured bandwidth.
    async fn transmit(&self, bytes: usize) {
        let bytes_per_s = self.state.lock().stream_bytes_per_s;
        if let Some(bytes_per_s) = bytes_per_s {
            tokio::time::sleep(Duration::from_millis(bytes as u64 * 1_000 / bytes_per_s)).await;
        }
    }

    fn member(&self, id: MemberId) -> Result<Arc<dyn Member>, WireError> {
        self.state.lock().members.get(&id).cloned().ok_or_else(|| WireError::Unreachable(format!("{id} is not there")))
    }

    async fn question(&self, route: Route, message: Bytes) -> Result<Bytes, WireError> {
        let Route { from, to, .. } = route;
        let delay = self.state.lock().delay;
        self.passes(from, to, u64::MAX).await;
        tokio::time::sleep(delay).await;
        let member = self.member(to)?;
        let answer = member.receive(route, message).await.map_err(|refusal| WireError::Refused(refusal.0));
        self.passes(to, from, u64::MAX).await;
        tokio::time::sleep(delay).await;
        answer
    }
}

/// Delays each item by `delay`, with many items in flight at once.
fn delayed(items: BoxStream<'static, Bytes>, delay: Duration) -> BoxStream<'static, Bytes> {
    if delay.is_zero() {
        return items;
    }
    let later = move |item| {
        let due = Instant::now() + delay;
        async move {
            tokio::time::sleep_until(due).await;
            item
        }
    };
    items.map(later).buffered(DELAYED_MAX).boxed()
}

impl Wire for Hub {
    async fn call(&self, _: &str, route: Route, message: Bytes, wait_max: Duration) -> Result<Bytes, WireError> {
        match tokio::time::timeout(wait_max, self.question(route, message)).await {
            Ok(answer) => answer,
            Err(_) => Err(WireError::Broken("no answer in time".to_owned())),
        }
    }

    async fn stream(&self, _: &str, route: Route, frames: BoxStream<'static, Bytes>) -> Result<Frames, WireError> {
        let Route { from, to, .. } = route;
        let number = {
            let mut state = self.state.lock();
            state.streams += 1;
            state.streams
        };
        let member = self.member(to)?;
        let frames = self.carry(from, to, number, frames);
        let answers = member.receive_stream(route, frames).await.map_err(|refusal| WireError::Refused(refusal.0))?;
        Ok(self.carry(to, from, number, answers))
    }
}
