//! Reads the next [`Chunk`] of a moving tenant from one view of the source.
//!
//! A change only says *which* key or members to send again. Their state always comes from the view. The copy may thus be
//! ahead of the changes that it has got, which the remaining changes make harmless: once none remains, the copied keys
//! equal the view's.
//!
//! A list is copied without its [gaps](Gaps), which a target of an earlier release cannot hold. So a change of its gaps sends it whole.

use std::collections::BTreeSet;

use storage::{KeyRange, View};

pub(crate) use self::digest::digest;
use self::digest::keys_from;
use crate::{
    api_keys::Entity,
    changes::{Change, Effect},
    ids::{RequestId, ScopeId, Store},
    kv::{Key, Value},
    layout::{
        self, Head, RequestCursor, RequestList, StoredValue, fields,
        members::{Collection, PREFIX_BYTES, RowsOf},
        row,
    },
    member::{Edit, Gaps},
    moves::{Chunk, Content, Handover, Identity, Item, MoveId, Place, Progress, Stage},
    outcome::{Fault, RequestRecord},
    query::Reader,
    restore::Page,
};

mod digest;

/// Changes wait while this many large collections are incomplete, which bounds the size of a [`Progress`].
const BACKLOG_MAX: usize = 4;
/// Long strings may take this many times the bytes of the other changes. Otherwise one long string that keeps changing would end
/// each chunk, and the copy would never be current.
const STRINGS_FACTOR: usize = 10;
/// Hashing is this many times cheaper than sending.
const DIGEST_FACTOR: usize = 4;

/// The bytes that a key, a member or a record counts beside its own, which bounds their number in a chunk.
const OVERHEAD_BYTES: usize = 64;

impl<V: View> Reader<V> {
    /// The chunk that continues from `progress`. `changes` are the scope's first changes after [`Progress::revision`].
    /// Changes, keys and idempotency records each take about `bytes_max`. `now_ms` is the group's time.
    pub fn chunk(
        &self,
        (entity, move_id): (&Entity, MoveId),
        mut progress: Progress,
        changes: &[Change],
        (bytes_max, now_ms): (usize, u64),
    ) -> Result<Chunk, Fault> {
        let (view, scope, revision) = (self.view(), self.live(entity.scope)?, self.usage(entity.scope)?.revision);
        progress.chunks = progress.chunks.saturating_add(1);
        progress.revision.get_or_insert(revision);
        let horizon = self.horizon(scope)?;
        let mut packer = Packer { view, scope, horizon, now_ms, progress, items: Vec::new(), bytes_left: bytes_max };
        packer.pack_changes(changes.iter().take_while(|change| change.revision <= revision))?;
        packer.bytes_left = bytes_max;
        packer.pack_backlog()?;
        if packer.progress.stage == Stage::Copying {
            packer.pack_keys()?;
        }
        packer.bytes_left = bytes_max;
        let (records, has_all_records) = packer.records()?;

        let Packer { mut progress, items, .. } = packer;
        let has_all_changes = progress.revision == Some(revision) && progress.backlog.is_empty();
        let mut compared = None;
        if has_all_changes && progress.stage == Stage::Comparing {
            let bytes = DIGEST_FACTOR * bytes_max;
            let (hash, next) = digest(view, scope, &progress.place, bytes)?;
            progress.stage = if next.is_some() { Stage::Comparing } else { Stage::Following };
            compared = Some((std::mem::replace(&mut progress.place, next.unwrap_or_default()), bytes, hash));
        }
        let is_current = has_all_changes && has_all_records && progress.stage == Stage::Following;
        let (key, digest) = (entity.id, compared);
        Ok(Chunk { key, move_id, progress, is_current, handover: None, revision, items, records, digest })
    }

