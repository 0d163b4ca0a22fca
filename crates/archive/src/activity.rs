//! Tells what a piece's entries do to each tenant: its writes by minute, and its flushes and large deletes.

use std::collections::BTreeMap;

use state::{
    Fault,
    apply::Entry,
    command::{Atomic, Command, Expire, KeyRef, Mode, Write, Writes},
    history::{Activity, Clock, Event, EventKind, HOUR_MS, LARGE_DELETE_KEYS, MINUTE_MS, Point, Step},
    ids::ScopeId,
    moves::Move,
    query::Reader,
    restore::{Action, Kind},
    space::Space,
};
use storage::View;

const LARGE_KEYS: u64 = LARGE_DELETE_KEYS as u64;
/// So many deletes in a second are an event too, if they leave a tenant with at most half of its keys.
const FEW_KEYS: u64 = 3;

/// Whether a command must reach the archive soon. The others go with the next one that must.
pub(crate) fn is_change(command: &Command) -> bool {
    match command {
        // Retention always keeps the newest piece. After a scrub, that must not be the one with a deleted tenant's last writes.
        Command::History(step) => matches!(**step, Step::Seal | Step::Scrubbed(..)),
        Command::Registry(_)
        | Command::Declare(_)
        | Command::NoteBackup(_)
        | Command::Expire(Expire { keys_max: 0, .. }) => false,
        _ => true,
    }
}

/// The activity of each tenant in each hour. `state` is at or after the last entry.
pub(crate) fn of(
    entries: &[Entry],
    clock: &Clock,
    state: &Reader<impl View>,
) -> Result<Vec<(ScopeId, Activity)>, Fault> {
    let mut hours: BTreeMap<(ScopeId, u64), Activity> = BTreeMap::new();
    // The deletes of each tenant in each second.
    let mut deletes: BTreeMap<(ScopeId, u64), Event> = BTreeMap::new();
    let mut events = Vec::new();
    for (index, batch) in entries.iter().filter_map(|entry| Some((entry.position.index, entry.batch()?))) {
        let (at, unix_ms) = (Point { index, time_ms: batch.time_unix_ms }, clock.unix_ms(batch.time_unix_ms));
        let event = |kind| Event { kind, at, until_ms: at.time_ms, keys: 0 };
        for command in &batch.commands {
            let Command::Writes(command) = command else {
                events.extend(event_of(command, state)?.map(|(scope, kind)| (scope, event(kind))));
                continue;
            };
            let count = |is: fn(&Write) -> bool| command.writes.iter().filter(|write| is(write)).count() as u64;
            let written =
                count(|write| !matches!(write, Write::Check { .. } | Write::Publish { .. } | Write::Script { .. }));
            let (deleted, flushed) = (count(Write::is_delete), flushed_by(command));
            events.extend((flushed != 0).then(|| (command.scope, event(EventKind::Flush(flushed)))));
            if written > 0 {
                let minutes = &mut hours.entry((command.scope, unix_ms / HOUR_MS)).or_default().minutes;
                let counts = minutes.entry((unix_ms % HOUR_MS / MINUTE_MS) as u8).or_default();
                (counts.writes, counts.deletes) = (counts.writes + written, counts.deletes + deleted);
            }
            if command.writes.iter().any(|write| write.is_delete() && write.key() == state::libraries::key()) {
                events.push((command.scope, Event { keys: 1, ..event(EventKind::Delete) }));
            } else if deleted > 0 && flushed == 0 {
                let second = deletes.entry((command.scope, at.time_ms / 1_000)).or_insert(event(EventKind::Delete));
                second.absorb(Event { keys: deleted, ..event(EventKind::Delete) });
            }
        }
    }
    for ((scope, second), event) in &deletes {
        // A deletion may begin just before a second ends.
        let with_next = event.keys + deletes.get(&(*scope, second + 1)).map_or(0, |next| next.keys);
        let is_large =
            |keys| Ok::<_, Fault>(keys >= LARGE_KEYS || (keys >= FEW_KEYS && keys >= state.usage(*scope)?.keys));
        if is_large(event.keys)? || with_next >= 2 * LARGE_KEYS {
            events.push((*scope, *event));
        }
    }
    events.sort_by_key(|(_, event)| event.at.index);
    for (scope, event) in events {
        hours.entry((scope, clock.unix_ms(event.at.time_ms) / HOUR_MS)).or_default().push(event);
    }
    hours.retain(|(scope, _), _| *scope != ScopeId::ROOT);
    Ok(hours.into_iter().map(|((scope, unix_hour), hour)| (scope, Activity { unix_hour, ..hour })).collect())
}

/// The databases that a transaction has flushed. The log has only its deletes, and that it has listed all keys.
fn flushed_by(command: &Writes) -> u16 {
    let Mode::Atomic(Atomic { listing: Some(listing), .. }) = &command.mode else { return 0 };
    let spaces = command.writes.iter().filter(|write| write.is_delete()).map(|write| write.key().space());
    spaces.filter(|space| listing.covers(*space)).fold(0, |set, space| set | bit(space))
}

fn bit(space: Space) -> u16 {
    1 << space.number().unwrap_or(0)
}

fn event_of(command: &Command, state: &Reader<impl View>) -> Result<Option<(ScopeId, EventKind)>, Fault> {
    Ok(match command {
        Command::Flush(flush) | Command::FlushLazily(flush) => Some((flush.scope, EventKind::Flush(bit(flush.space)))),
        Command::Restore(step) if step.action == Action::Switch => {
            let is_copy =
                state.job(step.scope)?.is_some_and(|job| job.id() == step.job && job.order.kind == Kind::Copy);
            (!is_copy).then_some((step.scope, EventKind::Restore))
        }
        Command::Move(step) => match &**step {
            Move::Receive(chunk) if chunk.handover.is_some() => {
                state.entity(&KeyRef::Id(chunk.key))?.map(|entity| (entity.scope, EventKind::Arrival))
            }
            _ => None,
        },
        _ => None,
    })
}
