//! The records that rows hold: a version byte, then postcard.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use storage::Read;

use super::{SCOPE_PREFIX_BYTES, damaged};
use crate::{
    api_keys::{Operator, WhenFull},
    applied::Applied,
    command::{LastBackup, Seed},
    ids::{ApiKeyHash, ApiKeyId, RequestId, ScopeId},
    outcome::{Fault, WriteOutcome},
    registry::RegistryState,
    rights::Rights,
    usage::Account,
};

/// An entity key as it is stored: [`Entity`](crate::api_keys::Entity) without the limits, which lie in the scope's
/// account, where every write needs them, and with its own credential, which its deletion needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntityRow {
    pub(crate) scope: ScopeId,
    pub(crate) hash: ApiKeyHash,
    pub(crate) name: String,
    pub(crate) expires_at_unix_ms: Option<u64>,
    pub(crate) created_at_unix_ms: u64,
    pub(crate) aliases: Vec<ApiKeyId>,
}

/// Whose secret it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Credential {
    /// The key's own id: the entity's or the alias's.
    pub(crate) id: ApiKeyId,
    /// The entity, when the key is an alias.
    pub(crate) alias_of: Option<ApiKeyId>,
}

/// The secret that an entity key had before its rotation. Its [`Credential`] stays as long as this row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormerSecret {
    pub(crate) hash: ApiKeyHash,
    pub(crate) until_unix_ms: u64,
}

/// The idempotency record of a change that issued a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AdminRecord {
    /// See [`crate::command::Once`].
    pub(crate) fingerprint: [u8; 16],
    /// The state's time when the change was applied.
    pub(crate) at_ms: u64,
    pub(crate) seed: Seed,
}

/// The name of an alias. It has a row of its own, so that [`AliasRow`] keeps its format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AliasName(pub(crate) String);

/// An alias, found by its public id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AliasRow {
    pub(crate) hash: ApiKeyHash,
    pub(crate) owner: ApiKeyId,
}

/// A scope that is being removed, or, in the cache, that was closed in this generation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deletion {
    /// No key of the scope below this is left: where the next step goes on, so that it need not walk over what
    /// earlier ones removed. At most [`Deletion::CURSOR_BYTES_MAX`] bytes.
    pub(crate) cursor: Vec<u8>,
    /// Whether no row of the scope is left in this keyspace.
    pub(crate) purged: bool,
}

impl Deletion {
    /// A beginning of the last removed key is as true a cursor as all of it, and small whatever the key.
    pub(crate) const CURSOR_BYTES_MAX: usize = 256;
}

/// Which writes the Cache takes no more of a scope: those of callers that were let in under older keys and limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FenceRow {
    /// The index of the `values` group's log up to which the node that let them in must have applied.
    pub(crate) control_index: u64,
}

/// Up to where a scope's expired keys are removed: where the next step goes on, so that it need not walk over what earlier
/// ones removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExpiryCursor {
    /// No deadline of the scope below this is left, and none comes: all that come are later than the present. It is the
    /// beginning of a row's key, without the scope.
    pub(crate) begin: Vec<u8>,
}

impl ExpiryCursor {
    /// As [`Deletion::CURSOR_BYTES_MAX`].
    const BYTES_MAX: usize = 256;

    /// Behind the deadline with this row's key.
    pub(crate) fn at(row_key: &[u8]) -> Self {
        let end = row_key.len().min(SCOPE_PREFIX_BYTES + Self::BYTES_MAX);
        Self { begin: row_key[SCOPE_PREFIX_BYTES..end].to_vec() }
    }
}

/// Where the eviction goes on among a scope's keys, which it passes in their order, round and round.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EvictionCursor {
    /// It has passed the keys up to this one, of which this may be a beginning.
    pub(crate) passed: Vec<u8>,
}

impl EvictionCursor {
    /// As [`Deletion::CURSOR_BYTES_MAX`].
    const BYTES_MAX: usize = 256;

    /// Behind this key.
    pub(crate) fn behind(key: &[u8]) -> Self {
        Self { passed: key[..key.len().min(Self::BYTES_MAX)].to_vec() }
    }
}

/// The number of keys that were evicted in this generation of the Cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EvictedKeys(pub(crate) u64);

/// The first answer to a request, for those who send it again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Remembered {
    /// See [`crate::command::Once`].
    pub(crate) fingerprint: [u8; 16],
    /// The entry of the log that was answered. Its [`RememberedIds`] name the request.
    pub(crate) index: u64,
    /// The state's time at that entry.
    pub(crate) at_ms: u64,
    /// The scope's counter after the request's writes. A restore raises it together with the counter.
    pub(crate) revision: u64,
    pub(crate) was_absent: bool,
    pub(crate) writes: Vec<WriteOutcome>,
}