    /// The next keys and members of a scope in a state that does not change, and whether they are the last.
    pub fn page(&self, scope: ScopeId, progress: &mut Progress, bytes_max: usize) -> Result<(Page, bool), Fault> {
        let (view, scope, from) = (self.view(), self.live(scope)?, std::mem::take(progress));
        let (horizon, items) = (self.horizon(scope)?, Vec::new());
        let mut packer = Packer { view, scope, horizon, now_ms: 0, progress: from, items, bytes_left: bytes_max };
        packer.pack_backlog()?;
        if packer.progress.stage == Stage::Copying {
            packer.pack_keys()?;
        }
        *progress = packer.progress;
        Ok((Page(packer.items), progress.stage != Stage::Copying && progress.backlog.is_empty()))
    }

    /// One key of a state that does not change, or its next members if `progress` has begun it. It is whole once `progress` has no backlog.
    pub(crate) fn pack_key(
        &self,
        scope: ScopeId,
        key: &Key,
        progress: &mut Progress,
        bytes_left: &mut usize,
    ) -> Result<Item, Fault> {
        let (view, scope, from) = (self.view(), self.live(scope)?, std::mem::take(progress));
        let (horizon, items) = (self.horizon(scope)?, Vec::new());
        let mut packer = Packer { view, scope, horizon, now_ms: 0, progress: from, items, bytes_left: *bytes_left };
        if packer.progress.backlog.is_empty() {
            packer.pack_whole(key, packer.row(key.stored())?.as_deref().map(layout::decode_value).transpose()?)?;
        } else {
            packer.pack_backlog()?;
        }
        (*progress, *bytes_left) = (packer.progress, packer.bytes_left);
        packer
            .items
            .pop()
            .ok_or_else(|| layout::damaged("a collection", "it has vanished from a state that does not change"))
    }

    /// The handover for a [current](Chunk::is_current) chunk of this view. The tenant's freeze must have been in force
    /// on all nodes, and its expired keys removed, before the view was taken.
    pub fn handover(&self, entity: &Entity, cache_revision: u64, target_level: u32) -> Result<Handover, Fault> {
        let usage = self.usage(entity.scope)?;
        let identity = Identity(self.tenant(entity)?.for_target(target_level).into());
        Ok(Handover { cache_revision, identity, usage: (usage.keys, usage.bytes) })
    }
}

struct Packer<'a, V> {
    view: &'a V,
    scope: ScopeId,
    horizon: layout::Horizon,
    now_ms: u64,
    progress: Progress,
    items: Vec<Item>,
    bytes_left: usize,
}

