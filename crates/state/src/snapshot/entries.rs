//! Extracts one tenant's keys from a snapshot.

use std::{
    collections::{BTreeSet, HashMap},
    io, mem,
};

use super::{
    Error,
    import::{Import, with_whole_bodies, without_flushed},
    invalid,
};
use crate::{
    ids::{ApiKeyId, ScopeId, Store},
    layout::{self, Body, EntityRow, Head, fields, members, row},
    libraries,
    member::{Kind, Member},
    space::Space,
};

/// A part of a collection ends once it has this many members or bytes.
const PART_MEMBERS: usize = 1_000;
const PART_BYTES: usize = 1 << 20;

/// A key in a snapshot, with its value or with some of its members.
#[derive(Clone, Copy)]
pub struct Entry<'a> {
    /// The key's name.
    pub key: &'a [u8],
    /// The number of its database. The keys of `/vs` have 0.
    pub database: u8,
    /// What it holds.
    pub content: Content<'a>,
    /// The key's deadline, in the store's time.
    pub expires_at_ms: Option<u64>,
}

impl<'a> Entry<'a> {
    fn new(stored: &'a [u8], content: Content<'a>, expires_at_ms: Option<u64>) -> Self {
        if let (true, Content::Value(value)) = (stored == libraries::key().stored(), content) {
            return Self { key: b"", database: 0, content: Content::Libraries(value), expires_at_ms };
        }
        let (space, key) = Space::split(stored);
        Self { key, database: space.and_then(Space::number).unwrap_or(0), content, expires_at_ms }
    }
}

/// What an [`Entry`] holds.
#[derive(Clone, Copy)]
pub enum Content<'a> {
    /// A value.
    Value(&'a [u8]),
    /// The tenant's [encoded](libraries::decode) libraries of functions. Their entry has an empty key.
    Libraries(&'a [u8]),
    /// A part of a collection. The parts of one key are consecutive, and a list's elements are in order.
    Members {
        /// The type.
        kind: Kind,
        /// At least one member.
        members: &'a [Member<'a>],
        /// Whether an earlier part has come before.
        continues: bool,
        /// Whether [`Content::Deadlines`] will follow.
        has_deadlines: bool,
    },
    /// Fields of a hash that expire. They come after all its members, in the same order.
    /// The score of each wraps its deadline, in the store's time.
    Deadlines(&'a [Member<'a>]),
}

/// A collection whose members come in later rows.
struct Large {
    key: Vec<u8>,
    kind: Kind,
    length: u64,
    /// The number of fields that expire.
    deadlines: u64,
    expires_at_ms: Option<u64>,
    visited: u64,
}

/// The large collections by their ids, and the members that were read but not yet visited.
#[derive(Default)]
struct Collections {
    large: HashMap<u64, Large>,
    /// The key and the deadline of each long value, by the key of its body, which comes later too.
    long: HashMap<[u8; 25], (Vec<u8>, Option<u64>)>,
    part: Vec<Member<'static>>,
    part_bytes: usize,
}

