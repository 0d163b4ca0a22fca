//! Builds and parses the keys that are longer than a [tag and an id](super::row).

use smallvec::SmallVec;
use storage::KeyRange;

use super::{IdKey, SCOPE_PREFIX_BYTES, damaged, row, row_id};
use crate::{
    ids::{ApiKeyId, RequestId, ScopeId, Slot, Store},
    outcome::Fault,
};

/// The kind of a store's values.
#[inline]
pub(crate) fn values(store: Store) -> row::Kind<row::Twin> {
    match store {
        Store::Values => row::VALUE,
        Store::Cache => row::CACHED_VALUE,
    }
}

/// The result of [`value_key`]. Most need no allocation.
pub(crate) type ValueKey = SmallVec<[u8; 72]>;

/// The row key of a client's value. `key` may also be a prefix, to start a scan.
pub(crate) fn value_key(store: Store, scope: ScopeId, key: &[u8]) -> ValueKey {
    joined(&values(store).key(scope), key)
}

#[inline]
fn joined(prefix: &[u8], key: &[u8]) -> ValueKey {
    let mut row_key = ValueKey::from_slice(prefix);
    row_key.reserve_exact(key.len());
    row_key.extend_from_slice(key);
    row_key
}

/// Extracts the client's key from a row key that [`value_key`] built.
pub(crate) fn client_key(row_key: &[u8]) -> Result<&[u8], Fault> {
    row_key.get(SCOPE_PREFIX_BYTES..).ok_or_else(|| damaged("a value's key", "it is too short"))
}

/// The key of the index row that records that keys or idempotency records of `scope` may expire in `slot`.
pub(crate) fn slot_key(slot: Slot, scope: ScopeId) -> Vec<u8> {
    [&row::SLOT.prefix(), &slot.0.to_be_bytes()[..], scope.0.as_bytes()].concat()
}

/// Parses the key of a row in the slot index.
pub(crate) fn slot_of(row_key: &[u8]) -> Result<(Slot, ScopeId), Fault> {
    let parts = || {
        let (slot, scope) = row_key.strip_prefix(&row::SLOT.prefix())?.split_first_chunk::<8>()?;
        Some((Slot(u64::from_be_bytes(*slot)), ScopeId(uuid::Uuid::from_slice(scope).ok()?)))
    };
    parts().ok_or_else(|| damaged("a slot's key", "it has another length"))
}

/// The key of the row that holds a client key's access count.
pub(crate) fn access_count_key(scope: ScopeId, key: &[u8]) -> ValueKey {
    joined(&row::ACCESS_COUNT.key(scope), key)
}

pub(crate) fn request_record_key(scope: ScopeId, request: RequestId) -> [u8; 33] {
    extended(row::REQUEST_RECORD.key(scope), &request.0)
}

pub(crate) fn producer_key(scope: ScopeId, producer: RequestId) -> [u8; 33] {
    extended(row::PRODUCER.key(scope), &producer.0)
}

/// Parses the key of a `RequestRecord`.
pub(crate) fn request_record_of(row_key: &[u8]) -> Result<(ScopeId, RequestId), Fault> {
    let request = row_key.get(SCOPE_PREFIX_BYTES..).and_then(|request| request.try_into().ok());
    let request = request.ok_or_else(|| damaged("the key of an answer", "it has another length"))?;
    Ok((ScopeId(row_id(row_key)?), RequestId(request)))
}

pub(crate) fn request_list_key(scope: ScopeId, index: u64) -> [u8; 25] {
    extended(row::REQUEST_LIST.key(scope), &index.to_be_bytes())
}

/// Appends the rest of a key of `N` bytes.
#[inline]
pub(super) fn extended<const N: usize>(prefix: IdKey, rest: &[u8]) -> [u8; N] {
    let mut key = [0; N];
    key[..SCOPE_PREFIX_BYTES].copy_from_slice(&prefix);
    key[SCOPE_PREFIX_BYTES..].copy_from_slice(rest);
    key
}

/// The number that follows the tag and the id: a log index, or the id of a collection.
pub(crate) fn row_number(row_key: &[u8]) -> Result<u64, Fault> {
    let number = row_key.get(SCOPE_PREFIX_BYTES..).and_then(<[u8]>::first_chunk);
    number.map(|number| u64::from_be_bytes(*number)).ok_or_else(|| damaged("a row's key", "it is too short"))
}

/// The key of the replies of a receipt that the log entry at `index` has stored.
pub(crate) fn replies_key(scope: ScopeId, index: u64, request: RequestId) -> Vec<u8> {
    [&row::REPLIES.key(scope)[..], &index.to_be_bytes(), &request.0].concat()
}

/// The key of the row that records a completed move to this cluster. It is never removed.
pub(crate) fn takeover_key(id: ApiKeyId, index: u64) -> Vec<u8> {
    [&row::TAKEOVER.key(id)[..], &index.to_be_bytes()].concat()
}

pub(crate) fn admin_record_key(period: u64, request: RequestId) -> Vec<u8> {
    [&row::ADMIN_RECORD.prefix()[..], &period.to_be_bytes(), &request.0].concat()
}

/// The key range of the `AdminRecord`s of all periods before `period`.
pub(crate) fn admin_records_before(period: u64) -> KeyRange {
    KeyRange { end: Some(admin_record_key(period, RequestId([0; 16])).into()), ..row::ADMIN_RECORD.all() }
}

pub(crate) fn base_key(index: u64) -> Vec<u8> {
    [&row::BASE.prefix()[..], &index.to_be_bytes()].concat()
}

pub(crate) fn activity_key(unix_hour: u64, scope: ScopeId) -> Vec<u8> {
    [&row::ACTIVITY.prefix()[..], &unix_hour.to_be_bytes(), scope.0.as_bytes()].concat()
}

pub(crate) fn labelled_key(label: &str) -> Vec<u8> {
    [&row::LABELLED.prefix(), label.as_bytes()].concat()
}
