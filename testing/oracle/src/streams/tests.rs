//! Tests that the checker accepts a correct transcript, and detects each kind of violation.

use super::*;

const SCOPE: Scope = (0, Store::Values);

fn change(revision: u64, key: &str, effect: Effect) -> Change {
    Change { revision, key: key.to_owned(), effect }
}

fn event(revision: u64, key: &str, effect: Effect) -> Item {
    Item::Change { change: change(revision, key, effect), id: revision, more: false }
}

fn transcript() -> Transcript {
    let write = |keys: &[&str], verb, called_ns, revision| {
        let (keys, returned_ns) = (keys.iter().map(|key| (*key).to_owned()).collect(), called_ns + 1);
        Write { scope: SCOPE, keys, verb, called_ns, fate: Fate::Acknowledged { returned_ns, revision } }
    };
    let watcher = |prefix: &str, called_ns, items| {
        let (prefix, opened_ns) = (prefix.to_owned(), called_ns + 1);
        Watcher {
            scope: SCOPE,
            alias: Some(0),
            prefix,
            is_exact: false,
            has_snapshot: true,
            called_ns,
            opened_ns,
            items,
        }
    };
    let in_batch = Item::Change { change: change(2, "a", Effect::Set(1)), id: 1, more: true };
    let whole = vec![
        Item::Entry(change(1, "a", Effect::Set(0))),
        Item::Live(1),
        in_batch.clone(),
        Item::Resumed { was_cut: true },
        Item::Alive(Some(1)),
        in_batch,
        event(3, "b", Effect::Set(1)),
        event(4, "t", Effect::Set(2)),
        event(5, "t", Effect::Expired),
        Item::Reset,
    ];
    let message = |called_ns| Message { tenant: 0, publisher: 0, called_ns, is_acknowledged: true };
    Transcript {
        writes: vec![
            write(&["a"], Verb::Set, 10, 1),
            write(&["a", "b"], Verb::Set, 30, 3),
            write(&["t"], Verb::SetExpiring, 40, 4),
            Write { fate: Fate::Unknown, ..write(&["t"], Verb::Set, 40, 0) },
        ],
        watchers: vec![
            watcher("", 20, whole),
            watcher("b", 50, vec![Item::Entry(change(3, "b", Effect::Set(1))), Item::Live(5)]),
            watcher("t", 20, vec![Item::Live(1), event(4, "t", Effect::Set(2)), Item::Alive(Some(4))]),
        ],
        messages: [10, 30, 40, 50].map(message).into(),
        subscribers: vec![Subscriber { tenant: 0, alias: Some(1), subscribed_ns: 20, received: vec![1, 2, 3] }],
        revoked_ns: vec![Some(60), None],
        violations: Vec::new(),
    }
}

#[test]
fn a_correct_transcript_passes_and_is_counted() {
    let counts = transcript().check().unwrap();
    let names = ["expiries watched", "resumptions after a broken stream", "resets of watchers", "mirrors compared"];
    assert_eq!(names.map(|name| counts[name]), [1, 1, 1, 3]);
}

#[test]
fn each_violation_is_found() {
    type Falsify = fn(&mut Transcript);
    let cases: [(&str, Falsify); 19] = [
        ("missed the change at revision 5", |it| it.watchers[0].items[8] = Item::Alive(Some(5))),
        ("has missed Change { revision: 4", |it| drop(it.watchers[2].items.remove(1))),
        ("again, or out of order", |it| it.watchers[2].items[2] = event(4, "t", Effect::Set(2))),
        ("again, or out of order", |it| it.watchers[0].items[3..5].fill(Item::Alive(None))),
        ("not of its keys", |it| it.watchers[2].items[1] = event(3, "b", Effect::Set(1))),
        ("without the rest of its batch", |it| it.watchers[0].items[5] = event(2, "a", Effect::Set(1))),
        ("whose id is wrong", |it| {
            it.watchers[0].items[5] = Item::Change { change: change(2, "a", Effect::Set(1)), id: 2, more: true };
        }),
        ("only one of", |it| it.watchers[2].items[1] = event(4, "t", Effect::Set(3))),
        ("no write in its scope", |it| it.writes[2].fate = Fate::Refused),
        ("no write in its scope", |it| it.writes[2].scope.0 = 1),
        ("no write in its scope", |it| it.watchers[0].items[8] = event(5, "t", Effect::Deleted)),
        ("after its right had ended", |it| it.revoked_ns[0] = Some(35)),
        ("on the wrong side", |it| it.watchers[2].called_ns = 35),
        ("but the store has None", |it| drop(it.watchers[1].items.remove(0))),
        ("has not published", |it| it.messages[2].tenant = 1),
        ("after its right had ended", |it| it.revoked_ns[1] = Some(45)),
        ("twice", |it| it.subscribers[0].received.push(3)),
        ("out of order", |it| it.subscribers[0].received.push(0)),
        ("without message 2", |it| it.subscribers[0].received = vec![1, 3]),
    ];
    for (expected, falsify) in cases {
        let mut transcript = transcript();
        falsify(&mut transcript);
        let found = transcript.check();
        assert!(found.as_ref().is_err_and(|violation| violation.contains(expected)), "{expected}: {found:?}");
    }
}