impl Collections {
    /// Visits the key of a row, unless its content comes later.
    fn read_key<E: From<Error>>(
        &mut self,
        (key, row): (&[u8], &[u8]),
        mut visit: impl FnMut(Entry<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let stored = layout::decode_value(row).map_err(Error::from)?;
        let scope = ScopeId(layout::row_id(key).map_err(Error::from)?);
        let (key, expires_at_ms) = (layout::client_key(key).map_err(Error::from)?, stored.expires_at_ms);
        if let Some(body) = stored.body() {
            self.long.insert(Body::key(scope, body.id), (key.to_vec(), expires_at_ms));
            return Ok(());
        } else if !stored.is_collection {
            return visit(Entry::new(key, Content::Value(stored.value), expires_at_ms));
        }
        let head = Head::decode(stored.value).map_err(Error::from)?;
        let (kind, length) = (head.summary.kind, head.summary.length);
        if let Some(id) = head.id {
            self.large.insert(
                id,
                Large { key: key.to_vec(), kind, length, deadlines: head.deadlines.count, expires_at_ms, visited: 0 },
            );
            return Ok(());
        }
        let mut members: Vec<_> =
            head.inline().map(|(name, value)| Member { name: name.into(), value: value.into() }).collect();
        members.sort_by(|a, b| a.name.cmp(&b.name));
        visit(Entry::new(
            key,
            Content::Members { kind, members: &members, continues: false, has_deadlines: false },
            expires_at_ms,
        ))
    }

    /// Adds the member of a row to the current part, and visits the part once it is full or the last.
    fn read_member<E: From<Error>>(
        &mut self,
        (key, row): (&[u8], &[u8]),
        mut visit: impl FnMut(Entry<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let (scope, id) = members::owner(key).map_err(Error::from)?;
        // The rows of a removed collection belong to no key.
        let Some(large) = self.large.get_mut(&id) else { return Ok(()) };
        let collection = members::Collection { scope, id, kind: large.kind };
        let expiring = fields::name_in(key).filter(|_| large.deadlines > 0);
        let Some(name) = collection.name(key).map_err(Error::from)?.or(expiring) else { return Ok(()) };
        self.part.push(Member { name: name.to_vec().into(), value: row.to_vec().into() });
        self.part_bytes += name.len() + row.len();
        let visited = large.visited + self.part.len() as u64;
        if ![large.length, large.length + large.deadlines].contains(&visited)
            && self.part.len() < PART_MEMBERS
            && self.part_bytes < PART_BYTES
        {
            return Ok(());
        }
        let (part, continues) = (mem::take(&mut self.part), mem::replace(&mut large.visited, visited) > 0);
        self.part_bytes = 0;
        let content = if expiring.is_some() {
            Content::Deadlines(&part)
        } else {
            Content::Members { kind: large.kind, members: &part, continues, has_deadlines: large.deadlines > 0 }
        };
        visit(Entry::new(&large.key, content, large.expires_at_ms))
    }
}

/// Selects API keys by calling `is_wanted` with their id and name, and returns the ids of all matches. If exactly one
/// matches, calls `visit` with each of its entries in the Value Store, including expired ones. Otherwise it stops at
/// the first value, and does not verify the rest of the snapshot.
///
/// # Errors
/// Those of [`super::check`], possibly after some entries were visited, and those of `visit`.
pub fn visit_entries<E: From<Error>>(
    pieces: impl Iterator<Item = io::Result<Vec<u8>>>,
    is_wanted: impl Fn(ApiKeyId, &str) -> bool,
    mut visit: impl FnMut(Entry<'_>) -> Result<(), E>,
) -> Result<Vec<ApiKeyId>, E> {
    let (applied, import) = Import::open(pieces)?;
    if applied.store != Store::Values {
        return Err(invalid("it is the other store's").into());
    }
    let mut wanted: Vec<(ApiKeyId, ScopeId)> = Vec::new();
    if is_wanted(ApiKeyId::ROOT, "root") {
        wanted.push((ApiKeyId::ROOT, ScopeId::ROOT));
    }
    let mut collections = Collections::default();
    let mut live_twins = BTreeSet::new();
    // The rows of API keys sort before all values, so the selection is complete at the first value.
    for row in with_whole_bodies(without_flushed(import)) {
        let (key, row) = row?;
        if row::ACCOUNT.has(&key) {
            // Only the account of the live id has limits.
            let id = ScopeId(layout::row_id(&key).map_err(Error::from)?);
            if id != id.owner() && layout::decode::<crate::usage::Account>(&row).map_err(Error::from)?.limits.is_some()
            {
                live_twins.insert(id);
            }
        } else if row::ENTITY.has(&key) {
            let id = ApiKeyId(layout::row_id(&key).map_err(Error::from)?);
            let entity: EntityRow = layout::decode(&row).map_err(Error::from)?;
            if is_wanted(id, &entity.name) {
                wanted.push((id, live_twins.get(&entity.scope.twin()).copied().unwrap_or(entity.scope)));
            }
        } else if layout::values(Store::Values).has(&key) {
            let [(_, scope)] = wanted[..] else { break };
            if key.starts_with(&layout::values(Store::Values).key(scope)) {
                collections.read_key((&key, &row), &mut visit)?;
            }
        } else if let Some((key, expires_at_ms)) = collections.long.remove(&*key) {
            visit(Entry::new(&key, Content::Value(&row), expires_at_ms))?;
        } else if row::MEMBER.has(&key)
            && let [(_, scope)] = wanted[..]
            && members::owner(&key).map_err(Error::from)?.0 == scope
        {
            collections.read_member((&key, &row), &mut visit)?;
        }
    }
    Ok(wanted.into_iter().map(|(id, _)| id).collect())
}
