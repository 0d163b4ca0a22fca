//! The row of a client's key: a header, then the value or a reference to it.

use storage::Read;

use super::{Body, Deadline, Head, damaged};
use crate::{
    ids::ScopeId,
    member::Summary,
    outcome::Fault,
    space::{MARKED_BYTES, Space},
};

/// Whether a deadline has passed. Times are truncated to milliseconds, so a key lives through the millisecond of its
/// deadline and never expires early.
pub(crate) fn has_passed(at_ms: u64, now_ms: u64) -> bool {
    at_ms < now_ms
}

fn earliest(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}

const VALUE_VERSION: u8 = 1;
/// The key never expires.
const NO_FLAGS: u8 = 0;
/// The key's deadline follows the revision. All other flags are reserved, and a row with an unknown flag is refused
/// rather than misread.
const EXPIRES: u8 = 1;
/// The key expires, and the deadline index lists it under an earlier time.
const EXTENDED: u8 = EXPIRES | LISTED;
/// Alone, this is for a hash that the index lists because of its [fields](super::fields).
const LISTED: u8 = 4;
/// The value is a collection's [`Head`]. It combines with the other flags.
const COLLECTION: u8 = 2;
/// The value is the reference to a [`Body`]. It combines with the flags of an expiry.
const LONG: u8 = 16;
/// The header ends with the key's space. It combines with all other flags.
const MARKED: u8 = 32;
/// The key is listed in the deadline index of its numbered space, and not in that of the home space.
const IN_OWN_INDEX: u8 = 64;

/// The size of the header of a value that never expires.
pub(crate) const VALUE_HEADER_BYTES: usize = 10;
/// The size of the deadline in a value's header.
pub(super) const EXPIRY_BYTES: usize = 8;

/// A client's value with its metadata, decoded from its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredValue<'a> {
    /// The scope's revision at which the key was last written.
    pub(crate) revision: u64,
    /// The key's deadline, if it has one. See [`Deadline`](super::Deadline).
    pub(crate) expires_at_ms: Option<u64>,
    /// The earlier time under which the index lists the key, if its expiry was extended or a field expires first.
    pub(crate) extended_from_ms: Option<u64>,
    /// Whether `value` is the head of a collection.
    pub(crate) is_collection: bool,
    /// Whether `value` is the reference to a [`Body`].
    pub(crate) is_long: bool,
    /// The key's space, if it is marked.
    pub(crate) space: Option<Space>,
    /// Whether the key is listed in the deadline index of that space.
    pub(crate) is_in_own_index: bool,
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
            is_in_own_index: false,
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

    /// The id of the key's body or members, if they have rows of their own.
    pub(crate) fn content_id(&self) -> Option<u64> {
        let head = self.is_collection.then(|| Head::split(self.value).expect("it was decoded with the row").0);
        head.and_then(|head| head.id).or(self.body().map(|body| body.id))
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

    /// When the key ends: at its deadline, or with its last field.
    #[inline]
    pub(crate) fn ends_at_ms(&self) -> Option<u64> {
        if !self.is_collection || self.extended_from_ms.is_none() {
            return self.expires_at_ms;
        }
        let Head { summary, deadlines, .. } = Head::split(self.value).expect("it was decoded with the row").0;
        earliest(self.expires_at_ms, (deadlines.count == summary.length).then_some(deadlines.last_ms))
    }

    #[inline]
    pub(crate) fn has_expired(&self, now_ms: u64) -> bool {
        self.ends_at_ms().is_some_and(|at_ms| has_passed(at_ms, now_ms))
    }

    /// When the key or its first field is due. A deadline of a field may have passed before its write was applied, but no row of the index
    /// may be added in the past.
    #[inline]
    pub(crate) fn due_at_ms(&self, now_ms: u64) -> Option<u64> {
        if !self.is_collection {
            return self.expires_at_ms;
        }
        let deadlines = Head::split(self.value).expect("it was decoded with the row").0.deadlines;
        earliest(self.expires_at_ms, (deadlines.count > 0).then_some(deadlines.first_ms.max(now_ms)))
    }

    /// The time under which the deadline index lists the key.
    pub(crate) fn indexed_at_ms(&self) -> Option<u64> {
        self.extended_from_ms.or(self.expires_at_ms)
    }

    /// The key's row in the deadline index.
    #[inline]
    pub(crate) fn deadline<'k>(&self, scope: ScopeId, key: &'k [u8]) -> Option<Deadline<'k>> {
        let space = self.space.filter(|_| self.is_in_own_index).unwrap_or_default();
        self.indexed_at_ms().map(|at_ms| Deadline { scope, space, at_ms, key })
    }

    /// The same value with another [`deadline`](StoredValue::deadline).
    #[inline]
    pub(crate) fn listed_as(self, deadline: Option<Deadline<'_>>) -> Self {
        Self {
            extended_from_ms: deadline
                .map(|deadline| deadline.at_ms)
                .filter(|at_ms| Some(*at_ms) != self.expires_at_ms),
            is_in_own_index: deadline.is_some_and(|deadline| deadline.space != Space::HOME),
            ..self
        }
    }
}

