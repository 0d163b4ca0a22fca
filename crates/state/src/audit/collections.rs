//! Checks the heads of collections against their members.

use std::collections::BTreeMap;

use storage::{KeyRange, View};

use crate::{
    ids::ScopeId,
    layout::{
        self, Head, StoredValue,
        fields::{self, Deadlines},
        members::{self, Collection, MemberCounts, Unreaped},
        pending,
        ranks::Tree,
        row,
    },
    member::{Kind, Summary},
    outcome::Fault,
    query::Reader,
    space::Space,
    summary::{SpaceSummary, Summaries},
    usage::Account,
};

impl<V: View> Reader<V> {
    /// Checks that each head agrees with its members, that each member's row belongs to one head or awaits reaping, and
    /// that the scopes' counts are right. Returns the unreaped bytes.
    pub(super) fn check_collections(&self) -> Result<u64, Fault> {
        let (mut counts, mut owned_rows) = (BTreeMap::<ScopeId, MemberCounts>::new(), 0);
        let mut numbered = BTreeMap::<ScopeId, Summaries>::new();
        let mut count = |scope, id, members: u64, unreaped_bytes: u64| {
            let sum = counts.entry(scope).or_default();
            (sum.members, sum.unreaped_bytes) = (sum.members + members, sum.unreaped_bytes + unreaped_bytes);
            let (members, unreaped_bytes) = (members.cast_signed(), unreaped_bytes.cast_signed());
            numbered
                .entry(scope)
                .or_default()
                .add(Space::of_id(id), SpaceSummary { members, unreaped_bytes, ..SpaceSummary::default() });
        };
        for row in self.view().scan(layout::values(self.store()).all()) {
            let (key, row) = row?;
            let (scope, stored) = (ScopeId(layout::row_id(&key)?), layout::decode_value(&row)?);
            if !stored.is_collection {
                continue;
            }
            let head = Head::decode(stored.value)?;
            let (kind, mut found) = (head.summary.kind, Head::new(head.summary.kind).summary);
            head.inline().for_each(|(name, value)| add(&mut found, name, value));
            if let Some(id) = head.id {
                owned_rows += self.add_rows(Collection { scope, id, kind }, &mut found, true)?;
                count(scope, id, found.length, 0);
            }
            if found != head.summary || found.length == 0 || !self.has_sound_deadlines(scope, stored, &head)? {
                return Err(Fault::Unbalanced { scope });
            }
        }
        for row in self.view().scan(row::UNREAPED.all()) {
            let (key, row) = row?;
            let ((scope, id), Unreaped { kind, .. }) = (members::owner(&key)?, layout::decode(&row)?);
            let mut found = Head::new(kind).summary;
            owned_rows += self.add_rows(Collection { scope, id, kind }, &mut found, false)?;
            count(scope, id, found.length, found.bytes);
            if found.length == 0 {
                return Err(Fault::Unbalanced { scope });
            }
        }
        if self.view().scan(row::MEMBER.all()).count() != owned_rows {
            return Err(layout::damaged("the members of collections", "some belong to no collection, or to two"));
        }
        for (key, Account { summaries, .. }) in layout::all(self.view(), row::ACCOUNT.all())? {
            let scope = ScopeId(layout::row_id(&key)?);
            let mut rest = numbered.remove(&scope).unwrap_or_default();
            summaries.iter().for_each(|(space, kept)| rest.add(space, kept.without_members() + -kept));
            if rest.iter().any(|(space, _)| space != Space::HOME) {
                return Err(Fault::Unbalanced { scope });
            }
        }
        let unreaped_bytes = counts.values().map(|counts| counts.unreaped_bytes).sum();
        for (scope, kept) in self.member_counts()? {
            if counts.remove(&scope) != Some(kept) {
                return Err(Fault::Unbalanced { scope });
            }
        }
        counts.into_keys().next().map_or(Ok(unreaped_bytes), |scope| Err(Fault::Unbalanced { scope }))
    }

    /// Whether a head agrees with the tree of its deadlines, and the index lists its key in time.
    fn has_sound_deadlines(&self, scope: ScopeId, stored: StoredValue<'_>, head: &Head) -> Result<bool, Fault> {
        let Some(id) = head.id.filter(|_| head.summary.kind == Kind::Hash) else {
            return Ok(head.deadlines.count == 0);
        };
        let all = fields::in_order(self, Collection { scope, id, kind: Kind::Hash }, false)?;
        let all = all.map(|field| Ok(field?.score().0)).collect::<Result<Vec<_>, Fault>>()?;
        let (Deadlines { count, first_ms, last_ms }, now_ms) = (head.deadlines, self.applied()?.time_unix_ms);
        Ok(all.len() as u64 == count
            && all.last().is_none_or(|last| {
                all[0] == first_ms
                    && (*last..=now_ms.max(*last)).contains(&last_ms)
                    && stored.indexed_at_ms().is_some_and(|at_ms| at_ms <= first_ms.max(now_ms))
            }))
    }

    /// Adds a collection's members to `found`, and returns the number of its rows.
    fn add_rows(&self, collection: Collection, found: &mut Summary, checks_order: bool) -> Result<usize, Fault> {
        let tree = if checks_order { Tree::open(self, collection)? } else { None };
        let (mut expected_rows, ranked) = tree.as_ref().map_or(Ok((0, 0)), |tree| tree.check(self))?;
        let frontier = if collection.kind == Kind::Stream { pending::frontier(self, collection)? } else { None };
        let (mut lacks_index_row, mut deadlines) = (false, 0);
        expected_rows += usize::from(frontier.is_some());
        let (mut rows, mut has_order_rows, mut order_rows) = (0, false, 0);
        for row in self.view().scan(KeyRange::prefix(&collection.join(&[]))) {
            let (key, value) = row?;
            rows += 1;
            has_order_rows |= members::is_order_row(&key);
            let Some(name) = collection.name(&key)? else { continue };
            add(found, name, &value);
            expected_rows += 1;
            deadlines +=
                usize::from(collection.kind == Kind::Hash && fields::deadline(self, collection, name)?.is_some());
            if frontier.as_ref().is_some_and(|frontier| *name < **frontier)
                && let Some(key) = pending::key(collection, name, &value)
            {
                expected_rows += 1;
                lacks_index_row |= !layout::contains(self.view(), &key)?;
            }
            for key in collection.order_keys(name, &value).filter(|_| checks_order && has_order_rows) {
                order_rows += usize::from(layout::contains(self.view(), &key)?);
            }
        }
        let ordered = if tree.is_some_and(|tree| tree.is_complete()) { ranked } else { order_rows as u64 / 2 };
        let is_right = rows == expected_rows + order_rows + deadlines
            && (collection.kind != Kind::Hash || ranked == deadlines as u64)
            && !lacks_index_row
            && (collection.kind != Kind::SortedSet || ordered == found.length);
        if is_right || !checks_order { Ok(rows) } else { Err(Fault::Unbalanced { scope: collection.scope }) }
    }
}

impl<V: View> members::ReadRows for Reader<V> {
    fn get(&self, key: &[u8]) -> Result<Option<storage::Bytes>, Fault> {
        Ok(self.view().get(key)?)
    }
}

fn add(sum: &mut Summary, name: &[u8], value: &[u8]) {
    sum.length += 1;
    sum.bytes += sum.kind.member_bytes(name, value);
}
