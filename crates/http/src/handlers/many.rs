//! Many keys in one request: a batch of writes, and a get of several keys.

use std::sync::Arc;

use api::{
    many::{Entries, WriteResult, Written},
    write::{Batch, BatchWrite, KEYS_MAX, Op},
};
use axum::response::Response;
use service::{Consistency, ledger::Held};
use state::{
    command::Write,
    ids::{Slot, Store},
    kv::{self, Key},
    query::Stored,
};

use super::{
    fields::{self, required},
    kv::{add_revision, add_staleness, staleness},
    write::{add_replay, write_many},
};
use crate::{
    Call, KnownCall,
    error::Error,
    long_texts,
    request::{self, body::BodyBounds},
    response::{
        entries::{ANSWER_BYTES_MAX, add_left_out, entry, memory_bytes},
        json::json,
        long_json::{LongJson, Memory},
    },
};

/// The allowance for JSON syntax per write of a batch, in addition to its key and values.
const SYNTAX_BYTES_MAX: usize = 512;

/// Handles an atomic batch of writes.
pub(crate) async fn batch(mut call: KnownCall<'_>, store: Store) -> Result<Response, Error> {
    let bounds = call.call.body_bounds();
    let bytes_max = bounds.bytes_max + KEYS_MAX * SYNTAX_BYTES_MAX;
    let text = call.call.text_within(BodyBounds { bytes_max, ..bounds }).await?;
    let body: Batch = request::json::parse(&text)?;
    let given = required("writes", body.writes)?;
    if !(1..=KEYS_MAX).contains(&given.len()) {
        return Err(Error::invalid(format!("Field `writes` must hold 1 to {KEYS_MAX} writes")));
    }
    let is_check: Vec<bool> = given.iter().map(|write| write.op == Some(Op::Check)).collect();
    let writes =
        (0..).zip(given).map(|(at, write)| parse(&call.call, store, write).map_err(|error| error.of_write(at)));
    let writes = writes.collect::<Result<Vec<_>, _>>()?;
    if writes.iter().map(Write::weight_bytes).sum::<usize>() > 3 * call.call.value_bytes_max() {
        return Err(kv::Invalid::ValueTooLarge.into());
    }
    let done = write_many(&mut call, store, writes).await?;
    let results = is_check.into_iter().zip(done.results.iter().flatten()).map(|(is_check, write)| {
        WriteResult::new(write.sum.map(|sum| sum.to_string()), (!is_check).then_some(write.revision))
    });
    let mut response = json(&Written::new(done.revision, results.collect()));
    add_revision(&mut response, done.revision);
    add_replay(response.headers_mut(), done.is_replay);
    Ok(response)
}

fn parse(call: &Call<'_>, store: Store, write: BatchWrite) -> Result<Write, Error> {
    let op = required("op", write.op)?;
    only_its_fields(op, &write)?;
    fields::parse(call, store, op, write, None)
}

/// Refuses fields that do not apply to the operation, because ignoring them would hide a client's mistake.
fn only_its_fields(op: Op, write: &BatchWrite) -> Result<(), Error> {
    let given = [
        ("value", write.value.is_some(), matches!(op, Op::Set | Op::SetNx | Op::Bump)),
        ("value_base64", write.value_base64.is_some(), matches!(op, Op::Set | Op::SetNx)),
        ("old_value", write.old_value.is_some(), op == Op::Cas),
        ("old_value_base64", write.old_value_base64.is_some(), op == Op::Cas),
        ("new_value", write.new_value.is_some(), op == Op::Cas),
        ("new_value_base64", write.new_value_base64.is_some(), op == Op::Cas),
        ("ttl_ms", write.ttl_ms.is_some(), !matches!(op, Op::Delete | Op::Check)),
        ("keep_ttl", write.keep_ttl.is_some(), matches!(op, Op::Set | Op::SetNx | Op::Cas)),
    ];
    match given.iter().find(|(_, is_given, is_its)| *is_given && !is_its) {
        Some((name, ..)) => Err(Error::invalid(format!("This operation takes no `{name}`"))),
        None => Ok(()),
    }
}

