//! The writes of an import as transactions, for a tenant whose scripts are turned off.
//!
//! A transaction has no conditions. So each import stages under a name of its own, which no other import can spoil, and `RENAMENX`
//! keeps an existing key. Each command takes a token of the rate limit, which is why other tenants get scripts.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use insidb_client::{Code, Error, Keyspace, Reply, Store, Value};
use resp::cause::Cause;

use crate::command::{Command, STAGED_TTL_MS, bytes, command, expiry, unmark, with_key};
use crate::entry::Entry;
use crate::retries;

/// The most keys in a group, and the most commands in a page of a stream. A transaction must fit into the rate limit of one second.
pub(super) const ITEMS_MAX: usize = 50;

/// Holds the suffix of this import's staging keys, which is as long as the usual one.
pub(super) struct Plain(Vec<u8>);

/// The node's message, if it refuses the tenant's scripts.
pub(super) async fn script_refusal<S: Keyspace>(store: &Store<S>) -> Result<Option<String>, Error> {
    match retries::read(vec![command("EVAL_RO", b"return 1", &["0"])], store).await.map(|mut all| all.remove(0)) {
        Ok(Reply::Error(error)) if Cause::of(&error) == Some(Cause::NotPermitted) => Ok(Some(error)),
        Err(error) if error.code() == Some(Code::Forbidden) => Ok(Some(error.to_string())),
        result => result.map(|_| None),
    }
}

impl Plain {
    pub(super) fn new() -> Self {
        let random = getrandom::u64().expect("the operating system always has randomness once it has started");
        Self([b"\xffinsic-", &STANDARD.encode(random.to_le_bytes()).as_bytes()[..6]].concat())
    }

    pub(super) fn staging(&self, key: &Value) -> Value {
        [bytes(key), &self.0].concat().into()
    }

    /// Gives a key its staged members or its words. The first reply says whether the key has existed.
    pub(super) fn set(&self, entry: &Entry, is_staged: bool, only_missing: bool) -> Vec<Command> {
        let renames = is_staged || only_missing;
        let place = if renames { self.staging(&entry.key) } else { entry.key.clone() };
        let mut writes = if is_staged { vec![vec!["PERSIST".into()]] } else { entry.additions() };
        writes.extend((is_staged && entry.expiring > 0).then(unmark));
        writes.extend(entry.written_ttl_ms().map(expiry));
        if only_missing {
            writes.extend([vec!["RENAMENX".into(), entry.key.clone()], vec!["DEL".into()]]);
        } else if is_staged {
            writes.push(vec!["RENAME".into(), entry.key.clone()]);
        }
        let first = vec![if renames { "EXISTS" } else { "DEL" }.into(), entry.key.clone()];
        [first].into_iter().chain(on(&place, writes)).collect()
    }

    /// Adds members to a staging key. The first and the last reply are its usage before and after.
    pub(super) fn stage(&self, key: &Value, mut writes: Vec<Command>) -> Vec<Command> {
        let place = self.staging(key);
        writes.push(expiry(STAGED_TTL_MS));
        let usage = command("MEMORY USAGE", bytes(&place), &[]);
        [usage.clone()].into_iter().chain(on(&place, writes)).chain([usage]).collect()
    }
}

fn on(key: &Value, writes: Vec<Command>) -> impl Iterator<Item = Command> {
    writes.into_iter().map(move |write| with_key(key, &write).cloned().collect())
}
