//! A client's connection: its admission, its commands, and the messages that it has subscribed to.

use std::{future::pending, io};

use futures_util::future::OptionFuture;
use host::listen::{Connection, Stream, close, told_to_stop};
use resp::request::{Bounds, Next, Parser};
use service::{Class, admission::addresses::Client};
use timing::LINGER_TIME_MAX;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    task::yield_now,
    time::timeout,
};

use crate::{Sentinel, places::Place, session::Session};

const BOUNDS: Bounds =
    Bounds { args_max: 128, arg_bytes_max: 4_096, request_bytes_max: 8_192, authenticated: true, ..Bounds::REDIS };
const READ_BYTES: usize = 512;

/// Serves a connection until it is closed, or must make room for another.
pub(crate) async fn serve(sentinel: &Sentinel, stream: Box<dyn Stream>, connection: Connection) -> io::Result<()> {
    let client = sentinel.service.addresses.networks().client(connection.peer.ip(), std::iter::empty);
    let mut place = sentinel.places.take(client);
    // The places bound the connections, also those beyond the listener's limit.
    let is_admitted =
        connection.surplus.as_ref().is_none_or(|surplus| surplus.decide(place.is_some())) && place.is_some();
    tokio::select! {
        biased;
        served = converse(sentinel, stream, connection, client, is_admitted) => served,
        Some(()) = OptionFuture::from(place.as_mut().map(Place::await_loss)) => Err(io::Error::other("it has made room for another")),
    }
}

async fn converse(
    sentinel: &Sentinel,
    mut stream: Box<dyn Stream>,
    Connection { peer, times, mut shutdown, .. }: Connection,
    client: Client,
    is_admitted: bool,
) -> io::Result<()> {
    let mut session = Session::new(sentinel.service.env.random_u64() >> 32, peer);
    if !is_admitted {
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
