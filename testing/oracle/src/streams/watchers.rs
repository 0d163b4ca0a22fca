//! Checks the watchers.
//!
//! 1. Each stream is well-formed: it has only its own keys, revisions ascend, batches are whole, and ids are right. A
//!    watcher of a whole scope gets every revision.
//! 2. Each change comes from a write of the same scope that was not refused, and that began before the watcher's right
//!    ended. A stream begins after all writes that were acknowledged before it, and before all that begin after it.
//! 3. Acknowledgements, snapshots and events agree on the change at each revision, and no write has two revisions. An
//!    event of a write that never committed fails here, because another write takes its revision.
//! 4. Each watcher has every known change of its keys, between its first id and its last.
//! 5. A mirror, which is a snapshot with the changes after it, equals each later snapshot at that one's revision.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Included},
};

use super::{Change, Counts, Effect, Fate, Item, Scope, Transcript, Verb, Watcher, Write, require};

/// What a watcher has learned from its stream.
struct Followed<'a> {
    number: usize,
    watcher: &'a Watcher,
    /// The first and the last id.
    start: u64,
    end: u64,
    snapshot: Keys<'a>,
    /// The changes of all complete batches.
    changes: Vec<&'a Change>,
}

/// For each key, the change that has set it.
type Keys<'a> = BTreeMap<&'a str, &'a Change>;

pub(super) fn check(transcript: &Transcript, counts: &mut Counts) -> Result<(), String> {
    let mut scopes: BTreeMap<Scope, Vec<Followed<'_>>> = BTreeMap::new();
    let possible = transcript.writes.iter().filter(|write| write.fate != Fate::Refused);
    let requested = possible.flat_map(|write| write.keys.iter().map(|key| (write.scope, &**key, write.verb))).collect();
    for (number, watcher) in transcript.watchers.iter().enumerate() {
        let followed = check_origins(transcript, &requested, watcher).and_then(|()| follow(number, watcher, counts));
        let followed = followed.map_err(|violation| format!("watcher {number} of {:?} {violation}", watcher.scope))?;
        scopes.entry(watcher.scope).or_default().extend(followed);
    }
    for (scope, mut all) in scopes {
        all.sort_by_key(|followed| followed.start);
        let writes = || transcript.writes.iter().enumerate().filter(|(_, write)| write.scope == scope);
        let log = merge(writes(), &all).map_err(|violation| format!("in {scope:?}, {violation}"))?;
        for followed in &all {
            check_start(writes().map(|(_, write)| write), followed)
                .and_then(|()| check_complete(&log, followed))
                .and_then(|()| check_mirror(transcript, followed, &all, counts))
                .map_err(|violation| format!("watcher {} of {scope:?} {violation}", followed.number))?;
        }
    }
    Ok(())
}

impl Watcher {
    fn selects(&self, key: &str) -> bool {
        if self.is_exact { key == self.prefix } else { key.starts_with(&self.prefix) }
    }
}

/// Checks that each change was asked for. `requested` has the scope, key and verb of each write that was not refused.
fn check_origins(
    transcript: &Transcript,
    requested: &BTreeSet<(Scope, &str, Verb)>,
    watcher: &Watcher,
) -> Result<(), String> {
    for item in &watcher.items {
        let (Item::Entry(change) | Item::Change { change, .. }) = item else { continue };
        require(watcher.selects(&change.key), || format!("got {change:?}, which is not of its keys"))?;
        let was_requested = |verb| requested.contains(&(watcher.scope, &change.key, verb));
        let has_origin = match change.effect {
            Effect::Touched => was_requested(Verb::Touch),
            Effect::Deleted => was_requested(Verb::Delete),
            Effect::Expired => was_requested(Verb::SetExpiring),
            Effect::Set(index) => transcript.writes.get(index).is_some_and(|write| {
                write.scope == watcher.scope && write.keys.contains(&change.key) && write.fate != Fate::Refused
            }),
        };
        require(has_origin, || format!("got {change:?}, which no write in its scope has committed"))?;
        let Effect::Set(index) = change.effect else { continue };
        let write = &transcript.writes[index];
        require(!transcript.is_revoked(watcher.alias, write.called_ns), || {
            format!("got {change:?}, which was sent after its right had ended")
        })?;
        let mut later_keys = write.keys.iter().skip_while(|key| **key != change.key).skip(1);
        let is_torn = matches!(item, Item::Change { more: false, .. }) && later_keys.any(|key| watcher.selects(key));
        require(!is_torn, || format!("got {change:?} without the rest of its batch"))?;
    }
    Ok(())
}

