//! One consumer group as a command reads and changes it. Only this module changes pending entries, so their counts agree.

use std::collections::BTreeMap;

use state::collection::stream::{self, Consumer, GROUPS, Id, NAME_BYTES_MAX, Pending};

use super::{
    ids::Interval,
    stream::{Items, Stream, decode},
};
use crate::{
    error::{Abort, Done, Error, ErrorKind},
    portion::Portion,
};

/// A consumer that gets nothing is seen again only after this long, so that most empty polls write nothing.
const SEEN_INTERVAL_MS: u64 = 1_000;

/// A command's copy of a group, which it must [save](Group::save).
pub(super) struct Group<'n> {
    pub(super) name: &'n [u8],
    pub(super) state: stream::Group,
    stored: Option<stream::Group>,
    /// The prefix of its pending entries.
    pub(super) prefix: Vec<u8>,
    changed: BTreeMap<Vec<u8>, Consumer>,
}

impl<'n> Group<'n> {
    /// A group that the stream has, or else a new one.
    pub(super) fn new(name: &'n [u8], stored: Option<stream::Group>) -> Self {
        Self {
            name,
            state: stored.unwrap_or_default(),
            stored,
            prefix: stream::pending_of(name),
            changed: BTreeMap::new(),
        }
    }

    pub(super) fn find(stream: &Stream<'_>, name: &'n [u8]) -> Result<Option<Self>, Abort> {
        Ok(stream.record(&[GROUPS, name].concat())?.map(|stored| Self::new(name, Some(stored))))
    }

    /// Fails if there is no such key or group.
    pub(super) fn open(stream: &Stream<'_>, name: &'n [u8]) -> Result<Self, Abort> {
        Self::require(stream, name, |key, name| format!("No such key '{key}' or consumer group '{name}'"))
    }

    /// As [`Group::open`], for the subcommands, which have checked the key.
    pub(super) fn of_key(stream: &Stream<'_>, name: &'n [u8]) -> Result<Self, Abort> {
        Self::require(stream, name, |key, name| format!("No such consumer group '{name}' for key name '{key}'"))
    }

    pub(super) fn require(stream: &Stream<'_>, name: &'n [u8], text: fn(&str, &str) -> String) -> Result<Self, Abort> {
        Self::find(stream, name)?.ok_or_else(|| {
            let [key, name] =
                [stream.key.as_bytes(), name].map(|it| String::from_utf8_lossy(&it[..it.len().min(NAME_BYTES_MAX)]));
            Error { kind: ErrorKind::NoGroup, text: text(&key, &name).into() }.into()
        })
    }

    pub(super) fn save(self, stream: &mut Stream<'_>) -> Done {
        for (name, consumer) in &self.changed {
            check_name(name)?;
            stream.members.set(&self.name_of(name), &stream::encode(consumer))?;
        }
        if self.stored != Some(self.state) {
            check_name(self.name)?;
            stream.members.set(&[GROUPS, self.name].concat(), &stream::encode(&self.state))?;
        }
        Ok(())
    }

    fn name_of(&self, consumer: &[u8]) -> Vec<u8> {
        [&stream::consumers_of(self.name), consumer].concat()
    }

    pub(super) fn consumer(&self, stream: &Stream<'_>, name: &[u8]) -> Result<Option<Consumer>, Abort> {
        self.changed.get(name).map_or_else(|| stream.record(&self.name_of(name)), |changed| Ok(Some(*changed)))
    }

    /// The consumers as they were saved, from a name on.
    pub(super) fn consumers<'s>(&self, stream: &'s Stream<'_>, from: &[u8]) -> Items<'s, (Vec<u8>, Consumer)> {
        Box::new(stream.records(&stream::consumers_of(self.name), from).take(self.state.consumers as usize))
    }

    fn change(&mut self, stream: &Stream<'_>, name: &[u8], change: impl FnOnce(&mut Consumer)) -> Done {
        if !self.changed.contains_key(name) {
            self.changed.extend(self.consumer(stream, name)?.map(|consumer| (name.to_vec(), consumer)));
        }
        if let Some(consumer) = self.changed.get_mut(name) {
            change(consumer);
        }
        Ok(())
    }

    /// Records that a consumer has come, and creates it if it is new.
    pub(super) fn see(&mut self, stream: &mut Stream<'_>, name: &[u8], now_ms: u64) -> Done {
        let seen = match self.consumer(stream, name)? {
            Some(known) if now_ms.abs_diff(known.seen_ms) < SEEN_INTERVAL_MS => return Ok(()),
            Some(known) => Consumer { seen_ms: now_ms, ..known },
            None => {
                self.state.consumers += 1;
                stream.announce("xgroup-createconsumer");
                Consumer { seen_ms: now_ms, active_ms: None, pending: 0 }
            }
        };
        self.changed.insert(name.to_vec(), seen);
        Ok(())
    }

    /// Records that a consumer has got entries.
    pub(super) fn activate(&mut self, stream: &Stream<'_>, name: &[u8], now_ms: u64) -> Done {
        self.change(stream, name, |consumer| (consumer.seen_ms, consumer.active_ms) = (now_ms, Some(now_ms)))
    }

    /// Moves the group past the next entry.
    pub(super) fn advance(&mut self, stream: &Stream<'_>, id: Id) {
        let counted = self.counted(stream).filter(|_| self.state.last_id >= stream.counters.first_id);
        self.state.entries_read = counted.map(|read| read.saturating_add(1)).or_else(|| stream.added_up_to(id));
        self.state.last_id = id;
    }

