//! Opens, stores and renames the collections of a transaction.

use std::{mem, sync::Arc};

use state::{
    collection::{Edit, Kind, Members},
    command::Write,
    kv::Key,
};

use super::{Base, Change, Content, Entry, Row, Transaction};
use crate::{
    collection::{Collection, Work},
    errors::Error,
    views::Abort,
};

impl<'a> Transaction<'a> {
    /// Opens the key's collection, which must be of this type. An absent key gives an empty one.
    pub(crate) fn collection(&mut self, key: &Key, kind: Kind) -> Result<Collection<'a>, Abort> {
        let collection = self.any_collection(key, kind)?;
        if collection.kind() == kind { Ok(collection) } else { Err(Error::WRONG_TYPE.into()) }
    }

    /// Opens the key's collection, of any type. An absent key gives an empty one of the type `default`.
    pub(crate) fn any_collection(&mut self, key: &Key, default: Kind) -> Result<Collection<'a>, Abort> {
        match self.get(key)?.map(|entry| entry.content) {
            Some(Content::Collection(members)) => self.open(members, false),
            Some(Content::Stored(_) | Content::InView { .. } | Content::New(_)) => Err(Error::WRONG_TYPE.into()),
            None => self.new_collection(default),
        }
    }

    /// An empty collection, which replaces whatever its key holds when it is stored.
    pub(crate) fn new_collection(&mut self, kind: Kind) -> Result<Collection<'a>, Abort> {
        self.open(Arc::new(Members::new(kind)), true)
    }

    fn open(&mut self, members: Arc<Members>, is_new: bool) -> Result<Collection<'a>, Abort> {
        let (edit, source) =
            (Edit::new(members.summary().kind, is_new), self.views.source(self.database, self.scope())?);
        let work = self.work.get_or_insert_with(|| Arc::new(Work::new(self.has_extra_time, self.script_deadline)));
        Ok(Collection { members, edit, source, work: work.clone() })
    }

    /// Stores the changes of a collection that was opened at this key. The key keeps its expiry, and is deleted with its
    /// last member.
    pub(crate) fn store(&mut self, key: &Key, collection: Collection<'_>) -> Result<(), Abort> {
        let Collection { members, edit, .. } = collection;
        if members.summary().length == 0 {
            let exists = self.rows().get(key).is_some_and(|row| row.entry.is_some());
            return if exists { self.delete(key).map(drop) } else { Ok(()) };
        }
        if edit.is_empty() {
            return Ok(());
        }
        self.count_added(edit.weight_bytes());
        let Some(row) = self.rows().get_mut(key) else {
            unreachable!("only a turn writes, and it keeps each key that it reads")
        };
        let expires_at_ms = row.entry.as_ref().and_then(|entry| entry.expires_at_ms);
        row.entry = Some(Entry { content: Content::Collection(members), expires_at_ms });
        row.change = Change::Value;
        match &mut row.edit {
            Some(earlier) if !edit.is_new => earlier.append(edit),
            earlier => *earlier = Some(Box::new(edit)),
        }
        Ok(())
    }

    /// Replaces whatever the key holds by a [new collection](Transaction::new_collection) with this expiry.
    pub(crate) fn replace(
        &mut self,
        key: &Key,
        collection: Collection<'_>,
        expires_at_ms: Option<u64>,
    ) -> Result<(), Abort> {
        self.get(key)?;
        self.store(key, collection)?;
        self.expire(key, expires_at_ms)
    }

    /// Moves the collection at `from` to another key, without reading its members.
    ///
    /// The other writes of a transaction concern one key each, and their order does not matter. This one depends on
    /// those to both keys so far, so they are fixed first.
    pub(crate) fn rename_collection(&mut self, from: &Key, to: &Key) -> Result<(), Abort> {
        let (entry, now_ms) = (self.get(from)?, self.now_ms()?);
        self.get(to)?;
        let mut writes = Vec::with_capacity(3);
        for (key, entry) in [(from, None), (to, entry)] {
            let row = self.rows().get_mut(key).expect("a turn keeps each key that it reads");
            let moved = Row {
                base: Base::Batch,
                before: row.before,
                entry,
                change: Change::Renamed,
                was_renamed: true,
                ..Row::default()
            };
            let old = mem::replace(&mut **row, moved);
            writes.extend(if key == from { old.into_write(key.clone(), now_ms) } else { old.into_check(key.clone()) });
        }
        writes.push(Write::Rename { key: to.clone(), from: from.clone() });
        self.count_added(writes.iter().map(Write::weight_bytes).sum());
        self.renames.append(&mut writes);
        Ok(())
    }
}
