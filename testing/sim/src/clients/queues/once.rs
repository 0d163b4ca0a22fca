//! Pushes over HTTP, in a pipeline with an idempotency key.
//!
//! The client repeats the request on any node until it has the replies, and sometimes once more, as a browser does. The
//! final check of the queues finds an element that was pushed twice.

use api::{header, path};
use axum::http::{Method, request::Builder};
use serde_json::{Value, json};

use super::{LISTS, member};
use crate::{
    clients::{Clients, MS_NS, Pending},
    network::Answer,
};

const TRIES_MAX: u32 = 12;

/// A pipeline that pushes one element to each list.
pub(crate) struct Pushes {
    client: usize,
    elements: [u64; 2],
    tries: u32,
    /// The replies to an earlier attempt.
    replies: Option<Value>,
}

impl Pushes {
    pub(crate) fn add_header(&self, request: Builder) -> Builder {
        request.header(header::IDEMPOTENCY_KEY, format!("pushes {}", self.elements[0]))
    }
}

impl Clients {
    pub(super) fn begin_pushes(&mut self, now: u64, client: usize) {
        let elements = [1, 2].map(|next| self.queues.requests + next);
        self.queues.requests += 2;
        self.queues.undecided.extend(elements);
        self.send_pushes(now, Pushes { client, elements, tries: 1, replies: None });
    }

    fn send_pushes(&mut self, now: u64, pushes: Pushes) {
        let commands = [0, 1].map(|at| json!(["RPUSH", LISTS[at], member(pushes.elements[at])]));
        let (node, route) = (self.any_node(), format!("{}/0{}", path::REDIS, path::PIPELINE));
        let key = self.queues.key.clone().expect("the tenant exists");
        self.send(now, node, &key, (Method::POST, &route, Some(json!(commands))), Pending::Pushes(pushes));
    }

    pub(crate) fn finish_pushes(&mut self, now: u64, mut pushes: Pushes, answer: Option<Answer>) {
        let replies = answer.filter(|answer| answer.status == 200).and_then(|it| serde_json::from_slice(&it.body).ok());
        let repeats = match (replies, pushes.replies.take()) {
            (None, earlier) => earlier.is_none() && pushes.tries < TRIES_MAX,
            (Some(replies), None) => {
                self.acknowledge(pushes.elements, &replies);
                pushes.replies = Some(replies);
                self.queues.random.chance(300)
            }
            (Some(replies), Some(earlier)) => {
                if replies != earlier {
                    self.findings.push(format!("a pipeline was answered {earlier}, and its repeat {replies}"));
                }
                *self.counts.entry("pipelines replayed").or_default() += 1;
                false
            }
        };
        if repeats {
            self.send_pushes(now, Pushes { tries: pushes.tries + 1, ..pushes });
        } else {
            self.queues.free_at[pushes.client] = now + self.queues.random.between(1, 200) * MS_NS;
        }
    }

    /// A recorded error is final too: no other attempt may push that element.
    fn acknowledge(&mut self, elements: [u64; 2], replies: &Value) {
        for (at, element) in elements.into_iter().enumerate() {
            self.queues.undecided.remove(&element);
            if replies[at]["result"].is_u64() {
                self.queues.acknowledged.insert(element);
            }
        }
    }
}
