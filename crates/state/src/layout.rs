//! The encoding of rows. Only this module builds and parses their keys and values.
//!
//! A row's key begins with a one-byte tag, which identifies the kind of row:
//!
//! | tag | rest of the key | value |
//! | --- | --- | --- |
//! | `00` | | [`Applied`](crate::applied::Applied) |
//! | `01` | scope | [`Account`](crate::usage::Account) |
//! | `02` | entity key's id | [`EntityRow`] |
//! | `03` | SHA-256 of an API key | [`Credential`] |
//! | `04` | alias's id | [`AliasRow`] |
//! | `05` | scope | [`Deletion`] |
//! | `06` | | [`RegistryState`](crate::registry::RegistryState) |
//! | `07` | scope | [`FenceRow`] |
//! | `08` | scope, time (8 bytes, big-endian), client's key | empty; the key expires at that time, or later if its value says so |
//! | `09` | [`Slot`] (8 bytes, big-endian), scope | empty; a key or idempotency record of the scope may expire then |
//! | `0a` | | [`CacheStart`] |
//! | `0a` | scope | [`Flushed`]; it sorts before the values, so that a reader of a snapshot can skip the flushed ones |
//! | `0a` | scope, a zero | [`FlushedSpaces`], beside the former |
//! | `0b` | scope | [`ExpiryCursor`] |
//! | `0c` | scope, client's key | the key's access count, for eviction (1 byte) |
//! | `0d` | scope | [`EvictionCursor`] |
//! | `0e` | scope, request's id (16 bytes) | [`RequestRecord`](crate::outcome::RequestRecord) |
//! | `0f` | scope, log index (8 bytes, big-endian) | [`RequestList`] |
//! | `10`, `11` | scope, client's key | a value of the Value Store, of the Cache |
//! | `12` | scope | [`RequestCursor`] |
//! | `13` | entity key's id | [`CachePolicy`] |
//! | `14` | entity key's or alias's id | [`Rights`](crate::rights::Rights), if they are restricted |
//! | `15` | entity key's id | [`FormerSecret`] |
//! | `16` | SHA-256 of an operator's key | [`Operator`] |
//! | `17` | | [`LastBackup`](crate::command::LastBackup) |
//! | `1c` | scope, or nothing for all scopes together | [`EvictedKeys`] |
//! | `20` | period (8 bytes, big-endian), request's id (16 bytes) | [`AdminRecord`] |
//! | `21` | alias's id | [`AliasName`], if it has one |
//! | `22` | scope, collection's id, and more: see [`members`] | a member of a large collection |
//! | `23` | scope, collection's id | [`Unreaped`](members::Unreaped) |
//! | `24` | scope | [`MemberCounts`](members::MemberCounts) |
//! | `25` | scope | [`Residence`](crate::moves::Residence), while the tenant moves and after it has left |
//! | `26` | entity key's id, log index (8 bytes, big-endian) | empty; this cluster has taken the tenant over by that move |
//! | `27` | scope, log index (8 bytes, big-endian), request's id (16 bytes) | the replies of a [`Receipt`](crate::command::Receipt) |
//! | `28` | scope | [`KeptReplies`] |
//! | `29` | entity key's id | the [`Limit`] on its connections, if it has one |
//! | `2a` | entity key's id | [`Relay`](crate::moves::Relay), at the source of a move |
//! | `2b` | entity key's id | [`AdmittedRelay`], at the target of a move |
//! | `2c` | entity key's id | the [`Limit`] that is its patience in milliseconds, if it has one |
//! | `2d` | scope, producer (16 bytes) | [`LastReceipt`] |
//! | `2e` | scope, id (8 bytes, big-endian) | a long value: see [`body`] |
//! | `2f` | scope | [`RecordBytes`] |
//! | `30` | scope | [`SpaceUsage`] |
//! | `31` | entity key's id | its [`Databases`](crate::databases::Databases), once they were changed |
//! | `32` | entity key's id | the [`Limit`] on its values in bytes, if it has its own |
//! | `33` | scope | empty; the scope's keys are stored under the id of its [twin](twins) |
//! | `34` | scope | [`Spare`](twins::Spare) |
//! | `35` | scope | [`Job`](crate::restore::Job) |
//! | `36` | scope | [`CachePause`](history::CachePause) |
//! | `37` | | [`History`](crate::history::History) |
//! | `38` | log index (8 bytes, big-endian) | [`Base`](crate::history::Base) |
//! | `39` | scope | [`Deleted`](crate::history::Deleted) |
//! | `3a` | hour (8 bytes, big-endian), scope | [`Activity`](crate::history::Activity) |
//! | `3b` | | [`Scrub`](crate::history::Scrub) |
//! | `3c` | scope | the [`Point`](crate::history::Point) at which it was created or has arrived, within the archive's window |
//! | `3d` | entity key's id | its [`Label`](labels::Label), if it has one |
//! | `3e` | label | [`Labelled`](labels::Labelled) |
//! | `3f` | alias's id | a [`Flag`](labels::Flag): an admin has declared it |
//! | `40` | SHA-256 of an API key | a [`Flag`](labels::Flag): the secret is spent |
//! | `41` | | [`Lineage`](crate::history::Lineage) |
//! | `42` | | the [`Mount`](crate::history::Mount) of the newest piece |
//!
//! A client's key is in its [stored form](crate::space). The rows of a scope's keys, and those that count or index them, have the id of the
//! scope or of its twin. All other rows have the scope's own, whichever their function is given.
//!
//! Ids, scopes and hashes are raw bytes of fixed length, so that no key of one tenant can look like another's. The
//! value of a record is a version byte, then postcard. [`encode_value_into`] describes the encoding of a client's value.

