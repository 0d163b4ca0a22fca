//! Writes that are repeated with an idempotency key while their outcome is unknown, as the SDK does it.

use api::{code::Code, header, path};
use axum::http::{Method, request::Builder};
use insidb_oracle::{Operation, Store};
use serde_json::{Value, json};

use super::{Answer, Clients, Pending, TWINS};

/// The maximum number of attempts per write.
const TRIES_MAX: u32 = 12;

/// A write with an idempotency key.
pub(super) struct Again {
    name: String,
    below: String,
    body: Value,
    tries: u32,
    /// Whether an earlier attempt may have been applied, or may still be.
    may_be_done: bool,
}

/// The meaning of an answer for a write that may be repeated.
enum Meaning {
    /// The answer is the write's outcome.
    Final,
    /// Nothing is known yet.
    Open,
}

impl Again {
    pub(super) fn new(number: i64, below: String, body: Value) -> Self {
        Self { name: format!("request {number}"), below, body, tries: 1, may_be_done: false }
    }

    pub(super) fn add_header(&self, request: Builder) -> Builder {
        request.header(header::IDEMPOTENCY_KEY, &self.name)
    }

    fn judge(&mut self, answer: Option<&Answer>) -> Meaning {
        let Some(answer) = answer else {
            self.may_be_done = true;
            return Meaning::Open;
        };
        let problem: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let is_unknown = [Code::OutcomeUnknown, Code::Internal].iter().any(|code| problem["code"] == code.as_str());
        self.may_be_done |= is_unknown;
        // A refusal is not final if an earlier attempt may still be in flight.
        if answer.status == 200 || !self.may_be_done || problem["code"] == Code::UpgradeUnfinished.as_str() {
            Meaning::Final
        } else {
            Meaning::Open
        }
    }
}

impl Clients {
    /// Retries a write whose outcome is unknown. Returns the write with its last response once it is no longer retried.
    pub(super) fn send_again(
        &mut self,
        now: u64,
        write: Pending,
        answer: Option<Answer>,
    ) -> Option<(Pending, Option<Answer>)> {
        let Pending::Single { tenant, client, operation, ttl_ms, again: Some(mut again) } = write else {
            return Some((write, answer));
        };
        let meaning = again.judge(answer.as_ref());
        let is_over = again.tries >= TRIES_MAX || self.tenants[tenant].deletion_called_ns.is_some();
        let give_back = |answer| {
            Some((Pending::Single { tenant, client, operation: operation.clone(), ttl_ms, again: None }, answer))
        };
        match meaning {
            Meaning::Final => give_back(answer),
            Meaning::Open if is_over => give_back(None),
            Meaning::Open => {
                again.tries += 1;
                *self.counts.entry("sent again").or_default() += 1;
                let (to, key) = (self.any_node(), self.tenants[tenant].key.clone());
                let (below, body) = (again.below.clone(), again.body.clone());
                let pending = Pending::Single { tenant, client, operation, ttl_ms, again: Some(again) };
                self.send(now, to, &key, (Method::POST, &below, Some(body)), pending);
                None
            }
        }
    }

    /// Whether the oracle checks this operation. It cannot check keys that may be evicted at any time.
    pub(super) fn is_judged(&self, tenant: usize, operation: &Operation) -> bool {
        operation.store == Store::Values || !self.tenants[tenant].evicts
    }

    /// Writes both twin keys in one batch, or reads both. Their values must never differ.
    pub(super) fn ask_twins(&mut self, now: u64, tenant: usize) {
        let (to, key) = (self.any_node(), self.tenants[tenant].key.clone());
        // A Cache that evicts may remove one of the two keys.
        let is_durable = self.twins.chance(700) || self.tenants[tenant].evicts;
        let root = if is_durable { path::VS } else { path::CACHE };
        if self.twins.chance(500) {
            let below = format!("{root}{}", path::GET);
            let pending = Pending::Twins { tenant, called_ns: now };
            self.send(now, to, &key, (Method::POST, &below, Some(json!({"keys": TWINS}))), pending);
            return;
        }
        self.next_value += 1;
        let set = |name: &str| json!({"op": "set", "key": name, "value": self.next_value.to_string()});
        let mut writes = vec![set(TWINS[0]), set(TWINS[1])];
        if self.twins.chance(300) {
            // This write always fails, so the whole batch must be refused.
            writes.push(json!({"op": "cas", "key": TWINS[0], "old_value": "no", "new_value": "never"}));
        }
        let below = format!("{root}{}", path::BATCH);
        self.send(now, to, &key, (Method::POST, &below, Some(json!({ "writes": writes }))), Pending::Ignored);
    }

    pub(super) fn check_twins(&mut self, tenant: usize, found: &Value) {
        let [first, second] = [0, 1].map(|at| &found["entries"][at]["value"]);
        if first != second || *first == "never" {
            let name = &self.tenants[tenant].name;
            self.findings
                .push(format!("tenant {name} was shown {first} and {second}, which are always written together"));
        }
    }
}