/// The requests of a scope that an entry of the log has answered: what is forgotten together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RememberedIds {
    /// As in [`Remembered`].
    pub(crate) at_ms: u64,
    /// As in [`Remembered`], of the last of them.
    pub(crate) revision: u64,
    pub(crate) ids: Vec<RequestId>,
}

/// Where a scope's oldest [`RememberedIds`] are, so that one need not walk over what is forgotten.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestCursor {
    /// No earlier entry has any left.
    pub(crate) index: u64,
}

/// What an entity key wants of the Cache, where it is not the default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CachePolicy {
    pub(crate) when_full: WhenFull,
}

/// With which revisions the Cache's generation began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CacheStart {
    pub(crate) generation: u64,
    /// Every scope's counter begins here, above all that earlier generations have counted.
    pub(crate) revision: u64,
}

/// What is stored as a version byte and postcard.
pub(crate) trait Record: Serialize + DeserializeOwned {
    /// What it is, for errors.
    const WHAT: &'static str;
    /// The only version there is yet.
    const VERSION: u8 = 1;
}

impl Record for Applied {
    const WHAT: &'static str = "the applied row";
}
impl Record for Account {
    const WHAT: &'static str = "a scope's account";
}
impl Record for EntityRow {
    const WHAT: &'static str = "an entity key";
}
impl Record for Credential {
    const WHAT: &'static str = "a credential";
}
impl Record for AliasName {
    const WHAT: &'static str = "an alias's name";
}
impl Record for AliasRow {
    const WHAT: &'static str = "an alias";
}
impl Record for AdminRecord {
    const WHAT: &'static str = "the idempotency record of an admin request";
}
impl Record for FormerSecret {
    const WHAT: &'static str = "a former secret";
}
impl Record for Rights {
    const WHAT: &'static str = "an API key's rights";
}
impl Record for Operator {
    const WHAT: &'static str = "an operator";
}
impl Record for LastBackup {
    const WHAT: &'static str = "the note of the last backup";
}
impl Record for Deletion {
    const WHAT: &'static str = "a deletion";
}
impl Record for FenceRow {
    const WHAT: &'static str = "a fence";
}
impl Record for ExpiryCursor {
    const WHAT: &'static str = "the cursor of a scope's expired keys";
}
impl Record for EvictionCursor {
    const WHAT: &'static str = "the cursor of a scope's eviction";
}
impl Record for EvictedKeys {
    const WHAT: &'static str = "a count of evicted keys";
}
impl Record for Remembered {
    const WHAT: &'static str = "the answer to a request";
}
impl Record for RememberedIds {
    const WHAT: &'static str = "the requests of an entry";
}
impl Record for RequestCursor {
    const WHAT: &'static str = "the cursor of a scope's requests";
}
impl Record for CachePolicy {
    const WHAT: &'static str = "what an API key wants of the Cache";
}
impl Record for CacheStart {
    const WHAT: &'static str = "the start of the Cache's generation";
}
impl Record for RegistryState {
    const WHAT: &'static str = "the cache registry";
}

/// The record's stored form.
pub(crate) fn encode<R: Record>(record: &R) -> Vec<u8> {
    // postcard adds byte by byte: most records, the applied row and an account above all, fit without growing.
    let mut row = Vec::with_capacity(512);
    row.push(R::VERSION);
    postcard::to_extend(record, row).expect("our records hold nothing that postcard refuses, and a Vec grows")
}

/// The record in a row.
pub(crate) fn decode<R: Record>(row: &[u8]) -> Result<R, Fault> {
    let (version, body) = row.split_first().ok_or_else(|| damaged(R::WHAT, "it is empty"))?;
    if *version != R::VERSION {
        return Err(damaged(R::WHAT, format!("its format is version {version}; this program reads {}", R::VERSION)));
    }
    match postcard::take_from_bytes(body) {
        Ok((record, [])) => Ok(record),
        Ok((_, rest)) => Err(damaged(R::WHAT, format!("{} bytes follow it", rest.len()))),
        Err(error) => Err(damaged(R::WHAT, error)),
    }
}

/// The record at `key`, if there is one.
pub(crate) fn load<R: Record>(read: &impl Read, key: &[u8]) -> Result<Option<R>, Fault> {
    read.get(key)?.map(|row| decode(&row)).transpose()
}

/// Whether there is a row at `key`.
pub(crate) fn contains(read: &impl Read, key: &[u8]) -> Result<bool, Fault> {
    Ok(read.get(key)?.is_some())
}
