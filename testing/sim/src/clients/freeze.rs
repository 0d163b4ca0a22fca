//! Moves a new tenant away as far as the source takes part. Once the freeze is acknowledged no node may serve the tenant,
//! and once the move is finished every node must refer to the target.

use api::path;
use axum::http::Method;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use state::{
    feature::FEATURE_LEVEL,
    moves::{MoveId, Progress},
};

use super::{Clients, Pending};
use crate::network::Answer;

const MOVE: MoveId = MoveId { cluster: uuid::Uuid::max(), index: 1 };

/// The step that a request in flight performs, with the tenant's secret.
pub(super) enum Step {
    Create,
    Leave(String),
    Freeze(String),
    Finish(String),
    /// A request of the tenant, whose answer must not contain any of these texts.
    Probe(&'static [&'static str]),
}

/// The body of a request for one step of a move at its source.
pub(crate) fn move_step(key: &str, step: &str) -> Value {
    let bookmark = postcard::to_stdvec(&(MOVE, Progress::default(), FEATURE_LEVEL)).expect("numbers always serialize");
    let move_id = format!("{}:{}", MOVE.cluster, MOVE.index);
    match step {
        "read" | "freeze" => json!({"key": key, "step": step, "bookmark": STANDARD.encode(bookmark)}),
        "finish" => json!({"key": key, "step": step, "move_id": move_id, "urls": ["http://target"]}),
        "status" => json!({"key": key, "step": step}),
        _ => json!({"key": key, "step": step, "move_id": move_id}),
    }
}

impl Clients {
    pub(crate) fn freeze_key(&mut self, now: u64) {
        self.step_as_root(now, path::ADMIN_CREATE, json!({"key_name": "moved"}), Step::Create);
    }

    pub(super) fn continue_freeze(&mut self, now: u64, step: Step, answer: Option<Answer>) {
        let Some(answer) = answer else { return };
        let text = format!("status {} {}", answer.status, String::from_utf8_lossy(&answer.body));
        match step {
            Step::Probe(never) if never.iter().any(|words| text.contains(words)) => {
                self.findings.push(format!("a tenant that is moving away was answered with {text}"));
            }
            Step::Probe(_) => {}
            _ if answer.status != 200 => {}
            Step::Create => {
                let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
                let key = body["key"].as_str().unwrap_or_default().to_owned();
                self.step_as_root(now, path::ADMIN_MOVE, move_step(&key, "leave"), Step::Leave(key));
            }
            Step::Leave(key) => {
                // Puts the key into the nodes' caches of callers.
                self.probe(now, &key, &[]);
                self.step_as_root(now, path::ADMIN_MOVE, move_step(&key, "freeze"), Step::Freeze(key));
            }
            Step::Freeze(key) => {
                *self.counts.entry("freezes").or_default() += 1;
                self.probe(now, &key, &["status 200"]);
                self.step_as_root(now, path::ADMIN_MOVE, move_step(&key, "finish"), Step::Finish(key));
            }
            Step::Finish(key) => self.probe(now, &key, &["status 200", "being handed over"]),
        }
    }

    fn step_as_root(&mut self, now: u64, path: &str, body: Value, step: Step) {
        let (to, root) = (self.any_node(), self.root_key.clone());
        self.send(now, to, &root, (Method::POST, path, Some(body)), Pending::Freeze(step));
    }

    fn probe(&mut self, now: u64, key: &str, never: &'static [&'static str]) {
        for to in 0..self.nodes {
            self.send(now, to, key, (Method::GET, path::PING, None), Pending::Freeze(Step::Probe(never)));
        }
    }
}