impl<V: View> Packer<'_, V> {
    fn pack_changes<'c>(&mut self, changes: impl Iterator<Item = &'c Change>) -> Result<(), Fault> {
        let mut sent_whole = BTreeSet::new();
        let (long_bytes, mut string_bytes_left) = (self.bytes_left / STRINGS_FACTOR, STRINGS_FACTOR * self.bytes_left);
        for change in changes {
            if self.bytes_left == 0 || self.progress.backlog.len() >= BACKLOG_MAX {
                break;
            }
            let key = &change.key;
            let is_copied = self.progress.stage != Stage::Copying || key.stored() < &self.progress.place.key[..];
            if is_copied && !sent_whole.contains(key) {
                let row = self.row(key.stored())?;
                let stored = row.as_deref().map(layout::decode_value).transpose()?;
                match (&change.effect, stored.map(|stored| self.large(stored)).transpose()?.flatten()) {
                    (Effect::Touch { .. }, Some(large)) => self.push_rows(key, &large, large.edit()),
                    (Effect::Edit { members: Some(members), .. }, Some(large)) => {
                        if !self.pack_members(key, &large, members)? {
                            break;
                        }
                    }
                    // The string's last change sends it.
                    _ if stored.is_some_and(|it| !it.is_collection && it.revision > change.revision) => {}
                    _ => {
                        let bytes = stored.map_or(0, value_bytes);
                        if (long_bytes..=string_bytes_left).contains(&bytes) {
                            (string_bytes_left, self.bytes_left) = (string_bytes_left - bytes, self.bytes_left + bytes);
                        }
                        self.pack_whole(key, stored)?;
                        sent_whole.insert(key);
                    }
                }
            }
            (self.progress.revision, self.progress.members_sent) = (Some(change.revision), 0);
        }
        Ok(())
    }

    /// Sends the members that one change has named. Returns whether all of them are sent.
    fn pack_members(&mut self, key: &Key, large: &Large<'_>, named: &Edit) -> Result<bool, Fault> {
        let (mut edit, mut names) = (large.edit(), named.changes().skip(self.progress.members_sent).peekable());
        // If the type differs, a later change replaces the whole collection.
        if named.kind != edit.kind {
            return Ok(true);
        }
        while let Some((name, _)) = names.next_if(|_| self.bytes_left > 0) {
            let value = self.view.get(&large.collection.key(name))?;
            edit.push(&large.gaps.dense_name(name), value.as_deref());
            self.pack_deadline(large, name, &mut edit)?;
            self.spend(name.len() + value.map_or(0, |value| value.len()));
            self.progress.members_sent += 1;
        }
        self.push_rows(key, large, edit);
        Ok(names.peek().is_none())
    }

    /// Replaces the target's key. A large collection that does not fit goes on in the backlog.
    fn pack_whole(&mut self, key: &Key, stored: Option<StoredValue<'_>>) -> Result<(), Fault> {
        self.progress.backlog.retain(|place| place.key != key.stored());
        let Some(stored) = stored else {
            self.push(key, StoredValue::new(&[], None), Content::Absent);
            return Ok(());
        };
        if let Some(large) = self.large(stored)? {
            return self.pack_rows(key, &large, &[]);
        }
        let content = if stored.is_collection {
            let head = Head::decode(stored.value)?;
            let mut edit = Edit::new(head.summary.kind, true);
            edit.first = head.first;
            head.inline().for_each(|(name, value)| edit.push(name, Some(value)));
            Content::Inline(edit.into())
        } else {
            let value = stored.with_value(self.view, self.scope, |value| Value::new(value, usize::MAX))?;
            Content::Value(value.expect("it has no bound"))
        };
        self.spend(value_bytes(stored));
        self.push(key, stored, content);
        Ok(())
    }

    /// Sends a large collection's members from the row `from` on, which is empty for the first.
    fn pack_rows(&mut self, key: &Key, large: &Large<'_>, from: &[u8]) -> Result<(), Fault> {
        let (view, mut edit) = (self.view, large.edit());
        edit.is_new = from.is_empty();
        for row in view.scan(large.collection.named_from(from)) {
            let (row_key, value) = row?;
            if self.bytes_left == 0 && !edit.is_empty() {
                let member = row_key[PREFIX_BYTES..].to_vec();
                self.progress.backlog.push(Place { key: key.stored().to_vec(), member });
                break;
            }
            let member = large.collection.member(&row_key, &value)?;
            edit.push(&large.gaps.dense_name(&member.name), Some(&member.value));
            self.pack_deadline(large, &member.name, &mut edit)?;
            self.spend(member.name.len() + member.value.len());
        }
        self.push_rows(key, large, edit);
        Ok(())
    }

    /// A field's deadline travels as its time to live, as a key's does.
    fn pack_deadline(&mut self, large: &Large<'_>, name: &[u8], edit: &mut Edit) -> Result<(), Fault> {
        if large.has_deadlines
            && let Some(at_ms) = fields::deadline(&RowsOf(self.view), large.collection, name)?
        {
            edit.push_deadline(name, Some(at_ms.saturating_sub(self.now_ms)));
            self.spend(name.len());
        }
        Ok(())
    }

    fn pack_backlog(&mut self) -> Result<(), Fault> {
        while self.bytes_left > 0
            && let Some(Place { key, member }) = self.progress.backlog.pop()
        {
            // If the key holds no large collection any more, a later change says so.
            if let (Some(row), Ok(key)) = (self.row(&key)?, Key::of_stored(&key))
                && let Some(large) = self.large(layout::decode_value(&row)?)?
            {
                self.pack_rows(&key, &large, &member)?;
            }
        }
        Ok(())
    }

    fn pack_keys(&mut self) -> Result<(), Fault> {
        let view = self.view;
        for row in self.horizon.scan(view, keys_from(self.scope, &self.progress.place.key)) {
            let (row_key, row) = row?;
            let key = layout::client_key(&row_key)?;
            if self.bytes_left == 0 {
                self.progress.place.key = key.to_vec();
                return Ok(());
            }
            let key = Key::of_stored(key).map_err(|error| layout::damaged("a value's key", error))?;
            self.pack_whole(&key, Some(layout::decode_value(&row)?))?;
        }
        (self.progress.stage, self.progress.place) = (Stage::Comparing, Place::default());
        Ok(())
    }

    /// The next idempotency records, and whether they are the last.
    fn records(&mut self) -> Result<(Vec<(RequestId, RequestRecord)>, bool), Fault> {
        let (view, scope, mut records) = (self.view, self.scope, Vec::new());
        let oldest: RequestCursor = layout::load(view, &row::REQUEST_CURSOR.key(scope))?.unwrap_or_default();
        let start = layout::request_list_key(scope, oldest.index.max(self.progress.request_index)).to_vec().into();
        for row in view.scan(KeyRange { start, ..KeyRange::prefix(&row::REQUEST_LIST.key(scope)) }) {
            if self.bytes_left == 0 {
                return Ok((records, false));
            }
            let (row_key, row) = row?;
            for id in layout::decode::<RequestList>(&row)?.ids {
                let Some(record) = view.get(&layout::request_record_key(scope, id))? else { continue };
                self.spend(record.len());
                records.push((id, layout::decode(&record)?));
            }
            self.progress.request_index = layout::row_number(&row_key)? + 1;
        }
        Ok((records, true))
    }

    fn row(&self, key: &[u8]) -> Result<Option<storage::Bytes>, Fault> {
        Ok(self.view.get(&layout::value_key(Store::Values, self.scope, key))?.filter(|row| !self.horizon.hides(row)))
    }

    fn large<'r>(&self, stored: StoredValue<'r>) -> Result<Option<Large<'r>>, Fault> {
        if !stored.is_collection {
            return Ok(None);
        }
        let (Head { summary, first, id, deadlines, gaps, .. }, _) = Head::split(stored.value)?;
        Ok(id.map(|id| Large {
            stored,
            first,
            gaps,
            has_deadlines: deadlines.count > 0,
            collection: Collection { scope: self.scope, id, kind: summary.kind },
        }))
    }

    fn push_rows(&mut self, key: &Key, large: &Large<'_>, edit: Edit) {
        self.push(key, large.stored, Content::Rows(edit.into()));
    }

    fn push(&mut self, key: &Key, stored: StoredValue<'_>, content: Content) {
        let ttl_ms = stored.expires_at_ms.map(|at_ms| at_ms.saturating_sub(self.now_ms));
        self.spend(key.stored().len());
        self.items.push(Item { key: key.clone(), revision: stored.revision, ttl_ms, content });
    }

    fn spend(&mut self, bytes: usize) {
        self.bytes_left = self.bytes_left.saturating_sub(OVERHEAD_BYTES + bytes);
    }
}

fn value_bytes(stored: StoredValue<'_>) -> usize {
    stored.body().map_or(stored.value.len(), |body| body.bytes as usize)
}

/// A collection whose members have rows.
struct Large<'a> {
    stored: StoredValue<'a>,
    first: i64,
    gaps: Gaps,
    has_deadlines: bool,
    collection: Collection,
}

impl Large<'_> {
    /// An edit without changes.
    fn edit(&self) -> Edit {
        let mut edit = Edit::new(self.collection.kind, false);
        edit.first = self.first;
        edit
    }
}
