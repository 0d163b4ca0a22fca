//! A client's connection: its admission, its commands, and the messages that it has subscribed to.
//!
//! Nobody authenticates here, so connections are bounded for each client address. Like Redis Sentinel, this closes no idle one.

use std::{
    collections::HashMap,
    future::pending,
    io,
    sync::{Arc, Weak},
};

use host::listen::{Connection, Stream, close, told_to_stop};
use parking_lot::Mutex;
use resp::request::{Bounds, Next, Parser};
use service::{Class, admission::addresses::Client};
use timing::LINGER_TIME_MAX;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    task::yield_now,
    time::timeout,
};

use crate::{Sentinel, session::Session};

const BOUNDS: Bounds = Bounds { args_max: 128, arg_bytes_max: 4_096, request_bytes_max: 8_192, authenticated: true };
const READ_BYTES: usize = 512;

/// Counts the connections of each client address, as the holders of one `Arc`.
pub(crate) struct Addresses {
    connections_max: usize,
    counters: Mutex<HashMap<Client, Weak<()>>>,
}

impl Addresses {
    pub(crate) fn new(connections_max: usize) -> Self {
        Self { connections_max, counters: Mutex::default() }
    }

    /// Counts a connection until the result is dropped. `None` if the address may have no more.
    fn count(&self, client: Client) -> Option<Arc<()>> {
        let mut counters = self.counters.lock();
        if counters.len() == counters.capacity() {
            counters.retain(|_, counter| counter.strong_count() > 0);
        }
        let known = counters.entry(client.subscriber()).or_default();
        let counter = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&counter);
        (Arc::strong_count(&counter) <= self.connections_max).then_some(counter)
    }
}

/// Serves a connection until it is closed.
pub(crate) async fn serve(sentinel: &Sentinel, mut stream: Box<dyn Stream>, connection: Connection) -> io::Result<()> {
    let Connection { peer, surplus, times, mut shutdown, .. } = connection;
    let client = sentinel.service.addresses.networks().client(peer.ip(), std::iter::empty);
    let mut session = Session::new(sentinel.service.env.random_u64() >> 32, peer);
    let counted = sentinel.addresses.count(client).filter(|_| surplus.is_none_or(|surplus| surplus.decide(false)));
    if counted.is_none() {
        refuse(&mut session, "max number of clients reached");
    }
    let (mut parser, mut input) = (Parser::default(), Vec::new());
    loop {
        // A reload may change the permitted networks.
        if sentinel.service.addresses.networks().admit(client).is_err() {
            session.out.clear();
            refuse(&mut session, "This address may not use this node (see permitted_ips)");
        }
        let out = std::mem::take(&mut session.out);
        timeout(times.write_stall_max, async { stream.write_all(&out).await.and(stream.flush().await) }).await??;
        if session.is_over {
            return timeout(LINGER_TIME_MAX, close(stream)).await?;
        }
        if execute_next(sentinel, client, &mut session, (&mut parser, &mut input)).await {
            // The thread serves tenants too.
            yield_now().await;
            continue;
        }
        input.reserve(READ_BYTES);
        let event =
            async { if let Some(events) = &mut session.events { events.recv().await } else { pending().await } };
        tokio::select! {
            biased;
            messages = event => match &*messages.map_err(io::Error::other)? {
                [] => session.is_over = true,
                messages => session.deliver(messages),
            },
            count = stream.read_buf(&mut input) => session.is_over = count? == 0,
            () = told_to_stop(&mut shutdown) => session.is_over = true,
        }
    }
}

/// Executes the first command of the input. Returns false if that has not arrived whole.
async fn execute_next(
    sentinel: &Sentinel,
    client: Client,
    session: &mut Session,
    (parser, input): (&mut Parser, &mut Vec<u8>),
) -> bool {
    let mut rest = &input[..];
    let next = parser.next(&mut rest, &BOUNDS);
    let is_whole = !matches!(next, Ok(Next::Incomplete { .. }));
    match next {
        Ok(Next::Request(_)) if sentinel.service.addresses.take(client, Class::System).is_err() => {
            session.reply().error("ERR", "rate limit exceeded");
        }
        Ok(Next::Request(request)) => {
            if let Err(error) = session.execute(sentinel, &Vec::from_iter(request.iter())).await {
                session.reply().whole_error(error);
            }
        }
        Ok(Next::Incomplete { .. }) => {}
        Ok(Next::TooLarge { .. }) => session.reply().error("ERR", "the command is too large for a Sentinel"),
        Err(error) => refuse(session, error),
    }
    input.drain(..input.len() - rest.len());
    is_whole
}

/// Ends the connection with an error.
fn refuse(session: &mut Session, text: impl std::fmt::Display) {
    session.reply().error("ERR", text);
    session.is_over = true;
}
