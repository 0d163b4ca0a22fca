//! Notices a node of the target that has gone silent without closing its connections.
//!
//! The relay cannot tell that from a client that waits, as a subscriber does, and it cannot put a ping among a client's commands.
//!
//! 1. All relayed connections to one node share a *heartbeat*: a further connection, on which the source pings that node. It leads
//!    to the same IP address as they do, whatever the name resolves to by now.
//! 2. Only an answer is a sign of life, even if it is an error. After a failure the heartbeat connects again, and no kind of failure
//!    counts as an answer: a firewall may refuse new connections, and leave the open ones in silence.
//! 3. After [`SILENCE_MAX`] without an answer, those connections end that have received nothing in that time either.
//! 4. TCP keepalive ends an idle connection that the network has lost alone, as when a NAT has forgotten it.

use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use host::listen::Stream;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::dial::{Node, SILENCE_MAX, exchange};

const PING_INTERVAL: Duration = Duration::from_secs(1);
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);
/// Unlike `PING`, this needs no login. It takes no rate token, and does not wait for the target's leader.
const PING: &str = "RESET";

/// When the last ping began that got no answer.
type Silence = watch::Receiver<Option<Instant>>;

/// When a relayed connection has last received something from the target.
pub(super) struct Heard(Mutex<Instant>);

impl Heard {
    pub(super) fn now() -> Self {
        Self(Mutex::new(Instant::now()))
    }

    pub(super) fn note(&self, now: Instant) {
        *self.0.lock() = now;
    }

    fn is_before(&self, time: Instant) -> bool {
        *self.0.lock() < time
    }
}

/// The heartbeats of the nodes to which connections are relayed now, by host and address.
#[derive(Default)]
pub(super) struct Heartbeats(Mutex<HashMap<(String, SocketAddr), Weak<Silence>>>);

impl Heartbeats {
    /// Returns when both the node's heartbeat and the connection of `heard` have been silent for [`SILENCE_MAX`].
    pub(super) async fn await_silence(&self, node: Node, heard: &Heard) {
        let shared = self.of(node);
        let mut silence = Silence::clone(&shared);
        // The heartbeat ends early only at a shutdown.
        let _ = silence.wait_for(|since| since.is_some_and(|since| heard.is_before(since))).await;
    }

    fn of(&self, node: Node) -> Arc<Silence> {
        let (key, mut all) = ((node.host.clone(), node.address), self.0.lock());
        all.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let (sender, silence) = watch::channel(None);
            tokio::spawn(async move {
                tokio::select! {
                    () = beat(&node, &sender) => {}
                    () = sender.closed() => {}
                }
            });
            let silence = Arc::new(silence);
            all.retain(|_, other| other.strong_count() > 0);
            all.insert(key, Arc::downgrade(&silence));
            silence
        })
    }
}

/// Pings the node, and reports each silence. Never returns.
async fn beat(node: &Node, silence: &watch::Sender<Option<Instant>>) {
    let mut stream = None;
    loop {
        sleep(PING_INTERVAL).await;
        let began = Instant::now();
        let answered = async {
            while !is_answered(node, &mut stream).await {
                sleep(RECONNECT_PAUSE).await;
            }
        };
        if timeout(SILENCE_MAX, answered).await.is_err() {
            tracing::warn!(host = node.host, address = %node.address, "a relay's target does not answer");
            silence.send_replace(Some(began));
        }
    }
}

/// Pings once. `kept` gets the connection back only after an answer.
async fn is_answered(node: &Node, kept: &mut Option<Box<dyn Stream>>) -> bool {
    let mut stream = match kept.take() {
        Some(stream) => stream,
        None => match node.connect().await {
            Ok(stream) => stream,
            // The node has answered, with a certificate that the relay does not trust.
            Err(error) => return error.kind() == io::ErrorKind::InvalidData,
        },
    };
    *kept = exchange(&mut stream, &[PING]).await.is_ok_and(|line| !line.is_empty()).then_some(stream);
    kept.is_some()
}
