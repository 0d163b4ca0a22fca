//! A careless tenant. It sets many keys at once, and ends them with a flush or with a delete of thousands of names. So the other
//! clients run beside heavy commands, long entries and the reaping of flushed keys.
//!
//! Each of its reads must find all keys from one fill, or none, and never a fill that was deleted. It has several databases, and keeps
//! the same keys in one of them, which no flush of another may reach.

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
/// Its databases, those in the Cache, and those of which one keeps its keys.
pub(crate) const DATABASES: u64 = 5;
pub(crate) const IN_CACHE: [u64; 2] = [1, 3];
const DURABLE: [u64; 3] = [0, 2, 4];
const KEPT_KEYS: u64 = 3;
const PAUSE_NS_MAX: u64 = 600_000_000;

/// The tenant's only client.
pub(crate) struct Careless {
    random: Random,
    /// Its API key, once it exists.
    pub(crate) key: Option<String>,
    free_at: u64,
    /// The number of the last request. A fill stores it as each key's value.
    request: u64,
    database: u64,
    /// The database that keeps its keys, and whether they were acknowledged.
    keeper: u64,
    is_kept: bool,
    /// The acknowledged fills of this round, and those that an acknowledged delete has followed.
    filled: BTreeSet<u64>,
    deleted: BTreeSet<u64>,
}

#[derive(Clone, Copy)]
pub(super) enum Act {
    Fill,
    Read,
    Delete,
    Keep,
    ReadKept,
}

impl Careless {
    pub(super) fn new(mut random: Random) -> Self {
        Self {
            keeper: *random.pick(&DURABLE),
            is_kept: false,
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
        let command =
            |name: &str, args: Vec<u64>| [json!(name)].into_iter().chain(args.into_iter().map(Value::from)).collect();
        if !self.is_kept {
            return (Act::Keep, command("MSET", (0..KEPT_KEYS).flat_map(|key| [key, 0]).collect()));
        }
        self.request += 1;
        match self.request % 5 {
            0 => (Act::ReadKept, command("EXISTS", (0..KEPT_KEYS).collect())),
            1 => {
                self.filled.clear();
                self.database = (self.keeper + self.random.between(1, DATABASES - 1)) % DATABASES;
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
            let is_kept = matches!(act, Act::Keep | Act::ReadKept);
            let database = if is_kept { self.careless.keeper } else { self.careless.database };
            let route = format!("{}/{database}{}", path::DATABASES, path::REDIS);
            self.careless.free_at = u64::MAX;
            self.send(now, to, &key, (Method::POST, &route, Some(command)), Pending::Careless(act));
        }
    }

    pub(super) fn check_careless(&mut self, now: u64, act: Act, answer: Option<Answer>) {
        let careless = &mut self.careless;
        // The read after a delete may reach a node that is still applying it.
        let pauses = matches!(act, Act::Fill | Act::Read);
        careless.free_at = now + if pauses { careless.random.below(PAUSE_NS_MAX) } else { 0 };
        let Some(answer) = answer.filter(|answer| answer.status == 200) else { return };
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        match act {
            Act::Keep => careless.is_kept = true,
            Act::ReadKept if body["result"] == KEPT_KEYS => *self.counts.entry("kept databases").or_default() += 1,
            Act::ReadKept => self.findings.push(format!(
                "database {} has lost keys after a delete in database {}: {body}",
                careless.keeper, careless.database
            )),
            Act::Fill => _ = careless.filled.insert(careless.request),
            Act::Delete => {
                *self.counts.entry("careless deletes").or_default() += 1;
                careless.deleted.append(&mut careless.filled);
            }
            Act::Read => {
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
