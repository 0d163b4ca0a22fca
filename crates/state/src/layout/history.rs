//! The rows of the archive's progress, of restores and of scrubs.

use serde::{Deserialize, Serialize};
use storage::{Bytes, KeyRange, Read};

use super::{IdKey, Record, decode, id_key};
use crate::{
    history::{Activity, Base, Deleted, History, Lineage, Mount, Point, Scrub},
    ids::ScopeId,
    outcome::Fault,
    restore::Job,
};

pub(crate) const JOB_PREFIX: [u8; 1] = [0x35];
const TAG_CACHE_PAUSE: u8 = 0x36;
pub(crate) const HISTORY_KEY: [u8; 1] = [0x37];
pub(crate) const BASE_PREFIX: [u8; 1] = [0x38];
pub(crate) const DELETED_PREFIX: [u8; 1] = [0x39];
pub(crate) const ACTIVITY_PREFIX: [u8; 1] = [0x3a];
pub(crate) const SCRUB_KEY: [u8; 1] = [0x3b];
pub(crate) const CREATED_PREFIX: [u8; 1] = [0x3c];
pub(crate) const LINEAGE_KEY: [u8; 1] = [0x41];
pub(crate) const MOUNT_KEY: [u8; 1] = [0x42];

/// The last job that has emptied a scope in this generation of the Cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CachePause {
    pub(crate) job: u64,
    pub(crate) lasts: bool,
}

pub(crate) fn job_key(scope: ScopeId) -> IdKey {
    id_key(JOB_PREFIX[0], scope.owner().0.as_bytes())
}

pub(crate) fn cache_pause_key(scope: ScopeId) -> IdKey {
    id_key(TAG_CACHE_PAUSE, scope.owner().0.as_bytes())
}

pub(crate) fn base_key(index: u64) -> Vec<u8> {
    [&BASE_PREFIX[..], &index.to_be_bytes()].concat()
}

pub(crate) fn created_key(scope: ScopeId) -> IdKey {
    id_key(CREATED_PREFIX[0], scope.owner().0.as_bytes())
}

pub(crate) fn deleted_key(scope: ScopeId) -> IdKey {
    id_key(DELETED_PREFIX[0], scope.0.as_bytes())
}

pub(crate) fn activity_key(unix_hour: u64, scope: ScopeId) -> Vec<u8> {
    [&ACTIVITY_PREFIX[..], &unix_hour.to_be_bytes(), scope.0.as_bytes()].concat()
}

/// All records under a prefix, each with the key of its row.
pub(crate) fn all<R: Record>(read: &impl Read, prefix: [u8; 1]) -> Result<Vec<(Bytes, R)>, Fault> {
    let rows = read.scan(KeyRange::prefix(&prefix));
    rows.map(|row| row.map_err(Fault::from).and_then(|(key, row)| Ok((key, decode(&row)?)))).collect()
}

records! {
    Job => "a restore",
    CachePause => "the pause of a scope's Cache",
    History => "the progress of the archive",
    Base => "the note of an archived backup",
    Deleted => "the note of a deleted tenant",
    Activity => "an hour of a tenant's history",
    Lineage => "the lines of the archive",
    Mount => "the note of the archive's directory",
    Scrub => "a scrub",
    Point => "the note of a new tenant",
}