/// Encodes a client's value: version (1 byte), flags (1), revision (8, little-endian), the deadline if [`EXPIRES`] is
/// set (8, little-endian), the earlier time if [`LISTED`] is set (8, little-endian), the space if [`MARKED`]
/// is set (1), then the value's bytes.
pub(crate) fn encode_value_into(stored: StoredValue<'_>, row: &mut Vec<u8>) {
    let StoredValue {
        revision,
        expires_at_ms,
        extended_from_ms,
        is_collection,
        is_long,
        space,
        is_in_own_index,
        value,
    } = stored;
    row.clear();
    row.reserve_exact(VALUE_HEADER_BYTES + 2 * EXPIRY_BYTES + 1 + value.len());
    let flags = (u8::from(expires_at_ms.is_some()) * EXPIRES) | (u8::from(extended_from_ms.is_some()) * LISTED);
    row.extend_from_slice(&[
        VALUE_VERSION,
        flags
            | (u8::from(is_collection) * COLLECTION)
            | (u8::from(is_long) * LONG)
            | (u8::from(space.is_some()) * MARKED)
            | (u8::from(is_in_own_index) * IN_OWN_INDEX),
    ]);
    row.extend_from_slice(&revision.to_le_bytes());
    if let Some(at_ms) = expires_at_ms {
        row.extend_from_slice(&at_ms.to_le_bytes());
    }
    if let Some(from_ms) = extended_from_ms {
        row.extend_from_slice(&from_ms.to_le_bytes());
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
    const OTHERS: u8 = COLLECTION | LONG | MARKED | IN_OWN_INDEX;
    let (flags, kind, mut rest) = match row {
        [VALUE_VERSION, flags, rest @ ..]
            if matches!(flags & !OTHERS, NO_FLAGS | EXPIRES | EXTENDED)
                || flags & !(MARKED | IN_OWN_INDEX) == LISTED | COLLECTION =>
        {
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
    let expires_at_ms = if flags & EXPIRES == 0 { None } else { Some(number()?) };
    let extended_from_ms = if flags & LISTED != 0 { Some(number()?) } else { None };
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
    let is_in_own_index = row[1] & IN_OWN_INDEX != 0;
    Ok(StoredValue {
        revision,
        expires_at_ms,
        extended_from_ms,
        is_collection,
        is_long,
        space,
        is_in_own_index,
        value: rest,
    })
}

/// Whether a row that [`decode_value`] accepts holds a collection.
pub(crate) fn is_collection(row: &[u8]) -> bool {
    row[1] & COLLECTION != 0
}

/// Whether any row holds a short string without a mark.
#[inline]
pub(super) fn is_plain(row: &[u8]) -> bool {
    row.get(1).is_some_and(|flags| flags & (COLLECTION | LONG | MARKED) == 0)
}

/// Whether a row that [`decode_value`] accepts refers to a [`Body`].
pub(crate) fn is_long(row: &[u8]) -> bool {
    row[1] & LONG != 0
}
