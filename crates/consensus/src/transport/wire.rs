//! The interface to the network that carries messages between members as opaque bytes.

use std::{future::Future, time::Duration};

use bytes::Bytes;
use futures_util::stream::BoxStream;
use serde::{Deserialize, Serialize};

use crate::types::MemberId;

/// Which group a message belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum GroupId {
    /// The durable group, which holds the control plane too.
    Values,
    /// One generation of the cache group.
    Cache {
        /// Its number.
        generation: u64,
    },
}

/// The sender and receiver of a message or stream. The receiver refuses a message addressed to another member.
/// openraft's appends name no receiver, so without this a new incarnation would accept messages meant for its dead
/// predecessor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The group.
    pub group: GroupId,
    /// The sender.
    pub from: MemberId,
    /// The receiver.
    pub to: MemberId,
}

/// The reason why a message got no response. Only after [`WireError::Broken`] may the peer have acted on it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// There was no connection: the message was not sent.
    #[error("{0}")]
    Unreachable(String),
    /// The peer refused the message without acting on it, because of a wrong cluster, token, version or receiver.
    #[error("the peer refused: {0}")]
    Refused(String),
    /// The connection broke or timed out. The message may have been delivered.
    #[error("{0}")]
    Broken(String),
}

/// The reason why this member refused a message. The message had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

/// A stream of frames on its way in. It ends with an error when the connection breaks, and without when the sender is
/// done.
pub type Frames = BoxStream<'static, Result<Bytes, WireError>>;

/// The transport for messages. An implementation must authenticate both ends, and bound and frame the messages. It must
/// never send a message twice or deliver part of one. Clones share its connections.
pub trait Wire: Clone + Send + Sync + 'static {
    /// Sends one message to the member at `address` (`host:port`), and returns its answer, which must come within
    /// `wait_max`.
    fn call(
        &self,
        address: &str,
        route: Route,
        message: Bytes,
        wait_max: Duration,
    ) -> impl Future<Output = Result<Bytes, WireError>> + Send;

    /// Opens a bidirectional stream of frames. The wire provides backpressure: `frames` is polled only as fast as the
    /// receiver accepts them. Dropping the returned stream closes both directions.
    fn stream(
        &self,
        address: &str,
        route: Route,
        frames: BoxStream<'static, Bytes>,
    ) -> impl Future<Output = Result<Frames, WireError>> + Send;
}

/// The wire of a node without peers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Solitary;

fn no_peers() -> WireError {
    WireError::Unreachable("this node has no peers".to_owned())
}

impl Wire for Solitary {
    async fn call(&self, _: &str, _: Route, _: Bytes, _: Duration) -> Result<Bytes, WireError> {
        Err(no_peers())
    }

    async fn stream(&self, _: &str, _: Route, _: BoxStream<'static, Bytes>) -> Result<Frames, WireError> {
        Err(no_peers())
    }
}