use smallvec::SmallVec;
use storage::{Bytes, KeyRange, Read};

pub(crate) use self::{
    body::Body,
    flushed::{Flushed, FlushedSpaces, Horizon},
    head::Head,
    records::*,
    spaces::SpaceUsage,
};
use crate::{
    api_keys::Operator,
    ids::{ApiKeyHash, ApiKeyId, RequestId, ScopeId, Slot, Store},
    member::Summary,
    outcome::Fault,
    space::{MARKED_BYTES, Space},
};

#[macro_use]
mod records;

pub(crate) mod body;
mod flushed;
mod head;
pub(crate) mod history;
pub(crate) mod labels;
pub(crate) mod members;
pub(crate) mod pending;
pub(crate) mod ranks;
pub(crate) mod spaces;
pub(crate) mod twins;

const TAG_APPLIED: u8 = 0x00;
const TAG_ACCOUNT: u8 = 0x01;
const TAG_ENTITY: u8 = 0x02;
const TAG_CREDENTIAL: u8 = 0x03;
const TAG_ALIAS: u8 = 0x04;
const TAG_DELETION: u8 = 0x05;
const TAG_REGISTRY: u8 = 0x06;
const TAG_FENCE: u8 = 0x07;
const TAG_DEADLINE: u8 = 0x08;
const TAG_SLOT: u8 = 0x09;
const TAG_CACHE_START: u8 = 0x0a;
const TAG_EXPIRY_CURSOR: u8 = 0x0b;
const TAG_ACCESS_COUNT: u8 = 0x0c;
const TAG_EVICTION_CURSOR: u8 = 0x0d;
const TAG_REQUEST_RECORD: u8 = 0x0e;
const TAG_REQUEST_LIST: u8 = 0x0f;
const TAG_VALUES: u8 = 0x10;
const TAG_CACHE: u8 = 0x11;
const TAG_REQUEST_CURSOR: u8 = 0x12;
const TAG_CACHE_POLICY: u8 = 0x13;
const TAG_RIGHTS: u8 = 0x14;
const TAG_FORMER_SECRET: u8 = 0x15;
const TAG_OPERATOR: u8 = 0x16;
const TAG_LAST_BACKUP: u8 = 0x17;
const TAG_EVICTED: u8 = 0x1c;
const TAG_ADMIN_RECORD: u8 = 0x20;
const TAG_ALIAS_NAME: u8 = 0x21;
const TAG_RESIDENCE: u8 = 0x25;
const TAG_TAKEOVER: u8 = 0x26;
const TAG_REPLIES: u8 = 0x27;
const TAG_KEPT_REPLIES: u8 = 0x28;
const TAG_CONNECTION_LIMIT: u8 = 0x29;
const TAG_RELAY: u8 = 0x2a;
const TAG_ADMITTED_RELAY: u8 = 0x2b;
const TAG_PATIENCE: u8 = 0x2c;
const TAG_PRODUCER: u8 = 0x2d;
const TAG_RECORD_BYTES: u8 = 0x2f;
const TAG_DATABASES: u8 = 0x31;
const TAG_VALUE_LIMIT: u8 = 0x32;