/// Handles a get of several keys, all read from one consistent view.
pub(super) async fn get(
    mut call: KnownCall<'_>,
    store: Store,
    consistency: Consistency,
    keys: Vec<Vec<u8>>,
    has_all_types: bool,
) -> Result<Response, Error> {
    if !(1..=KEYS_MAX).contains(&keys.len()) {
        return Err(Error::invalid(format!("Field `keys` must hold 1 to {KEYS_MAX} keys")));
    }
    let keys = keys.into_iter().map(|key| call.call.key(key)).collect::<Result<Arc<[Key]>, _>>()?;
    let staleness = staleness(&call, store, consistency)?;
    let app = call.call.app;
    let mut found = look_up(&mut call, store, consistency, &keys).await?;
    let mut now_ms = app.service.now_ms(store)?;
    if consistency == Consistency::Linearizable
        && let Some(slot) = found.passed_since(now_ms)
    {
        // A key expired after the view was taken. As for a single key, commit the current time to the log before
        // reporting the key as missing (`Service::unless_expired`).
        let settled_ms = app.service.log_time(store, call.known.scope(), slot, call.call.deadline()).await?;
        found = look_up(&mut call, store, consistency, &keys).await?;
        now_ms = found.time_ms.max(settled_ms);
    }
    if super::kv::is_use(&call, store)? {
        let read = keys.iter().zip(&found.stored).filter(|(_, stored)| stored.is_some());
        read.for_each(|(key, _)| app.service.record_access(call.known.scope(), key));
    }
    let hits = found.stored.iter().flatten().filter(|stored| !stored.has_expired(now_ms)).count();
    call.known.meter.count_lookups(hits as u64, (keys.len() - hits) as u64);
    let mut left_out = 0;
    let write = || {
        let entries = keys.iter().zip(found.stored).map(|(key, stored)| {
            let stored = stored.filter(|stored| !stored.has_expired(now_ms))?;
            let is_shown = has_all_types || stored.is_plain(key.as_bytes());
            left_out += u64::from(!is_shown);
            is_shown.then(|| entry(key.as_bytes(), &stored, now_ms, true))
        });
        LongJson::of(Memory::of(&call), found.held, Entries::new(entries.collect())).respond()
    };
    let mut response = long_texts::work(found.bytes, write)?;
    add_staleness(&mut response, staleness);
    add_left_out(&mut response, left_out);
    Ok(response)
}

/// The values of some keys in one view.
struct Found {
    stored: Vec<Option<Stored>>,
    bytes: usize,
    held: Held,
    /// The view's time.
    time_ms: u64,
}

impl Found {
    /// Finds a key that was live in the view but has expired by `now_ms`, and returns its expiry slot.
    fn passed_since(&self, now_ms: u64) -> Option<Slot> {
        let has_passed = |stored: &&Stored| stored.has_expired(now_ms) && !stored.has_expired(self.time_ms);
        self.stored.iter().flatten().find(has_passed)?.slot()
    }
}

async fn look_up(
    call: &mut KnownCall<'_>,
    store: Store,
    consistency: Consistency,
    keys: &Arc<[Key]>,
) -> Result<Found, Error> {
    let app = call.call.app;
    let reader = app.service.reader(store, call.known.scope(), consistency, call.call.deadline()).await?;
    call.renew_caller()?;
    keys.iter().try_for_each(|key| call.permit_read(key.as_bytes()))?;
    let (mut all, mut bytes, mut held) = (Vec::with_capacity(keys.len()), 0, Held::default());
    for key in keys.iter() {
        // Each key may need a read of the disk.
        fair::checkpoint();
        let stored = reader.get(call.known.scope(), key)?;
        bytes += key.as_bytes().len() + stored.as_ref().map_or(0, |stored| stored.value().len());
        if bytes > ANSWER_BYTES_MAX && keys.len() > 1 {
            return Err(Error::AnswerTooLarge);
        }
        all.push(stored);
        call.hold(&mut held, memory_bytes(all.len(), bytes))?;
    }
    Ok(Found { stored: all, bytes, held, time_ms: reader.time_ms()? })
}
