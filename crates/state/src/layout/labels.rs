//! The rows of [labels](crate::labels).

use serde::{Deserialize, Serialize};

use super::{IdKey, Record, hash_key, id_key};
use crate::ids::{ApiKeyHash, ApiKeyId};

const TAG_LABEL: u8 = 0x3d;
pub(crate) const LABELLED_PREFIX: [u8; 1] = [0x3e];
const TAG_DECLARED_ALIAS: u8 = 0x3f;
const TAG_SPENT_HASH: u8 = 0x40;

/// The label of an entity key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Label(pub(crate) String);

/// The entity key of a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Labelled(pub(crate) ApiKeyId);

/// A row that says all by its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Flag;

pub(crate) fn label_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_LABEL, id.0.as_bytes())
}

pub(crate) fn labelled_key(label: &str) -> Vec<u8> {
    [&LABELLED_PREFIX, label.as_bytes()].concat()
}

pub(crate) fn declared_alias_key(id: ApiKeyId) -> IdKey {
    id_key(TAG_DECLARED_ALIAS, id.0.as_bytes())
}

pub(crate) fn spent_hash_key(hash: &ApiKeyHash) -> [u8; 33] {
    hash_key(TAG_SPENT_HASH, hash)
}

records! {
    Label => "a label",
    Labelled => "the API key of a label",
    Flag => "a flag",
}