/// A tag and an id.
pub(crate) type IdKey = [u8; 17];

const SCOPE_PREFIX_BYTES: usize = 17;

/// The key of the applied row. It sorts before all other keys, so that a snapshot can put it first.
pub(crate) const APPLIED_KEY: [u8; 1] = [TAG_APPLIED];
/// The registry's row.
pub(crate) const REGISTRY_KEY: [u8; 1] = [TAG_REGISTRY];
/// The key of the [`CacheStart`] row.
pub(crate) const CACHE_START_KEY: [u8; 1] = [TAG_CACHE_START];
/// The key of the row that records the last scheduled backup.
pub(crate) const LAST_BACKUP_KEY: [u8; 1] = [TAG_LAST_BACKUP];
/// The [`EvictedKeys`] of all scopes together, deleted ones included.
pub(crate) const EVICTED_TOTAL_KEY: [u8; 1] = [TAG_EVICTED];
/// The prefix of the keys of all [`CachePolicy`] rows.
pub(crate) const CACHE_POLICY_PREFIX: [u8; 1] = [TAG_CACHE_POLICY];
/// The key prefix of all limits on values.
pub(crate) const VALUE_LIMIT_PREFIX: [u8; 1] = [TAG_VALUE_LIMIT];
/// The key prefix of all operators.
const OPERATOR_PREFIX: [u8; 1] = [TAG_OPERATOR];
/// The key prefix of all accounts.
pub(crate) const ACCOUNT_PREFIX: [u8; 1] = [TAG_ACCOUNT];
/// The key prefix of all entities.
pub(crate) const ENTITY_PREFIX: [u8; 1] = [TAG_ENTITY];
/// The key prefix of all deletion records.
pub(crate) const DELETION_PREFIX: [u8; 1] = [TAG_DELETION];

/// The key prefix of the deadline index.
pub(crate) const DEADLINE_PREFIX: [u8; 1] = [TAG_DEADLINE];
/// The key prefix of the slot index, which is ordered by time.
pub(crate) const SLOT_PREFIX: [u8; 1] = [TAG_SLOT];

/// The key prefix of all access counts.
pub(crate) const ACCESS_COUNT_PREFIX: [u8; 1] = [TAG_ACCESS_COUNT];
/// The key prefix of all [`RequestRecord`] rows.
pub(crate) const REQUEST_RECORD_PREFIX: [u8; 1] = [TAG_REQUEST_RECORD];
/// The key prefix of all [`RequestList`] rows.
pub(crate) const REQUEST_LIST_PREFIX: [u8; 1] = [TAG_REQUEST_LIST];

/// The key prefix of all values of a store.
pub(crate) fn values_prefix(store: Store) -> [u8; 1] {
    match store {
        Store::Values => [TAG_VALUES],
        Store::Cache => [TAG_CACHE],
    }
}

/// The key of a scope's account.
pub(crate) fn account_key(scope: ScopeId) -> IdKey {
    id_key(TAG_ACCOUNT, scope.0.as_bytes())
}

/// The key of an entity.
pub(crate) fn entity_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_ENTITY, id.0.as_bytes())
}

/// The key of an alias.
pub(crate) fn alias_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_ALIAS, id.0.as_bytes())
}

/// The key of an [`AliasName`].
pub(crate) fn alias_name_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_ALIAS_NAME, id.0.as_bytes())
}

/// The one of `aliases` that has this name.
pub(crate) fn alias_named(read: &impl Read, aliases: &[ApiKeyId], name: &str) -> Result<Option<ApiKeyId>, Fault> {
    for id in aliases {
        if load::<AliasName>(read, &alias_name_key(*id))?.is_some_and(|found| found.0 == name) {
            return Ok(Some(*id));
        }
    }
    Ok(None)
}

/// The key of a scope's deletion.
pub(crate) fn deletion_key(scope: ScopeId) -> IdKey {
    id_key(TAG_DELETION, scope.owner().0.as_bytes())
}

/// The key of a scope's [`Residence`](crate::moves::Residence).
pub(crate) fn residence_key(scope: ScopeId) -> IdKey {
    id_key(TAG_RESIDENCE, scope.owner().0.as_bytes())
}

