//! Relays the connections of a tenant that has moved to another cluster, the *target*.
//!
//! 1. A connection authenticates at the source with one of the tenant's API keys.
//! 2. The source opens a connection to a node of the target ([`dial`]), and sends `RELAY FROM` with the tenant, its token, the
//!    client's address and the number of relays so far.
//! 3. The target checks the token and both addresses, and pins the connection to the tenant (`pipeline/relayed.rs`).
//! 4. The source sends the client's handshake again, and then passes bytes in both directions. It decides nothing more.
//! 5. The source ends the connection when its node of the target has gone silent ([`silence`]).
//!
//! `RELAY CLUSTER` asks for a cluster's id. With it the source [probes](probe) the URLs before a move.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::try_join_all;
use host::listen::{Stream, close, told_to_stop};
use peer::names::{Names, SystemLookup};
use service::admission::callers::KnownCaller;
use state::moves::{Absence, Relay};
use timing::LINGER_TIME_MAX;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::watch,
    time::{Instant, timeout},
};

use self::{
    dial::{Dialer, Target},
    silence::{Heard, Heartbeats},
};
use crate::Redis;

mod dial;
mod silence;

/// The name of the command between the clusters. It is not in the table of commands, because clients cannot use it.
pub(super) const COMMAND: &str = "RELAY";
/// The buffer for each direction.
const BUFFER_BYTES: usize = 16 * 1024;

/// What a node's relayed connections share about their targets.
pub(super) struct Targets {
    names: Names,
    heartbeats: Heartbeats,
}

impl Default for Targets {
    fn default() -> Self {
        Self { names: Names::new(SystemLookup), heartbeats: Heartbeats::default() }
    }
}

/// A tenant that has moved, as the source knows it.
pub(super) struct Moved {
    pub(super) caller: Arc<KnownCaller>,
    pub(super) relay: Relay,
}

/// Checks that each URL leads to the relay's cluster.
pub(super) async fn probe(redis: &Redis, relay: &Relay) -> Result<(), String> {
    let dialer = Dialer::new(relay, redis.options.has_tls, &redis.relay_targets.names)?;
    let check = async |url: &String| match dialer.ask(url, &[COMMAND, "CLUSTER"]).await?.1 {
        id if id == relay.cluster.to_string() => Ok(()),
        id if id == redis.service.cluster_id.to_string() => {
            Err(format!("{url} is a node of the source itself: name the Redis ports of the target"))
        }
        id => Err(format!("{url} belongs to the cluster {id:.40}, and the target is {}", relay.cluster)),
    };
    try_join_all(relay.urls.iter().map(check)).await.map(drop)
}

impl Moved {
    /// Opens a connection to the target, for a client that has passed `hops` relays before this one. `turn` selects the node
    /// that is tried first.
    pub(super) async fn connect(
        &self,
        redis: &Redis,
        (client, hops): (SocketAddr, u8),
        turn: u64,
    ) -> Result<Target, String> {
        let [tenant, client, hops] =
            [self.caller.caller.entity.id.to_string(), client.to_string(), (hops + 1).to_string()];
        let command = [COMMAND, "FROM", &tenant, &self.relay.token, &client, &hops];
        Dialer::new(&self.relay, redis.options.has_tls, &redis.relay_targets.names)?.ask_any(&command, turn).await
    }

    /// Sends `input` to the target, and passes bytes until the target closes its connection or goes silent. A client may go without
    /// reading for `stall_max`.
    pub(super) async fn pass(
        &self,
        redis: &Redis,
        (client, Target { url, node, stream: target }): (Box<dyn Stream>, Target),
        input: Vec<u8>,
        (stall_max, mut shutdown): (Duration, watch::Receiver<bool>),
    ) -> io::Result<()> {
        let ((mut from_client, mut to_client), (mut from_target, mut to_target)) =
            (tokio::io::split(client), tokio::io::split(target));
        let commands = async {
            let mut source = AsyncReadExt::chain(io::Cursor::new(input), &mut from_client);
            tokio::select! {
                _ = copy(&mut source, &mut to_target, Duration::MAX, |_| ()) => {}
                () = told_to_stop(&mut shutdown) => {}
                () = self.await_end(redis, &url) => {}
            }
            // The target answers the commands that it has, and closes the connection. A silent one is given up.
            drop(timeout(stall_max, to_target.shutdown()).await);
            tokio::time::sleep(stall_max).await;
        };
        let heard = Heard::now();
        tokio::select! {
            replies = copy(&mut from_target, &mut to_client, stall_max, |now| heard.note(now)) => replies?,
            () = commands => {}
            () = redis.relay_targets.heartbeats.await_silence(node, &heard) => {}
        }
        // Errors while closing do not matter.
        drop(timeout(LINGER_TIME_MAX, close(from_client.unsplit(to_client))).await);
        Ok(())
    }

    /// Returns when the tenant was deleted at the source, is served here again, or is no longer relayed to `url`.
    async fn await_end(&self, redis: &Redis, url: &String) {
        let (entity, mut signal) = (&self.caller.caller.entity, redis.service.signal_for(&self.caller));
        let relay = || redis.service.relay_of((entity.id, entity.scope));
        while matches!(relay(), Some((relay, Absence::Moved(_))) if relay.urls.contains(url))
            && signal.changed().await.is_ok()
        {}
    }
}

/// `passed` gets the time after each piece.
async fn copy(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    stall_max: Duration,
    passed: impl Fn(Instant),
) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    while from.read_buf(&mut buffer).await? > 0 {
        timeout(stall_max, async { to.write_all(&buffer).await.and(to.flush().await) }).await??;
        buffer.clear();
        passed(fair::checkpoint());
    }
    Ok(())
}
