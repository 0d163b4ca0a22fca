//! The writers and the watchers.

use api::path;
use insidb_oracle::{
    Store,
    streams::{Change, Effect, Fate, Item, Scope, Verb, Watcher, Write},
};
use serde_json::{Value, json};

use super::{Caller, Clients, Cluster, LAST_KEYS, PREFIX, WATCHED, push, wire};
use crate::http::field;

/// The keys that clients set and delete.
pub(super) const KEYS: [&str; 4] = ["a/0", "a/01", "a/1", "b/0"];
/// The keys that only expire.
const EXPIRING_KEYS: [&str; 2] = ["a/t", "b/t"];

fn root(store: Store) -> &'static str {
    if store == Store::Values { path::VS } else { path::CACHE }
}

impl<C: Cluster> Clients<'_, C> {
    pub(super) async fn keep_writing(&self) {
        loop {
            let (scope, ttl_ms, first) = (self.pick(&WATCHED), self.between(1, 600), self.pick(&KEYS));
            let (keys, verb) = match self.between(0, 9) {
                0..=2 => (vec![first], Verb::Set),
                3..=5 => (KEYS.into_iter().filter(|key| *key != first).collect(), Verb::Set),
                6 => (vec![first], Verb::Delete),
                7 | 8 => (vec![self.pick(&EXPIRING_KEYS)], Verb::SetExpiring),
                _ => (vec![self.pick(&EXPIRING_KEYS)], Verb::Touch),
            };
            self.write(scope, &keys, verb, ttl_ms).await;
            self.pause(20, 140).await;
        }
    }

    /// Adds a write to the transcript before it is sent, and returns its value.
    pub(super) fn note_write(&self, scope: Scope, keys: &[&str], verb: Verb) -> usize {
        let (keys, called_ns) = (keys.iter().map(|key| (*key).to_owned()).collect(), self.cluster.now_ns());
        push(&mut self.transcript.borrow_mut().writes, Write { scope, keys, verb, called_ns, fate: Fate::Unknown })
    }

    pub(super) async fn write(&self, scope: Scope, keys: &[&str], verb: Verb, ttl_ms: u64) {
        let (index, root) = (self.note_write(scope, keys, verb), root(scope.1));
        let value = index.to_string();
        let batch = |writes: Vec<Value>| (path::BATCH, json!({"writes": writes}));
        let (below, body) = match (verb, keys) {
            (Verb::Set, [key]) => ("", json!({"key": key, "value": value})),
            (Verb::Set, _) => batch(keys.iter().map(|key| json!({"op": "set", "key": key, "value": value})).collect()),
            (Verb::Delete, _) => batch(keys.iter().map(|key| json!({"op": "delete", "key": key})).collect()),
            (Verb::SetExpiring, _) => ("", json!({"key": keys[0], "value": value, "ttl_ms": ttl_ms})),
            (Verb::Touch, _) => (path::TOUCH, json!({"key": keys[0], "ttl_ms": ttl_ms})),
        };
        let Some(response) = self.post(&self.tenants[scope.0], &format!("{root}{below}"), &body).await else { return };
        let revision = response.header("x-insidb-revision").and_then(|text| text.parse().ok());
        let fate = match (response.status, revision) {
            (200, Some(revision)) => Fate::Acknowledged { returned_ns: self.cluster.now_ns(), revision },
            (200 | 400, _) => return self.violation(format!("{body} was answered {}", wire::json(&response))),
            (404, _) => Fate::Refused,
            (503, _) if response.header("retry-after").is_some() => Fate::Refused,
            _ => Fate::Unknown,
        };
        self.transcript.borrow_mut().writes[index].fate = fate;
    }

    pub(super) async fn keep_watching(&self, slot: usize) {
        let scope = WATCHED[slot];
        let note_expiry = |change: &Change| {
            if change.effect == Effect::Expired && change.key.starts_with(LAST_KEYS) {
                self.have_expired[slot].set(true);
            }
        };
        loop {
            self.watch(self.tenant(scope.0), scope, (self.pick(&["", PREFIX]), false), note_expiry).await;
            self.pause(10, 100).await;
        }
    }

    /// Opens a stream, and resumes it a few times on other nodes. It passes each change to `observe`.
    pub(super) async fn watch(
        &self,
        Caller { key, alias }: Caller<'_>,
        scope: Scope,
        (prefix, is_exact): (&str, bool),
        observe: impl Fn(&Change),
    ) {
        let (has_snapshot, called_ns) = (self.pick(&[true, true, false]), self.cluster.now_ns());
        let url = format!("{}/watch?prefix={prefix}&exact={is_exact}&snapshot={has_snapshot}", root(scope.1));
        let (mut node, mut number, mut last_id, mut was_cut) = (None, None, None, false);
        let mut streams_left = if alias.is_some() { 1 } else { self.between(1, 6) };
        // A stream that was cut is always resumed, however long that takes.
        while streams_left > 0 || (was_cut && alias.is_none()) {
            let headers = last_id.map(|id| format!("last-event-id: {id}\r\n")).unwrap_or_default();
            let next = self.node(node);
            let mut connection = match self.request(next, key, ("GET", &url, &headers, "")).await {
                Some((response, connection)) if response.status == 200 => connection,
                Some((response, _)) if response.status == 400 => return self.violation(format!("{url} got 400")),
                _ if number.is_none() => return,
                _ => {
                    self.pause(50, 200).await;
                    continue;
                }
            };
            let watcher = *number.get_or_insert_with(|| {
                let (prefix, opened_ns, items) = (prefix.to_owned(), self.cluster.now_ns(), Vec::new());
                let watcher = Watcher { scope, alias, prefix, is_exact, has_snapshot, called_ns, opened_ns, items };
                push(&mut self.transcript.borrow_mut().watchers, watcher)
            });
            let note = |item| self.transcript.borrow_mut().watchers[watcher].items.push(item);
            if node.replace(next).is_some() {
                note(Item::Resumed { was_cut });
            }
            connection.until_ns = self.after(self.between(if alias.is_some() { 1_500 } else { 200 }, 2_000));
            while let Some(event) = connection.text("\n\n").await {
                let Some(item) = parse(&event) else { return self.violation(format!("{url} has sent {event:?}")) };
                match &item {
                    Item::Reset => return note(item),
                    Item::Change { change, id, .. } => {
                        observe(change);
                        last_id = Some(*id);
                    }
                    Item::Live(id) | Item::Alive(Some(id)) => last_id = Some(*id),
                    Item::Entry(_) | Item::Alive(None) | Item::Resumed { .. } => {}
                }
                note(item);
            }
            if last_id.is_none() {
                return;
            }
            (streams_left, was_cut) = (streams_left.saturating_sub(1), self.cluster.now_ns() < connection.until_ns);
            drop(connection);
            self.pause(1, 300).await;
        }
    }
}

/// Parses a server-sent event.
fn parse(event: &str) -> Option<Item> {
    let id = field(event, "id").filter(|id| !id.is_empty()).map(str::parse).transpose().ok()?;
    let data: Value = field(event, "data").and_then(|data| serde_json::from_str(data).ok()).unwrap_or_default();
    let name = field(event, "event")?;
    let effect = match (name, data["reason"].as_str()) {
        ("live", _) => return id.map(Item::Live),
        ("alive", _) => return Some(Item::Alive(id)),
        ("reset", _) => return Some(Item::Reset),
        ("entry" | "set", None) => Effect::Set(data["value"].as_str()?.parse().ok()?),
        ("touch", None) => Effect::Touched,
        ("delete", None) => Effect::Deleted,
        ("delete", Some("expired")) => Effect::Expired,
        _ => return None,
    };
    let change = Change { revision: data["revision"].as_u64()?, key: data["key"].as_str()?.to_owned(), effect };
    match (name, id) {
        ("entry", id) => id.is_none().then_some(Item::Entry(change)),
        (_, id) => Some(Item::Change { change, id: id?, more: data["more"] == true }),
    }
}