/// The key of the row that records a completed move to this cluster. It is never removed.
pub(crate) fn takeover_key(id: ApiKeyId, index: u64) -> Vec<u8> {
    [&takeover_prefix(id)[..], &index.to_be_bytes()].concat()
}

/// The prefix of an API key's [`takeover_key`]s.
pub(crate) fn takeover_prefix(id: ApiKeyId) -> IdKey {
    id_key(TAG_TAKEOVER, id.0.as_bytes())
}

/// The key of a scope's fence.
pub(crate) fn fence_key(scope: ScopeId) -> IdKey {
    id_key(TAG_FENCE, scope.owner().0.as_bytes())
}

/// The key of a credential.
pub(crate) fn credential_key(hash: &ApiKeyHash) -> [u8; 33] {
    hash_key(TAG_CREDENTIAL, hash)
}

/// The key of an operator.
pub(crate) fn operator_key(hash: &ApiKeyHash) -> [u8; 33] {
    hash_key(TAG_OPERATOR, hash)
}

/// All operators, each with the key of its row.
pub(crate) fn operators(read: &impl Read) -> Result<Vec<(Bytes, Operator)>, Fault> {
    let rows = read.scan(KeyRange::prefix(&OPERATOR_PREFIX));
    rows.map(|row| row.map_err(Fault::from).and_then(|(key, row)| Ok((key, decode(&row)?)))).collect()
}

fn hash_key(tag: u8, hash: &ApiKeyHash) -> [u8; 33] {
    let mut key = [tag; 33];
    key[1..].copy_from_slice(&hash.0);
    key
}

/// The key prefix of a scope's values.
pub(crate) fn scope_prefix(store: Store, scope: ScopeId) -> IdKey {
    let [tag] = values_prefix(store);
    id_key(tag, scope.0.as_bytes())
}

/// The result of [`value_key`]. Most need no allocation.
pub(crate) type ValueKey = SmallVec<[u8; 72]>;

/// The row key of a client's value. `key` may also be a prefix, to start a scan.
pub(crate) fn value_key(store: Store, scope: ScopeId, key: &[u8]) -> ValueKey {
    let mut row_key = ValueKey::from_slice(&scope_prefix(store, scope));
    row_key.reserve_exact(key.len());
    row_key.extend_from_slice(key);
    row_key
}

/// Extracts the client's key from a row key that [`value_key`] built.
pub(crate) fn client_key(row_key: &[u8]) -> Result<&[u8], Fault> {
    row_key.get(SCOPE_PREFIX_BYTES..).ok_or_else(|| damaged("a value's key", "it is too short"))
}

/// Extracts the 16-byte id that follows the tag of a row key.
pub(crate) fn row_id(row_key: &[u8]) -> Result<uuid::Uuid, Fault> {
    let id = row_key.get(1..SCOPE_PREFIX_BYTES).ok_or_else(|| damaged("a row's key", "it is too short"))?;
    uuid::Uuid::from_slice(id).map_err(|error| damaged("a row's key", error))
}

/// The key prefix of a scope's deadlines, which are ordered by time.
pub(crate) fn deadlines_prefix(scope: ScopeId) -> IdKey {
    id_key(TAG_DEADLINE, scope.0.as_bytes())
}

/// The key of a scope's [`ExpiryCursor`].
pub(crate) fn expiry_cursor_key(scope: ScopeId) -> IdKey {
    id_key(TAG_EXPIRY_CURSOR, scope.0.as_bytes())
}

/// Returns the range of a scope's deadlines, starting at its [`ExpiryCursor`].
pub(crate) fn deadlines_left(read: &impl Read, scope: ScopeId) -> Result<KeyRange, Fault> {
    let prefix = deadlines_prefix(scope);
    let mut range = KeyRange::prefix(&prefix);
    if let Some(cursor) = load::<ExpiryCursor>(read, &expiry_cursor_key(scope))? {
        range.start = [&prefix[..], &cursor.begin].concat().into();
    }
    Ok(range)
}

/// The key of a row in the deadline index.
pub(crate) fn deadline_key(deadline: Deadline<'_>) -> Vec<u8> {
    let Deadline { scope, at_ms, key } = deadline;
    [&deadlines_prefix(scope)[..], &at_ms.to_be_bytes(), key].concat()
}

