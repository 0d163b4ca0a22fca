//! A careless tenant. It sets many keys at once, and ends them with a flush or with a delete of thousands of names. So the other
//! clients run beside heavy commands, long entries and the reaping of flushed keys.
//!
//! Each of its reads must find all keys from one fill, or none, and never a fill that was deleted.

use std::collections::BTreeSet;

use api::path;
use axum::http::Method;
use insidb_testkit::Random;
use serde_json::{Value, json};

use super::{Clients, Pending};
use crate::network::Answer;

/// So many keys make a heavy command and a lazy flush, and so many names a long entry.
const KEYS: u64 = 520;
const NAMES: u64 = 8_200;
const PAUSE_NS_MAX: u64 = 800_000_000;

/// The tenant's only client.
pub(crate) struct Careless {
    random: Random,
    /// Its API key, once it exists.
    pub(crate) key: Option<String>,
    free_at: u64,
    /// The number of the last request. A fill stores it as each key's value.
    request: u64,
    database: u64,
    /// The acknowledged fills of this round, and those that an acknowledged delete has followed.
    filled: BTreeSet<u64>,
    deleted: BTreeSet<u64>,
}

#[derive(Clone, Copy)]
pub(super) enum Act {
    Fill,
    Read,
    Delete,
}

impl Careless {
    pub(super) fn new(random: Random) -> Self {
        Self {
            random,
            key: None,
            free_at: 0,
            request: 0,
            database: 0,
            filled: BTreeSet::new(),
            deleted: BTreeSet::new(),
        }
    }

    fn next(&mut self) -> (Act, Value) {
        self.request += 1;
        let command =
            |name: &str, args: Vec<u64>| [json!(name)].into_iter().chain(args.into_iter().map(Value::from)).collect();
        match self.request % 4 {
            1 => {
                self.filled.clear();
                self.database = self.random.below(2);
                (Act::Fill, command("MSET", (0..KEYS).flat_map(|key| [key, self.request]).collect()))
            }
            3 if self.random.chance(800) => (Act::Delete, json!(["FLUSHDB"])),
            3 => (Act::Delete, command("DEL", (0..NAMES).collect())),
            _ => (Act::Read, command("MGET", (0..KEYS).collect())),
        }
    }
}

impl Clients {
    pub(super) fn be_careless(&mut self, now: u64) {
        if self.careless.free_at <= now
            && let Some(key) = self.careless.key.clone()
        {
            let ((act, command), to) = (self.careless.next(), self.careless.random.below(self.nodes as u64) as usize);
            let route = format!("{}/{}", path::REDIS, self.careless.database);
            self.careless.free_at = u64::MAX;
            self.send(now, to, &key, (Method::POST, &route, Some(command)), Pending::Careless(act));
        }
    }

    pub(super) fn check_careless(&mut self, now: u64, act: Act, answer: Option<Answer>) {
        let careless = &mut self.careless;
        // The read after a delete may reach a node that is still applying it.
        careless.free_at = now + if matches!(act, Act::Delete) { 0 } else { careless.random.below(PAUSE_NS_MAX) };
        let Some(answer) = answer.filter(|answer| answer.status == 200) else { return };
        match act {
            Act::Fill => _ = careless.filled.insert(careless.request),
            Act::Delete => {
                *self.counts.entry("careless deletes").or_default() += 1;
                careless.deleted.append(&mut careless.filled);
            }
            Act::Read => {
                let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
                let values = body["result"].as_array().into_iter().flatten();
                let fills: BTreeSet<Option<u64>> = values.map(|value| value.as_str()?.parse().ok()).collect();
                if fills.len() != 1 || fills.iter().flatten().any(|fill| careless.deleted.contains(fill)) {
                    self.findings.push(format!(
                        "the careless tenant has read {fills:?} after it deleted {:?}",
                        careless.deleted
                    ));
                }
            }
        }
    }
}