/// Reads a stream as a client would. Returns `None` if it ended before its first id.
fn follow<'a>(number: usize, watcher: &'a Watcher, counts: &mut Counts) -> Result<Option<Followed<'a>>, String> {
    let mut count = |what| *counts.entry(what).or_default() += 1;
    let (mut items, mut snapshot) = (watcher.items.iter().peekable(), Keys::new());
    let start = loop {
        match (items.next(), watcher.has_snapshot) {
            (None | Some(Item::Reset), _) => return Ok(None),
            (Some(Item::Live(id)), true) | (Some(Item::Alive(Some(id))), false) => break *id,
            (Some(Item::Alive(None)), true) => {}
            (Some(Item::Entry(entry)), true) if snapshot.insert(&entry.key, entry).is_none() => {}
            (Some(item), _) => return Err(format!("got {item:?} at its beginning")),
        }
    };
    require(snapshot.values().all(|entry| entry.revision <= start), || format!("got an entry above {start}"))?;
    let (mut end, mut changes, mut batch) = (start, Vec::new(), Vec::<&Change>::new());
    while let Some(item) = items.next() {
        match item {
            Item::Change { change, id, more } => {
                let last = batch.last().map_or(end, |last| last.revision);
                require(change.revision > last, || format!("got {change:?} again, or out of order, after {last}"))?;
                batch.push(change);
                let is_right = if *more { (end..batch[0].revision).contains(id) } else { *id >= change.revision };
                require(is_right, || format!("got {item:?}, whose id is wrong, after {end}"))?;
                end = *id;
                if !more {
                    changes.append(&mut batch);
                }
                count(if change.effect == Effect::Expired { "expiries watched" } else { "changes watched" });
            }
            Item::Alive(Some(id)) if batch.is_empty() && *id >= end => end = *id,
            Item::Alive(None) => {}
            Item::Reset => count("resets of watchers"),
            Item::Resumed { was_cut } => {
                batch.clear();
                if items.peek().is_some_and(|next| matches!(next, Item::Alive(Some(_)) | Item::Change { .. })) {
                    count(if *was_cut { "resumptions after a broken stream" } else { "resumptions by choice" });
                }
            }
            Item::Entry(_) | Item::Live(_) | Item::Alive(Some(_)) => return Err(format!("got {item:?} after {end}")),
        }
    }
    Ok(Some(Followed { number, watcher, start, end, snapshot, changes }))
}

/// Collects the changes of one scope from all sources, by revision.
fn merge<'a>(
    writes: impl Iterator<Item = (usize, &'a Write)>,
    all: &[Followed<'_>],
) -> Result<BTreeMap<u64, Change>, String> {
    let mut changes = Vec::new();
    for (index, write) in writes {
        if let (Verb::Set | Verb::SetExpiring, Fate::Acknowledged { revision, .. }) = (write.verb, write.fate) {
            let keys = write.keys.iter().rev().cloned().zip((0..=revision).rev());
            changes.extend(keys.map(|(key, revision)| Change { revision, key, effect: Effect::Set(index) }));
        }
    }
    let received = all.iter().flat_map(|followed| followed.snapshot.values().chain(&followed.changes));
    let (mut log, mut revisions) = (BTreeMap::new(), BTreeMap::new());
    for change in changes.iter().chain(received.copied()) {
        let known = log.entry(change.revision).or_insert_with(|| change.clone());
        require(known == change, || format!("only one of {known:?} and {change:?} has committed"))?;
        if let Effect::Set(index) = change.effect {
            let known = *revisions.entry((index, &change.key)).or_insert(change.revision);
            require(known == change.revision, || format!("{change:?} has committed at revision {known} too"))?;
        }
    }
    Ok(log)
}

fn check_start<'a>(writes: impl Iterator<Item = &'a Write>, followed: &Followed<'_>) -> Result<(), String> {
    let Followed { watcher, start, .. } = *followed;
    for write in writes.filter(|write| matches!(write.verb, Verb::Set | Verb::SetExpiring)) {
        let Fate::Acknowledged { returned_ns, revision } = write.fate else { continue };
        let is_right =
            if revision > start { returned_ns >= watcher.called_ns } else { write.called_ns <= watcher.opened_ns };
        require(is_right, || format!("began at {start}, on the wrong side of {write:?}"))?;
    }
    Ok(())
}

fn check_complete(log: &BTreeMap<u64, Change>, followed: &Followed<'_>) -> Result<(), String> {
    let Followed { watcher, start, end, changes, .. } = followed;
    let has = |revision: &u64| changes.binary_search_by_key(revision, |change| change.revision).is_ok();
    let mut known = log.range((Excluded(start), Included(end)));
    if let Some((_, change)) = known.find(|(revision, change)| watcher.selects(&change.key) && !has(revision)) {
        return Err(format!("has missed {change:?}"));
    }
    let missed = (start + 1..=*end).take_while(|_| watcher.prefix.is_empty()).find(|revision| !has(revision));
    missed.map_or(Ok(()), |revision| Err(format!("has missed the change at revision {revision}")))
}

/// `all` is sorted by start.
fn check_mirror(
    transcript: &Transcript,
    mirror: &Followed<'_>,
    all: &[Followed<'_>],
    counts: &mut Counts,
) -> Result<(), String> {
    let is_comparable = |other: &&Followed<'_>| {
        let are_snapshots = mirror.watcher.has_snapshot && other.watcher.has_snapshot;
        are_snapshots && other.number != mirror.number && (mirror.start..=mirror.end).contains(&other.start)
    };
    // A snapshot leaves out a key that has expired, although its removal comes at a later revision.
    let expires =
        |set: &Change| matches!(set.effect, Effect::Set(at) if transcript.writes[at].verb == Verb::SetExpiring);
    let (mut keys, mut changes) = (mirror.snapshot.clone(), mirror.changes.iter().peekable());
    for store in all.iter().filter(is_comparable) {
        while let Some(change) = changes.next_if(|change| change.revision <= store.start) {
            match change.effect {
                Effect::Set(_) => drop(keys.insert(&change.key, change)),
                Effect::Deleted | Effect::Expired => drop(keys.remove(&*change.key)),
                Effect::Touched => {}
            }
        }
        let shared = |key: &&&str| mirror.watcher.selects(key) && store.watcher.selects(key);
        for key in keys.keys().chain(store.snapshot.keys()).filter(shared) {
            let (mirrored, stored) = (keys.get(key), store.snapshot.get(key));
            let is_right = match (mirrored, stored) {
                (Some(mirrored), None) => expires(mirrored),
                (None, Some(stored)) => expires(stored) && store.start == mirror.start,
                (Some(_), Some(_)) | (None, None) => mirrored == stored,
            };
            require(is_right, || format!("mirrors {mirrored:?} at {}, but the store has {stored:?}", store.start))?;
        }
        *counts.entry("mirrors compared").or_default() += 1;
    }
    Ok(())
}