/// Parses the key of a row in the deadline index.
pub(crate) fn deadline_of(row_key: &[u8]) -> Result<Deadline<'_>, Fault> {
    let scope = ScopeId(row_id(row_key)?);
    let rest = row_key[SCOPE_PREFIX_BYTES..].split_first_chunk::<8>();
    let (at_ms, key) = rest.ok_or_else(|| damaged("a deadline's key", "it is too short"))?;
    Ok(Deadline { scope, at_ms: u64::from_be_bytes(*at_ms), key })
}

/// The key of the index row that records that keys or idempotency records of `scope` may expire in `slot`.
pub(crate) fn slot_key(slot: Slot, scope: ScopeId) -> Vec<u8> {
    [&SLOT_PREFIX, &slot.0.to_be_bytes()[..], scope.0.as_bytes()].concat()
}

/// Parses the key of a row in the slot index.
pub(crate) fn slot_of(row_key: &[u8]) -> Result<(Slot, ScopeId), Fault> {
    let parts = || {
        let (slot, scope) = row_key.strip_prefix(&SLOT_PREFIX)?.split_first_chunk::<8>()?;
        Some((Slot(u64::from_be_bytes(*slot)), ScopeId(uuid::Uuid::from_slice(scope).ok()?)))
    };
    parts().ok_or_else(|| damaged("a slot's key", "it has another length"))
}

/// The key of the row that holds a client key's access count.
pub(crate) fn access_count_key(scope: ScopeId, key: &[u8]) -> Vec<u8> {
    [&id_key(TAG_ACCESS_COUNT, scope.0.as_bytes()), key].concat()
}

/// Decodes an access count. A missing row counts as 0.
pub(crate) fn access_count_of(row: Option<&[u8]>) -> Result<u8, Fault> {
    match row {
        None => Ok(0),
        Some([count]) if *count > 0 => Ok(*count),
        Some(_) => Err(damaged("a key's access count", "it is not a valid count")),
    }
}

/// The key of a scope's [`EvictionCursor`].
pub(crate) fn eviction_cursor_key(scope: ScopeId) -> IdKey {
    id_key(TAG_EVICTION_CURSOR, scope.0.as_bytes())
}

/// The key of a scope's [`EvictedKeys`].
pub(crate) fn evicted_key(scope: ScopeId) -> IdKey {
    id_key(TAG_EVICTED, scope.owner().0.as_bytes())
}

/// The key of a [`RequestRecord`].
pub(crate) fn request_record_key(scope: ScopeId, request: RequestId) -> [u8; 33] {
    request_key(id_key(TAG_REQUEST_RECORD, scope.owner().0.as_bytes()), request)
}

/// The key prefix of a scope's producers.
pub(crate) fn producer_prefix(scope: ScopeId) -> IdKey {
    id_key(TAG_PRODUCER, scope.owner().0.as_bytes())
}

/// The key of a [`LastReceipt`].
pub(crate) fn producer_key(scope: ScopeId, producer: RequestId) -> [u8; 33] {
    request_key(producer_prefix(scope), producer)
}

fn request_key(prefix: IdKey, request: RequestId) -> [u8; 33] {
    let mut key = [0; 33];
    key[..17].copy_from_slice(&prefix);
    key[17..].copy_from_slice(&request.0);
    key
}

/// Parses the key of a [`RequestRecord`].
pub(crate) fn request_record_of(row_key: &[u8]) -> Result<(ScopeId, RequestId), Fault> {
    let request = row_key.get(SCOPE_PREFIX_BYTES..).and_then(|request| request.try_into().ok());
    let request = request.ok_or_else(|| damaged("the key of an answer", "it has another length"))?;
    Ok((ScopeId(row_id(row_key)?), RequestId(request)))
}

/// The key prefix of a scope's [`RequestList`] rows, which are ordered by log index.
pub(crate) fn request_list_prefix(scope: ScopeId) -> IdKey {
    id_key(TAG_REQUEST_LIST, scope.owner().0.as_bytes())
}

/// The key of a scope's [`RequestList`] for the log entry at `index`.
pub(crate) fn request_list_key(scope: ScopeId, index: u64) -> [u8; 25] {
    let mut key = [0; 25];
    key[..17].copy_from_slice(&request_list_prefix(scope));
    key[17..].copy_from_slice(&index.to_be_bytes());
    key
}

