//! The questions that a node asks all others. The crate `http` answers them.

use std::time::Duration;

use peer::message::{Ask, Opaque, Told};
use serde::{Deserialize, Serialize};

use super::{Task, Viewer};
use crate::{Service, stats::Selection};

/// A question to another node. The order of variants and fields is a format.
#[derive(Serialize, Deserialize)]
pub enum Question {
    /// Answered with a [`Report`](crate::stats::Report).
    Stats(Selection),
    /// Answered with the node's operational state.
    Health,
    /// Answered with the node's id and its listeners.
    Listeners,
    /// Answered with the node's id and the warnings about its settings.
    Warnings,
    /// Answered by [`Service::answer_activity`].
    Activity(Viewer, Task),
    /// Answered with the addresses at which clients reach the node.
    Endpoints,
    /// Answered with the node's id and the callers that it turns away.
    TurnedAway,
    /// Answered by [`Service::answer_open_ports`].
    OpenPorts,
    /// Answered with the node's id and its [`Health`](crate::history::Health).
    Archive,
    /// Answered with the node's settings, and what it finds wrong with itself.
    Checkup,
    /// Answered at once with the node's wall clock.
    Clock,
}

impl Question {
    /// The request that carries it.
    pub fn to_ask(&self) -> Ask {
        Ask::Report(Opaque(postcard::to_stdvec(self).expect("text and numbers always serialize")))
    }
}

impl Service {
    /// The answers of the other nodes.
    pub async fn ask_others(&self, question: &Question, wait_max: Duration) -> Vec<Vec<u8>> {
        let answers = self.peer_service().ask_others(&question.to_ask(), wait_max).await.into_iter();
        answers.filter_map(|told| if let Told::Report(Opaque(bytes)) = told { Some(bytes) } else { None }).collect()
    }
}
