//! Creates and rotates an API key. Once the rotation is acknowledged, every node must reject the old secret and accept
//! the new one.

use api::path;
use axum::http::Method;
use serde_json::{Value, json};

use super::{Clients, Pending};
use crate::network::Answer;

/// The step that a request in flight performs.
pub(super) enum Step {
    Create,
    Rotate {
        former: String,
    },
    /// Sends a request with a secret. The response must not have the status `never`.
    Present {
        never: u16,
    },
}

impl Clients {
    pub(crate) fn rotate_key(&mut self, now: u64) {
        self.ask_as_root(now, path::ADMIN_CREATE, json!({"key_name": "rotated"}), Step::Create);
    }

    pub(super) fn continue_rotation(&mut self, now: u64, step: Step, answer: Option<Answer>) {
        let Some(answer) = answer else { return };
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        match (step, body["key"].as_str()) {
            (Step::Create, Some(key)) => {
                // Puts the key into the nodes' caches of callers.
                self.present(now, key, 403);
                let step = Step::Rotate { former: key.to_owned() };
                self.ask_as_root(now, path::ADMIN_ROTATE, json!({"key": key, "grace_ms": 0}), step);
            }
            (Step::Rotate { former }, Some(key)) => {
                *self.counts.entry("rotations").or_default() += 1;
                self.present(now, &former, 200);
                self.present(now, key, 401);
            }
            (Step::Present { never }, _) if answer.status == never => {
                self.findings.push(format!("a secret of a rotated key was answered {never}"));
            }
            (Step::Create | Step::Rotate { .. } | Step::Present { .. }, _) => {}
        }
    }

    fn ask_as_root(&mut self, now: u64, path: &str, body: Value, step: Step) {
        let (to, root) = (self.any_node(), self.root_key.clone());
        self.send(now, to, &root, (Method::POST, path, Some(body)), Pending::Rotation(step));
    }

    fn present(&mut self, now: u64, key: &str, never: u16) {
        for to in 0..self.nodes {
            self.send(now, to, key, (Method::GET, path::PING, None), Pending::Rotation(Step::Present { never }));
        }
    }
}