/// Extracts the log index from the key of a [`RequestList`].
pub(crate) fn request_list_index(row_key: &[u8]) -> Result<u64, Fault> {
    let index = row_key.get(SCOPE_PREFIX_BYTES..).and_then(|index| index.try_into().ok());
    index.map(u64::from_be_bytes).ok_or_else(|| damaged("the key of an entry's requests", "it has another length"))
}

/// The key prefix of the replies of a scope's receipts, which are ordered by log index.
pub(crate) fn replies_prefix(scope: ScopeId) -> IdKey {
    id_key(TAG_REPLIES, scope.owner().0.as_bytes())
}

/// The key of the replies of a receipt that the log entry at `index` has stored.
pub(crate) fn replies_key(scope: ScopeId, index: u64, request: RequestId) -> Vec<u8> {
    [&replies_prefix(scope)[..], &index.to_be_bytes(), &request.0].concat()
}

/// Extracts the log index from a key that [`replies_key`] built.
pub(crate) fn replies_index(row_key: &[u8]) -> Result<u64, Fault> {
    let index = row_key.get(SCOPE_PREFIX_BYTES..).and_then(<[u8]>::first_chunk);
    index.map(|index| u64::from_be_bytes(*index)).ok_or_else(|| damaged("the key of replies", "it is too short"))
}

/// The key of a scope's [`KeptReplies`].
pub(crate) fn kept_replies_key(scope: ScopeId) -> IdKey {
    id_key(TAG_KEPT_REPLIES, scope.owner().0.as_bytes())
}

/// The key of a scope's [`RecordBytes`].
pub(crate) fn record_bytes_key(scope: ScopeId) -> IdKey {
    id_key(TAG_RECORD_BYTES, scope.owner().0.as_bytes())
}

/// The key of a scope's [`RequestCursor`].
pub(crate) fn request_cursor_key(scope: ScopeId) -> IdKey {
    id_key(TAG_REQUEST_CURSOR, scope.owner().0.as_bytes())
}

/// The key of an entity's [`CachePolicy`].
pub(crate) fn cache_policy_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_CACHE_POLICY, id.0.as_bytes())
}

/// The key of the [`Limit`] on an entity's connections.
pub(crate) fn connection_limit_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_CONNECTION_LIMIT, id.0.as_bytes())
}

/// The key of the [`Limit`] that is an entity's patience.
pub(crate) fn patience_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_PATIENCE, id.0.as_bytes())
}

/// The key of an entity's [`Databases`](crate::databases::Databases).
pub(crate) fn databases_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_DATABASES, id.0.as_bytes())
}

/// The key of the [`Limit`] on an entity's values.
pub(crate) fn value_limit_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_VALUE_LIMIT, id.0.as_bytes())
}

/// The key of an entity's [`Relay`](crate::moves::Relay).
pub(crate) fn relay_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_RELAY, id.0.as_bytes())
}

/// The key of an entity's [`AdmittedRelay`].
pub(crate) fn admitted_relay_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_ADMITTED_RELAY, id.0.as_bytes())
}

/// The key of an entity's or an alias's rights.
pub(crate) fn rights_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_RIGHTS, id.0.as_bytes())
}

/// The key of an entity's [`FormerSecret`].
pub(crate) fn former_secret_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_FORMER_SECRET, id.0.as_bytes())
}

/// The key of an [`AdminRecord`].
pub(crate) fn admin_record_key(period: u64, request: RequestId) -> Vec<u8> {
    [&[TAG_ADMIN_RECORD][..], &period.to_be_bytes(), &request.0].concat()
}

/// The key range of the [`AdminRecord`]s of all periods before `period`.
pub(crate) fn admin_records_before(period: u64) -> KeyRange {
    KeyRange { end: Some(admin_record_key(period, RequestId([0; 16])).into()), ..KeyRange::prefix(&[TAG_ADMIN_RECORD]) }
}

/// Whether replaying one scope's past needs a row: all but the data and the history of other scopes.
pub(crate) fn is_needed_for(scope: ScopeId, row_key: &[u8]) -> bool {
    let id = match row_key {
        [TAG_SLOT, ..] => row_key.last_chunk(),
        [0x08 | 0x0a..=0x12 | 0x22..=0x24 | 0x27 | 0x28 | 0x2d..=0x30 | 0x34 | 0x35, rest @ ..] => rest.first_chunk(),
        [0x38..=0x3a | 0x3c, ..] => return false,
        _ => None,
    };
    id.is_none_or(|id| ScopeId(uuid::Uuid::from_bytes(*id)).owner() == scope)
}

