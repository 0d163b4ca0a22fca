//! The connections of watchers and subscribers, which carry bytes in order until either end closes them.

use std::sync::{Arc, MutexGuard};

use axum::{body::Body, http::Request};
use bytes::Bytes;
use http_body_util::BodyExt;
use insidb_testkit::streams::Listener;
use server::embed::Embedded;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc::{UnboundedReceiver, unbounded_channel},
};

use super::{Net, Packet, Place, State, redis};

/// One end of a connection. Dropping it closes the connection.
pub(crate) struct Socket {
    net: Net,
    pub(crate) id: u64,
    from: Place,
    to: Place,
    is_server: bool,
}

impl Socket {
    pub(crate) fn send(&self, bytes: impl Into<Bytes>) {
        self.send_segment(Some(bytes.into()));
    }

    fn send_segment(&self, bytes: Option<Bytes>) {
        self.net.state().send(self.from, self.to, Packet::Segment { id: self.id, to_client: self.is_server, bytes });
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.send_segment(None);
    }
}

impl Net {
    pub(crate) fn connect(&self, from: Place, to: Place, listener: Listener) -> Socket {
        let mut state = self.state();
        let id = state.id();
        state.send(from, to, Packet::Connect { id, listener });
        Socket { net: self.clone(), id, from, to, is_server: false }
    }

    /// Takes the bytes that have arrived for clients, with their connections. `None` marks a connection's end.
    pub(crate) fn segments(&self, place: Place) -> impl Iterator<Item = (u64, Option<Bytes>)> {
        self.take_due(place).into_iter().filter_map(|(_, packet)| match packet {
            Packet::Segment { id, bytes, .. } => Some((id, bytes)),
            _ => None,
        })
    }

    pub(super) fn serve_socket(
        &self,
        mut state: MutexGuard<'_, State>,
        place: Place,
        from: Place,
        id: u64,
        listener: Listener,
    ) {
        let port = state.ports.get_mut(&place).expect("the caller has looked");
        let Some(app) = port.app.clone() else {
            return state.send(place, from, Packet::Segment { id, to_client: true, bytes: None });
        };
        let (sender, input) = unbounded_channel();
        port.sockets.insert(id, sender);
        drop(state);
        let socket = Socket { net: self.clone(), id, from: place, to: from, is_server: true };
        match listener {
            Listener::Redis => tokio::spawn(serve_redis(app, socket, input)),
            Listener::Public | Listener::Private => tokio::spawn(serve_http(app, listener, socket, input)),
        };
    }
}

async fn serve_redis(app: Arc<Embedded>, socket: Socket, mut input: UnboundedReceiver<Bytes>) -> Option<()> {
    let mut stream = redis::connect(app);
    loop {
        let mut output = Vec::with_capacity(1 << 10);
        tokio::select! {
            biased;
            bytes = input.recv() => stream.write_all(&bytes?).await.ok()?,
            read = stream.read_buf(&mut output) => {
                read.ok().filter(|bytes| *bytes > 0)?;
                socket.send(output);
            }
        }
    }
}

/// Serves one HTTP/1.0 request, which must arrive in one piece.
async fn serve_http(
    app: Arc<Embedded>,
    listener: Listener,
    socket: Socket,
    mut input: UnboundedReceiver<Bytes>,
) -> Option<()> {
    let request = parse(&String::from_utf8_lossy(&input.recv().await?)).expect("a well-formed request");
    let respond = async {
        let (parts, mut body) = app.request(listener == Listener::Private, request).await.into_parts();
        let line =
            |(name, value): (_, &axum::http::HeaderValue)| format!("{name}: {}\r\n", value.to_str().unwrap_or(""));
        let headers: String = parts.headers.iter().map(line).collect();
        socket.send(format!("HTTP/1.0 {}\r\n{headers}\r\n", parts.status));
        loop {
            socket.send(body.frame().await?.ok()?.into_data().ok()?);
        }
    };
    tokio::select! {
        biased;
        _ = input.recv() => None,
        ended = respond => ended,
    }
}

fn parse(text: &str) -> Option<Request<Body>> {
    let (head, body) = text.split_once("\r\n\r\n")?;
    let mut lines = head.lines();
    let mut words = lines.next()?.split(' ');
    let request = Request::builder().method(words.next()?).uri(words.next()?);
    let headers = lines.filter_map(|line| line.split_once(": "));
    headers.fold(request, |request, (name, value)| request.header(name, value)).body(body.to_owned().into()).ok()
}
