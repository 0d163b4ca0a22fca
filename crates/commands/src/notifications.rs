//! Keyspace notifications: the channels and events by which Redis announces changes of keys.

use state::changes::{Change, Effect, FIELDS_EXPIRED, Removal};

use crate::Database;

/// The value of `notify-keyspace-events`: all events, on both kinds of channel.
pub(crate) const SETTING: &str = "AKE";
/// The bytes with which both kinds of channel begin.
pub(crate) const STEM: &[u8] = b"__key";
const PREFIXES: [&[u8]; 2] = [b"__keyspace@", b"__keyevent@"];

/// Whether the channel is reserved for notifications.
pub(crate) fn is_channel(channel: &[u8]) -> bool {
    PREFIXES.iter().any(|prefix| channel.starts_with(prefix))
}

/// Whether the reserved channels of one kind all begin with `start`.
pub(crate) fn may_begin_with(start: &[u8]) -> bool {
    PREFIXES.iter().any(|prefix| prefix.starts_with(start))
}

/// The events of one change, in order.
pub fn events(change: &Change) -> impl Iterator<Item = &str> {
    let has_lost_last_field = change.events == FIELDS_EXPIRED && matches!(change.effect, Effect::Delete(_));
    let generic = if has_lost_last_field { &["del"] } else { generic_events(&change.effect) };
    change.events.split_terminator(' ').chain(generic.iter().copied())
}

fn generic_events(effect: &Effect) -> &'static [&'static str] {
    match effect {
        Effect::Set { expires_at_ms: Some(_), keeps_expiry: false, .. }
        | Effect::Patch { expires_at_ms: Some(_), keeps_expiry: false } => &["set", "expire"],
        Effect::Set { .. } | Effect::Patch { .. } => &["set"],
        Effect::Touch { expires_at_ms: Some(_) } | Effect::Edit { expires_at_ms: Some(_), keeps_expiry: false, .. } => {
            &["expire"]
        }
        Effect::Touch { expires_at_ms: None } | Effect::Edit { .. } => &[],
        Effect::Delete(Removal::Requested) => &["del"],
        Effect::Delete(Removal::Expired) => &["expired"],
        Effect::Delete(Removal::Evicted) => &["evicted"],
    }
}

/// The two messages of one event, each as its channel and its payload.
pub fn messages<'a>(database: Database, key: &'a [u8], event: &'a str) -> [(Vec<u8>, &'a [u8]); 2] {
    let ([keyspace, keyevent], event, number) = (PREFIXES, event.as_bytes(), database.number().to_string());
    let channel = |prefix: &[u8], name: &[u8]| [prefix, number.as_bytes(), b"__:", name].concat();
    [(channel(keyspace, key), event), (channel(keyevent, event), key)]
}