fn id_key(tag: u8, id: &[u8; 16]) -> IdKey {
    let mut key = [tag; 17];
    key[1..].copy_from_slice(id);
    key
}

/// The time at which a client's key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deadline<'a> {
    pub(crate) scope: ScopeId,
    /// In the state machine's time. See [`Applied::time_unix_ms`](crate::applied::Applied::time_unix_ms).
    pub(crate) at_ms: u64,
    pub(crate) key: &'a [u8],
}

/// Whether a deadline has passed. Times are truncated to milliseconds, so a key lives through the millisecond of its
/// deadline and never expires early.
pub(crate) fn has_passed(at_ms: u64, now_ms: u64) -> bool {
    at_ms < now_ms
}

const VALUE_VERSION: u8 = 1;
/// The key never expires.
const NO_FLAGS: u8 = 0;
/// The key's deadline follows the revision. All other flags are reserved, and a row with an unknown flag is refused
/// rather than misread.
const EXPIRES: u8 = 1;
/// The key expires, and the deadline index lists it under an earlier time. Needs feature level 6.
const EXTENDED: u8 = EXPIRES | 4;
/// The value is a collection's [`Head`]. It combines with the other flags. Needs feature level 6.
const COLLECTION: u8 = 2;
/// The value is the reference to a [`Body`]. It combines with the flags of an expiry. Needs feature level 8.
const LONG: u8 = 16;
/// The header ends with the key's space. It combines with all other flags. Needs feature level 8.
const MARKED: u8 = 32;

/// The size of the header of a value that never expires.
pub(crate) const VALUE_HEADER_BYTES: usize = 10;
/// The size of the deadline in a value's header.
const EXPIRY_BYTES: usize = 8;

/// A client's value with its metadata, decoded from its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredValue<'a> {
    /// The scope's revision at which the key was last written.
    pub(crate) revision: u64,
    /// The key's deadline, if it has one. See [`Deadline`].
    pub(crate) expires_at_ms: Option<u64>,
    /// The earlier deadline under which the index still lists the key, if its expiry was extended.
    pub(crate) extended_from_ms: Option<u64>,
    /// Whether `value` is the head of a collection.
    pub(crate) is_collection: bool,
    /// Whether `value` is the reference to a [`Body`].
    pub(crate) is_long: bool,
    /// The key's space, if it is marked.
    pub(crate) space: Option<Space>,
    pub(crate) value: &'a [u8],
}

impl<'a> StoredValue<'a> {
    /// A value that has no revision yet.
    pub(crate) fn new(value: &'a [u8], expires_at_ms: Option<u64>) -> Self {
        Self {
            revision: 0,
            expires_at_ms,
            extended_from_ms: None,
            is_collection: false,
            is_long: false,
            space: None,
            value,
        }
    }

    /// The type and size of a collection.
    pub(crate) fn summary(&self) -> Option<Summary> {
        self.is_collection.then(|| Head::split(self.value).expect("it was decoded with the row").0.shown())
    }

    pub(crate) fn body(&self) -> Option<Body> {
        self.is_long.then(|| Body::decode(self.value).expect("it was decoded with the row"))
    }

    /// Calls `visit` with the value, wherever it is stored.
    pub(crate) fn with_value<T>(
        &self,
        read: &impl Read,
        scope: ScopeId,
        visit: impl FnOnce(&[u8]) -> T,
    ) -> Result<T, Fault> {
        let body = self.body().map(|body| body.load(read, scope)).transpose()?;
        Ok(visit(body.as_deref().unwrap_or(self.value)))
    }

    /// The size of the stored key and its content, as `docs/api.md` section 4 counts it.
    #[inline]
    pub(crate) fn size_bytes(&self, key: &[u8]) -> u64 {
        let elsewhere = || self.summary().map(|summary| summary.bytes).or(self.body().map(|body| body.bytes));
        let is_inline = !(self.is_collection || self.is_long);
        let name_bytes = if self.space.is_some() { key.len().saturating_sub(MARKED_BYTES) } else { key.len() };
        name_bytes as u64 + if is_inline { self.value.len() as u64 } else { elsewhere().unwrap_or(0) }
    }

    /// The time under which the deadline index lists the key.
    pub(crate) fn indexed_at_ms(&self) -> Option<u64> {
        self.extended_from_ms.or(self.expires_at_ms)
    }
}