    /// The number of entries that the group has not delivered yet, if the counters tell it.
    pub(super) fn lag(&self, stream: &Stream<'_>) -> Option<i64> {
        let added = stream.counters.entries_added;
        let read = self.counted(stream).filter(|_| added > 0).or_else(|| stream.added_up_to(self.state.last_id))?;
        Some(added.wrapping_sub(read).cast_signed())
    }

    /// The count of delivered entries, unless the group may never get some later entry.
    fn counted(&self, stream: &Stream<'_>) -> Option<u64> {
        self.state.entries_read.filter(|_| !stream.has_gap_from(self.state.last_id))
    }

    pub(super) fn find_pending(&self, stream: &Stream<'_>, id: Id) -> Result<Option<Pending>, Abort> {
        if self.state.pending == 0 { Ok(None) } else { stream.record(&id.name(&self.prefix)) }
    }

    /// The pending entries of the group, or of one consumer. Without an index, that reads those of the others too.
    pub(super) fn pending<'s>(
        &self,
        stream: &'s Stream<'_>,
        ids: Interval,
        consumer: Option<&'s [u8]>,
    ) -> Result<Items<'s, (Id, Pending)>, Abort> {
        let count = match consumer {
            Some(name) => self.consumer(stream, name)?.map_or(0, |consumer| consumer.pending),
            None => self.state.pending,
        };
        if count == 0 {
            return Ok(Box::new(std::iter::empty()));
        }
        let indexed = consumer.map_or(Ok(None), |name| stream.pending_of((self.name, name), ids))?;
        let all = indexed
            .unwrap_or_else(|| stream.walk(&self.prefix, ids))
            .map(|member| member.and_then(|it| Ok((Id::of_name(&it.name), decode::<Pending>(&it.value)?))));
        let own = all.filter(move |it| {
            it.as_ref().ok().zip(consumer).is_none_or(|((_, pending), name)| pending.consumer == name)
        });
        Ok(Box::new(own.take(count as usize)))
    }

    /// Makes an entry pending for a consumer that exists, and takes it from any other.
    pub(super) fn assign(&mut self, stream: &mut Stream<'_>, id: Id, pending: &Pending) -> Done {
        self.uncount(stream, id)?;
        self.state.pending += 1;
        self.change(stream, &pending.consumer, |consumer| consumer.pending += 1)?;
        stream.members.set(&id.name(&self.prefix), &stream::encode(pending)).map(drop)
    }

    /// Ends a pending entry, and returns whether there was one.
    pub(super) fn release(&mut self, stream: &mut Stream<'_>, id: Id) -> Result<bool, Abort> {
        Ok(self.uncount(stream, id)? && stream.members.remove(&id.name(&self.prefix))?)
    }

    fn uncount(&mut self, stream: &Stream<'_>, id: Id) -> Result<bool, Abort> {
        let Some(old) = self.find_pending(stream, id)? else { return Ok(false) };
        self.state.pending -= 1;
        self.change(stream, &old.consumer, |consumer| consumer.pending = consumer.pending.saturating_sub(1))
            .map(|()| true)
    }

    /// Ends a portion of the pending entries of the group, or of one consumer.
    pub(super) fn release_all(
        &mut self,
        stream: &mut Stream<'_>,
        consumer: Option<&[u8]>,
        portion: &mut Portion,
    ) -> Done {
        let mut ids = Vec::new();
        for pending in self.pending(stream, Interval::ALL, consumer)? {
            let (id, pending) = pending?;
            // Each may change its consumer too.
            if !portion.take(2 * (self.prefix.len() + size_of::<Id>()) + pending.consumer.len()) {
                break;
            }
            ids.push(id);
            stream.members.work.expect_changes(ids.len() as u64)?;
        }
        ids.into_iter().try_for_each(|id| self.release(stream, id).map(drop))
    }

    /// Removes a consumer that has no pending entries. Returns whether it existed.
    pub(super) fn remove_consumer(&mut self, stream: &mut Stream<'_>, name: &[u8]) -> Result<bool, Abort> {
        self.changed.remove(name);
        let existed = stream.members.remove(&self.name_of(name))?;
        self.state.consumers = self.state.consumers.saturating_sub(existed.into());
        Ok(existed)
    }

    /// Removes a portion of the pending entries and consumers, and with the last one the group.
    pub(super) fn destroy(mut self, stream: &mut Stream<'_>, portion: &mut Portion) -> Done {
        self.release_all(stream, None, portion)?;
        let mut names = Vec::new();
        for consumer in self.consumers(stream, b"") {
            let (name, _) = consumer?;
            if !portion.take(self.prefix.len() + name.len()) {
                break;
            }
            names.push(name);
            stream.members.work.expect_changes(names.len() as u64)?;
        }
        names.iter().try_for_each(|name| self.remove_consumer(stream, name).map(drop))?;
        if !portion.is_last() {
            return self.save(stream);
        }
        stream.announce("xgroup-destroy");
        stream.members.remove(&[GROUPS, self.name].concat()).map(drop)
    }
}

fn check_name(name: &[u8]) -> Result<(), Error> {
    let error = Error::new(ErrorKind::TooLarge, "the name of a group or consumer may have 1024 bytes");
    if name.len() <= NAME_BYTES_MAX { Ok(()) } else { Err(error) }
}
