//! The messages on the network: calls and their answers, frames of streams, and the requests of clients.

use axum::{body::Body, http::Request};
use bytes::Bytes;
use consensus::transport::{
    message::{is_idempotent, is_transfer_vote},
    wire::{GroupId, Route, WireError},
};
use insidb_oracle::Store;
use insidb_testkit::streams::Listener;
use server::peer::{
    Sender,
    message::{Ask, Opaque, Told},
};

use super::{Answer, Pipeline};

#[derive(Clone)]
pub(super) enum Asked {
    Group(Route, Bytes),
    Node(Box<Ask>),
}

impl Asked {
    pub(super) fn may_arrive_twice(&self) -> bool {
        match self {
            Self::Group(_, question) => is_idempotent(question),
            Self::Node(ask) => !matches!(**ask, Ask::Execute(_)),
        }
    }
}

pub(super) enum Reply {
    Group(Bytes),
    Node(Box<Told>),
}

pub(super) type Replied = Result<Reply, WireError>;

pub(super) enum Packet {
    Call { id: u64, sender: Sender, asked: Asked },
    Reply { id: u64, replied: Replied },
    Open { id: u64, sender: Sender, route: Route },
    Opened { id: u64, opened: Result<(), WireError> },
    Frame { id: u64, to_opener: bool, bytes: Bytes },
    End { id: u64, to_opener: bool },
    Abandoned { id: u64 },
    Broken { id: u64 },
    Request { id: u64, is_private: bool, request: Box<Request<Body>> },
    Pipeline { id: u64, pipeline: Pipeline },
    Response { id: u64, answer: Option<Answer> },
    Connect { id: u64, listener: Listener },
    Segment { id: u64, to_client: bool, bytes: Option<Bytes> },
}

impl Packet {
    /// What a caller gets when the connection breaks, whether or not its call has arrived.
    pub(super) fn broken_reply(id: u64) -> Self {
        Self::Reply { id, replied: Err(WireError::Broken("the connection broke".to_owned())) }
    }

    /// The packet's kind, for the trace. It omits details that differ between equal runs.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Call { .. } => "call",
            Self::Reply { .. } => "reply",
            Self::Open { .. } => "open",
            Self::Opened { .. } => "opened",
            Self::Frame { .. } => "frame",
            Self::End { .. } => "end",
            Self::Abandoned { .. } => "abandoned",
            Self::Broken { .. } => "broken",
            Self::Request { .. } => "request",
            Self::Pipeline { .. } => "pipeline",
            Self::Response { .. } => "response",
            Self::Connect { .. } => "connect",
            Self::Segment { .. } => "segment",
        }
    }

    pub(super) fn id(&self) -> u64 {
        match self {
            Self::Call { id, .. }
            | Self::Reply { id, .. }
            | Self::Open { id, .. }
            | Self::Opened { id, .. }
            | Self::Frame { id, .. }
            | Self::End { id, .. }
            | Self::Abandoned { id }
            | Self::Broken { id }
            | Self::Request { id, .. }
            | Self::Pipeline { id, .. }
            | Self::Response { id, .. }
            | Self::Connect { id, .. }
            | Self::Segment { id, .. } => *id,
        }
    }

    /// The size of a message of a Raft group or of an executor. Other packets count as empty.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Call { asked: Asked::Group(_, bytes), .. }
            | Self::Reply { replied: Ok(Reply::Group(bytes)), .. }
            | Self::Frame { bytes, .. } => bytes.len(),
            Self::Call { asked: Asked::Node(ask), .. } if let Ask::Execute(Opaque(bytes)) = &**ask => bytes.len(),
            Self::Reply { replied: Ok(Reply::Node(told)), .. } if let Told::Executed(Opaque(bytes)) = &**told => {
                bytes.len()
            }
            _ => 0,
        }
    }

    /// If the packet is a vote request of a leadership transfer, returns the store of its group.
    pub(super) fn transfer_vote_in(&self) -> Option<Store> {
        let Self::Call { asked: Asked::Group(route, question), .. } = self else { return None };
        is_transfer_vote(question).then_some(match route.group {
            GroupId::Values => Store::Values,
            GroupId::Cache { .. } => Store::Cache,
        })
    }

    /// Whether the packet asks for a vote or a pre-vote. Those are the first two kinds of a group's questions, and the kind
    /// follows the format's version.
    pub(super) fn asks_for_vote(&self) -> bool {
        matches!(self, Self::Call { asked: Asked::Group(_, question), .. } if matches!(question[..], [_, 0 | 1, ..]))
    }

    /// Whether the packet travels to a node's peer port, on a connection that its sender has opened.
    pub(super) fn is_for_listener(&self) -> bool {
        matches!(self, Self::Call { .. }) || self.lane().is_some_and(|(_, to_opener)| !to_opener)
    }

    /// The stream and direction within which the packet must stay in order, if any.
    pub(super) fn lane(&self) -> Option<(u64, bool)> {
        match self {
            Self::Open { id, .. } | Self::Abandoned { id } | Self::Connect { id, .. } => Some((*id, false)),
            Self::Segment { id, to_client, .. } => Some((*id, *to_client)),
            Self::Opened { id, .. } => Some((*id, true)),
            Self::Frame { id, to_opener, .. } | Self::End { id, to_opener } => Some((*id, *to_opener)),
            _ => None,
        }
    }
}