/// Encodes a client's value: version (1 byte), flags (1), revision (8, little-endian), the deadline if [`EXPIRES`] is
/// set (8, little-endian), the earlier deadline if the flags are [`EXTENDED`] (8, little-endian), the space if [`MARKED`]
/// is set (1), then the value's bytes.
pub(crate) fn encode_value_into(stored: StoredValue<'_>, row: &mut Vec<u8>) {
    let StoredValue { revision, expires_at_ms, extended_from_ms, is_collection, is_long, space, value } = stored;
    row.clear();
    row.reserve_exact(VALUE_HEADER_BYTES + 2 * EXPIRY_BYTES + 1 + value.len());
    let flags = expires_at_ms.map_or(NO_FLAGS, |_| extended_from_ms.map_or(EXPIRES, |_| EXTENDED));
    row.extend_from_slice(&[
        VALUE_VERSION,
        flags
            | (u8::from(is_collection) * COLLECTION)
            | (u8::from(is_long) * LONG)
            | (u8::from(space.is_some()) * MARKED),
    ]);
    row.extend_from_slice(&revision.to_le_bytes());
    if let Some(at_ms) = expires_at_ms {
        row.extend_from_slice(&at_ms.to_le_bytes());
        if let Some(from_ms) = extended_from_ms {
            row.extend_from_slice(&from_ms.to_le_bytes());
        }
    }
    if let Some(space) = space {
        row.push(space.byte());
    }
    row.extend_from_slice(value);
}

#[cfg(any(test, feature = "testing"))]
pub(crate) fn encode_value(stored: StoredValue<'_>) -> Vec<u8> {
    let mut row = Vec::new();
    encode_value_into(stored, &mut row);
    row
}

#[cold]
fn unknown_value(version: u8, flags: u8) -> Fault {
    damaged("a value", format!("it has version {version} and flags {flags:#04x}, unknown to this program"))
}

/// Decodes a row that [`encode_value_into`] wrote.
#[inline]
pub(crate) fn decode_value(row: &[u8]) -> Result<StoredValue<'_>, Fault> {
    let cut_short = || damaged("a value", "its header is cut short");
    const OTHERS: u8 = COLLECTION | LONG | MARKED;
    let (flags, kind, mut rest) = match row {
        [VALUE_VERSION, flags, rest @ ..] if matches!(flags & !OTHERS, NO_FLAGS | EXPIRES | EXTENDED) => {
            (flags & !OTHERS, flags & (COLLECTION | LONG), rest)
        }
        [version, flags, ..] => return Err(unknown_value(*version, *flags)),
        _ => return Err(cut_short()),
    };
    let mut number = || {
        let (bytes, after) = rest.split_first_chunk::<8>().ok_or_else(cut_short)?;
        rest = after;
        Ok::<_, Fault>(u64::from_le_bytes(*bytes))
    };
    let revision = number()?;
    let expires_at_ms = if flags == NO_FLAGS { None } else { Some(number()?) };
    let extended_from_ms = if flags == EXTENDED { Some(number()?) } else { None };
    let space = match row[1] & MARKED {
        NO_FLAGS => None,
        _ => Some(
            Space::try_from(*rest.split_off_first().ok_or_else(cut_short)?)
                .map_err(|error| damaged("a value", error))?,
        ),
    };
    match kind {
        NO_FLAGS => {}
        COLLECTION => Head::split(rest).map(drop)?,
        LONG => Body::decode(rest).map(drop)?,
        _ => return Err(unknown_value(VALUE_VERSION, flags | kind)),
    }
    let (is_collection, is_long) = (kind == COLLECTION, kind == LONG);
    Ok(StoredValue { revision, expires_at_ms, extended_from_ms, is_collection, is_long, space, value: rest })
}

/// Whether a row that [`decode_value`] accepts holds a collection.
pub(crate) fn is_collection(row: &[u8]) -> bool {
    row[1] & COLLECTION != 0
}

/// Whether such a row refers to a [`Body`].
pub(crate) fn is_long(row: &[u8]) -> bool {
    row[1] & LONG != 0
}

/// Builds the fault for a row that cannot be decoded.
pub(crate) fn damaged(what: &'static str, detail: impl ToString) -> Fault {
    Fault::Decode { what, detail: detail.to_string() }
}

#[cfg(test)]
mod tests;
