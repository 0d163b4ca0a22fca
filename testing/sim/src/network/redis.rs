//! The connections of Redis clients.
//!
//! A pipeline crosses the network as one message, and so do its replies. At the node, an in-memory stream carries the
//! bytes to the Redis front end. That stream stays open for the client's next pipeline.

use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use resp::answer::Parser;
use server::embed::Embedded;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::{Answer, Net, Packet, Place, State};

/// The buffer of a connection in each direction. It holds any pipeline, so a client can write before it reads.
const BUFFER_BYTES: usize = 1 << 20;

/// Commands that a client sends together.
pub(crate) struct Pipeline {
    /// The client's number for its connection.
    pub(crate) connection: u64,
    /// Whether these are the first commands of the connection.
    pub(crate) opens: bool,
    /// Whether the client closes the connection after the replies.
    pub(crate) closes: bool,
    /// The encoded commands.
    pub(crate) bytes: Vec<u8>,
    pub(crate) commands: usize,
}

impl Net {
    /// Sends a pipeline. The answer comes to `from`, unless it is lost. Its generation is the node's when the pipeline
    /// arrived.
    pub(crate) fn pipeline(&self, from: Place, to: Place, pipeline: Pipeline) -> u64 {
        let mut state = self.state();
        let id = state.id();
        state.send(from, to, Packet::Pipeline { id, pipeline });
        id
    }

    /// How many messages with forwarded Redis commands a leader has answered.
    pub(crate) fn forwarded(&self) -> u64 {
        self.state().forwarded
    }

    pub(super) fn serve_pipeline(
        &self,
        mut state: MutexGuard<'_, State>,
        place: Place,
        from: Place,
        id: u64,
        pipeline: Pipeline,
    ) {
        let port = state.ports.get_mut(&place).expect("the caller has looked");
        let stream = port.connections.remove(&pipeline.connection);
        let Some(app) = port.app.clone().filter(|_| pipeline.opens || stream.is_some()) else {
            return state.send(place, from, Packet::Response { id, answer: None });
        };
        state.serving.insert(id, (place, from));
        drop(state);
        let (net, generation) = (self.clone(), app.cache_generation());
        let mut stream = stream.unwrap_or_else(|| connect(app));
        tokio::spawn(async move {
            let replies = exchange(&mut stream, &pipeline).await;
            // A node that is shutting down waits for its connections to close.
            if let Some(port) = net.state().ports.get_mut(&place).filter(|port| port.app.is_some() && !pipeline.closes)
            {
                port.connections.insert(pipeline.connection, stream);
            }
            let answer = replies.map(|body| Answer { status: 200, generation, body });
            net.finish(place, from, id, Packet::Response { id, answer });
        });
    }
}

/// Opens a connection, and returns the client's end.
pub(super) fn connect(app: Arc<Embedded>) -> DuplexStream {
    let (client, server) = duplex(BUFFER_BYTES);
    tokio::spawn(fair::task(async move { app.serve_redis(server).await }));
    client
}

/// Writes the commands, and reads a reply for each. Returns `None` if the node closes the connection first.
async fn exchange(stream: &mut DuplexStream, pipeline: &Pipeline) -> Option<Bytes> {
    stream.write_all(&pipeline.bytes).await.ok()?;
    let (mut received, mut parser) = (Vec::new(), Parser::default());
    let (mut parsed_bytes, mut replies) = (0, 0);
    while replies < pipeline.commands {
        match parser.skip(&mut &received[parsed_bytes..]).map(|reply| reply.map(<[u8]>::len)) {
            Ok(Some(bytes)) => (parsed_bytes, replies) = (parsed_bytes + bytes, replies + 1),
            Ok(None) if stream.read_buf(&mut received).await.ok()? == 0 => return None,
            Ok(None) => {}
            // The client reports the invalid bytes.
            Err(_) => break,
        }
    }
    Some(received.into())
}
