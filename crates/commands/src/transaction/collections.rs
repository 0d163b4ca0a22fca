//! Opens, stores and renames the collections of a transaction.

use std::{cell::OnceCell, mem, sync::Arc};

use state::{
    collection::{Kind, Members},
    command::Write,
    kv::Key,
    usage::Purpose,
};

use super::{Base, Change, Content, Context, Entry, Row, Transaction};
use crate::{
    collection::Collection,
    error::{Abort, Done, Error},
    host::QueueName,
};

impl<'a> Transaction<'a> {
    /// Opens the key's collection, which must be of this type. An absent key gives an empty one.
    pub(crate) fn open(&mut self, key: &Key, kind: Kind) -> Result<Collection<'a>, Abort> {
        let collection = self.any_collection(key, kind)?;
        if collection.kind() == kind { Ok(collection) } else { Err(Error::WRONG_TYPE.into()) }
    }

    /// Opens a collection for a pop that does not wait. Redis serves blocked clients right after the transaction that has
    /// added an element, so that only this transaction could take the element from them.
    pub(crate) fn open_to_pop(&mut self, key: &Key, kind: Kind) -> Result<Collection<'a>, Abort> {
        let collection = self.open(key, kind)?;
        let overtakes = self.context.yields_to_waiters
            && !collection.is_empty()
            && self.rows().get(key).is_some_and(|row| row.change < Change::Value)
            && self.context.host.has_waiters(self.queue_name(key.as_bytes(), kind), collection.len());
        if overtakes { Err(Abort::Overtakes) } else { Ok(collection) }
    }

    /// Names the wait queue of a key of the selected database.
    pub(crate) fn queue_name<'k>(&self, key: &'k [u8], kind: Kind) -> QueueName<'k> {
        QueueName {
            scope: self.scope(),
            store: self.database.store(),
            space: self.database.space(),
            kind,
            key,
            group: &[],
        }
    }

    /// Runs `change` on the key's collection, and stores it unless that fails.
    pub(crate) fn change<T>(
        &mut self,
        key: &Key,
        kind: Kind,
        event: &'static str,
        change: impl FnOnce(&mut Collection<'a>) -> Result<T, Abort>,
    ) -> Result<T, Abort> {
        let mut collection = self.open(key, kind)?;
        let result = change(&mut collection)?;
        self.store(key, collection, event)?;
        Ok(result)
    }

    /// Opens the key's collection, of any type. An absent key gives an empty one of the type `default`.
    pub(crate) fn any_collection(&mut self, key: &Key, default: Kind) -> Result<Collection<'a>, Abort> {
        match self.peek(key)?.map(|entry| entry.content) {
            Some(Content::Collection(members)) => self.copy_of(members, false),
            Some(Content::Stored(_) | Content::InView { .. } | Content::Pages(_) | Content::Value(_)) => {
                Err(Error::WRONG_TYPE.into())
            }
            None => self.new_collection(default),
        }
    }

    /// An empty collection, which replaces whatever its key holds when it is stored.
    pub(crate) fn new_collection(&mut self, kind: Kind) -> Result<Collection<'a>, Abort> {
        thread_local! {
        static EMPTY: [OnceCell<Arc<Members>>; Kind::Stream as usize + 1] = const { [const { OnceCell::new() }; _] };
        }
        self.copy_of(
            EMPTY.with(|empty| empty[kind as usize].get_or_init(|| Arc::new(Members::new(kind))).clone()),
            true,
        )
    }

    fn copy_of(&mut self, members: Arc<Members>, is_new: bool) -> Result<Collection<'a>, Abort> {
        self.has_opened_collection = true;
        self.read_copy(members, is_new)
    }

    #[inline]
    pub(super) fn read_copy(&self, members: Arc<Members>, is_new: bool) -> Result<Collection<'a>, Abort> {
        let mut collection = Collection::new(members, is_new, self.source()?, self.context.work);
        if collection.members.first_deadline().is_some() {
            collection.hide_expired(self.context.views, self.database.store())?;
        }
        Ok(collection)
    }

    /// Stores the changes of a collection that was opened at this key. The key keeps its expiry, and is deleted with its
    /// last member. `event` names the keyspace notification for the changes, if there are any.
    pub(crate) fn store(&mut self, key: &Key, collection: Collection<'_>, event: &'static str) -> Done {
        let (is_empty, Collection { members, edit, .. }) = (collection.is_empty(), collection);
        if (edit.is_empty() && !edit.is_new) || (is_empty && self.rows().get(key).is_none_or(|row| row.entry.is_none()))
        {
            return Ok(());
        }
        self.edits.note(self.is_taking, edit.kind, event);
        self.count_added(edit.weight_bytes());
        self.announce(key, event);
        let Some(row) = self.rows().get_mut(key) else {
            unreachable!("only a transaction in a batch writes, and it keeps each key that it reads")
        };
        if is_empty {
            return self.delete(key).map(drop);
        }
        let expires_at_ms = row.entry.as_ref().and_then(|entry| entry.expires_at_ms);
        row.entry = Some(Entry { content: Content::Collection(members), expires_at_ms });
        row.change = Change::Value;
        match &mut row.edit {
            Some(earlier) if !edit.is_new => earlier.append(edit),
            earlier => *earlier = Some(Box::new(edit)),
        }
        Ok(())
    }

    /// Adds a keyspace notification to the changes of a key that was opened.
    pub(crate) fn announce(&mut self, key: &Key, event: &'static str) {
        if !event.is_empty() {
            self.rows().get_mut(key).into_iter().for_each(|row| row.announce(event));
        }
    }

    /// Replaces whatever the key holds by a [new collection](Transaction::new_collection) with this expiry.
    pub(crate) fn replace(
        &mut self,
        key: &Key,
        collection: Collection<'_>,
        expires_at_ms: Option<u64>,
        event: &'static str,
    ) -> Done {
        self.find(key)?;
        if collection.is_empty() {
            return self.delete(key).map(drop);
        }
        self.store(key, collection, event)?;
        self.set_expiry(key, expires_at_ms)
    }

    /// Whether a rename leaves the content where it is. Beyond a bound, a transaction copies long values, and is limited by that.
    pub(crate) fn may_move(&self, entry: &Entry) -> bool {
        let is_long = matches!(&entry.content, Content::Stored(stored) if stored.is_long());
        entry.members().is_some() || (is_long && self.renamed_bytes < self.reply_bytes_max())
    }

    /// Moves the [movable](Transaction::may_move) content at `from` to another key, without reading it.
    ///
    /// The other writes of a transaction concern one key each, and their order does not matter. This one depends on
    /// those to both keys so far, so they are fixed first.
    pub(crate) fn rename(&mut self, from: &Key, to: &Key) -> Done {
        let (entry, now_ms) = (self.peek(from)?, self.now_ms()?);
        self.peek(to)?;
        self.renamed_bytes += entry.as_ref().filter(|entry| entry.members().is_none()).map_or(0, Entry::content_bytes);
        let (mut writes, place) = (Vec::with_capacity(3), (self.database.store(), self.scope()));
        let Context { views, batch, .. } = self.context;
        for (key, entry) in [(from, None), (to, entry)] {
            let row = self.rows().get_mut(key).expect("a transaction in a batch keeps each key that it reads");
            let before =
                if matches!(row.base, Base::Unread) { Row::find(views, batch, place, key)?.before } else { row.before };
            let moved =
                Row { base: Base::Batch, before, entry, change: Change::Renamed, was_renamed: true, ..Row::default() };
            let old = mem::replace(row, moved);
            writes.extend(if key == from {
                old.into_write(key.clone(), now_ms, None)
            } else {
                old.into_check(key.clone())
            });
        }
        writes.push(Write::Rename { key: to.clone(), from: from.clone() });
        self.count_added(writes.iter().map(Write::weight_bytes).sum());
        self.renames.append(&mut writes);
        Ok(())
    }
}

/// What the commands of a transaction have done to collections.
#[derive(Default)]
pub(super) struct Edits {
    has_taken: bool,
    has_produced: bool,
    has_recorded: bool,
    pub(super) has_popped: bool,
}

impl Edits {
    fn note(&mut self, is_taking: bool, kind: Kind, event: &str) {
        self.has_popped |= matches!(event, "lpop" | "rpop" | "spop" | "zpopmin" | "zpopmax");
        match kind {
            _ if is_taking => self.has_taken = true,
            Kind::List | Kind::Stream => self.has_produced = true,
            Kind::Hash | Kind::Set => self.has_recorded = true,
            // It may be a queue, or the index of a consumer's jobs.
            Kind::SortedSet => {}
        }
    }

    pub(super) fn purpose(&self, growth_bytes: i64, changed_keys: usize) -> Purpose {
        match self {
            Self { has_taken: true, .. } => Purpose::Take,
            Self { has_produced: true, .. } => Purpose::Produce,
            Self { has_recorded: true, .. } => {
                Purpose::Record { bytes: growth_bytes.try_into().unwrap_or(0), is_single: changed_keys == 1 }
            }
            _ => Purpose::Other,
        }
    }
}
