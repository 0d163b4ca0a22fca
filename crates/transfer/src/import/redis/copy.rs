//! Copies the keys of the source, or only those of them that differ.
//!
//! Small keys are read together, in pipelines that fit the [`Budget`]. A large collection is read by itself, page by page.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use insidb_client::Keyspace;
use terminal::failure::{Exit, Failure};

use super::{
    budget::{Budget, measure},
    keys::{Content, Shape, are_near, contents, shapes},
    source::{Mode, Source},
    walk::Walk,
};
use crate::listing::read_entries;
use crate::members::SMALL_MEMBERS;
use crate::records::{TOLERANCE_MS, Type, key_name, unix_ms};
use crate::{
    deadlines::Expiring,
    import::tally::{Alteration, Reason},
};

/// A collection that changes is named if one copy of it takes longer.
const SLOW_COPY: Duration = Duration::from_secs(1);
/// `--follow` remembers the keys that it leaves out, and gives up beyond this many.
const UNFIT_MAX: usize = 10_000;

/// A key, and what the two sides have under it. A blind copy takes the target's for absent. So does a string, until it is compared.
#[derive(Clone, Copy)]
struct Pair<'k> {
    key: &'k [u8],
    source: Shape,
    target: Shape,
}

impl Pair<'_> {
    /// Whether the sides may be equal. Fields that are about to expire may have done so on one side.
    fn is_alike(&self, expiring: Expiring) -> bool {
        match (self.source, self.target) {
            (Shape::Sized(Some(Type::Hash), one), Shape::Sized(Some(Type::Hash), other))
                if expiring != Expiring::None =>
            {
                one.abs_diff(other) <= SMALL_MEMBERS.max(one / 2)
            }
            (source, target) => source == target,
        }
    }

    fn kind(&self) -> Option<Type> {
        if let Shape::Sized(kind, _) = self.source { kind } else { None }
    }
}

impl<S: Keyspace> Source<'_, '_, S> {
    /// Copies each database once.
    pub(crate) async fn copy_all(&mut self) -> Result<(), Failure> {
        let options = &self.importer.options;
        let (replaces, looks_for_others) = (options.replace, !options.only_missing && !self.lacks_shards());
        // An API key that may only write cannot tell.
        let has_others = replaces || (looks_for_others && self.target_has_keys().await.unwrap_or(false));
        for shard in self.shards() {
            self.turn_to_shard(shard).await?;
            self.copy_shard().await?;
        }
        // This also checks each shard again. One that was read early may have got keys since.
        self.copy_libraries().await?;
        if has_others { self.look_for_others(replaces).await } else { Ok(()) }
    }

    async fn copy_shard(&mut self) -> Result<(), Failure> {
        let (total, mut seen) = (self.total_keys(), 0);
        for route in self.routes {
            self.turn_to(route).await?;
            let mut cursor = Some(0);
            while let Some(keys) = self.scan(&mut cursor, None).await? {
                seen += keys.len() as u64;
                self.copy(&keys, Mode::Blind).await?;
                self.check().await?;
                self.importer.share = total.map(|total| (seen.min(total), total));
            }
        }
        // A key that has vanished does not say why, so the server's count of evictions decides.
        let tally = &mut self.importer.tally;
        if let evicted @ 1.. = self.survey.evicted.min(tally.expired + total.unwrap_or(0).saturating_sub(seen)) {
            tally.expired = tally.expired.saturating_sub(evicted);
            *tally.left_out.entry(Reason::Evicted).or_default() += evicted;
        }
        Ok(())
    }

    /// Removes the keys that only the target has, or warns of them.
    async fn look_for_others(&mut self, replaces: bool) -> Result<(), Failure> {
        let (mut others, mut first) = (0, None);
        for (shard, route) in self.shards().flat_map(|shard| self.routes.iter().map(move |route| (shard, route))) {
            self.turn_to_shard(shard).await?;
            self.turn_to(route).await?;
            let mut listing = self.listing();
            while let Some(keys) = self.lacked_keys(&mut listing).await? {
                if replaces && (route.database == 0 || self.origin.replaces_all) {
                    self.remove(&keys, Mode::Compare).await?;
                } else {
                    (others, first) = (others + keys.len(), first.or(keys.into_iter().next()));
                }
            }
        }
        let Some(first) = first.map(|key| key_name(&self.importer.place_of(&key))) else {
            return Ok(());
        };
        self.importer.warn(&format!(
            "the target has {others} keys that the source lacks, such as {first}. --replace removes them, outside database 0 with --all-databases"
        ))
    }

    pub(crate) async fn copy(&mut self, keys: &[Vec<u8>], mode: Mode) -> Result<(), Failure> {
        let value_bytes_max = self.importer.value_bytes_max().await as u64;
        let sources =
            if self.has_database { shapes(&mut self.redis, keys).await? } else { vec![Shape::Absent; keys.len()] };
        let mut targets = vec![Shape::Absent; keys.len()];
        if mode != Mode::Blind {
            // The target refuses the names that it cannot have.
            let is_string = |at: usize| matches!(sources[at], Shape::Sized(None, length) if length <= value_bytes_max);
            let places =
                keys.iter().map(|key| self.importer.place_of(key)).enumerate().filter(|(at, _)| !is_string(*at));
            let (at, places): (Vec<_>, Vec<_>) =
                places.filter(|(_, key)| (1..=value_bytes_max).contains(&(key.len() as u64))).unzip();
            at.into_iter()
                .zip(shapes(&mut &self.route.store, &places).await?)
                .for_each(|(at, shape)| targets[at] = shape);
        }
        let short = Vec::from_iter(keys.iter().zip(&sources).filter_map(|(key, shape)| match shape {
            Shape::Sized(Some(_), length @ ..=SMALL_MEMBERS) => Some((&key[..], *length)),
            _ => None,
        }));
        let (mut sizes, bytes_max) =
            (measure(&mut self.redis, &short).await?.into_iter(), self.survey.budget().pipeline_bytes());
        let (mut small, mut small_bytes, mut stale) = (Vec::new(), 0, Vec::new());
        for ((key, source), target) in keys.iter().zip(sources).zip(targets) {
            let pair = Pair { key, source, target };
            let bytes = match source {
                Shape::Sized(None, length) => Some(length),
                Shape::Sized(_, ..=SMALL_MEMBERS) => sizes.next().map(|it| it.bytes).filter(|it| *it <= bytes_max),
                _ => None,
            };
            if small_bytes + bytes.unwrap_or(0) > bytes_max {
                self.copy_small(&std::mem::take(&mut small), mode, &mut stale).await?;
                small_bytes = 0;
            }
            match (source, bytes) {
                (Shape::Absent, _) => self.count_absent(),
                (Shape::Retyped, _) => self.count_retyped(key)?,
                (Shape::Foreign, _) => self.importer.leave_out(None, key, Reason::OtherType)?,
                (Shape::Sized(None, length), _) if length > value_bytes_max => {
                    self.importer.leave_out(None, key, Reason::TooLarge)?
                }
                (Shape::Sized(Some(kind), _), None) => self.copy_large(pair, kind, mode).await?,
                (Shape::Sized(..), bytes) => {
                    self.admit_read(key, bytes.unwrap_or(0))?;
                    small.push(pair);
                    small_bytes += bytes.unwrap_or(0);
                }
            }
            self.settle(pair, &mut stale)?;
        }
        self.copy_small(&small, mode, &mut stale).await?;
        self.remove(&stale, mode).await?;
        if mode == Mode::Blind { Ok(()) } else { self.importer.flush().await }
    }

    fn follows(&self) -> bool {
        self.importer.options.follow
    }

    /// Most names that `--follow` hears of belong to another database, and have not expired.
    fn count_absent(&mut self) {
        if self.follows() { self.importer.dropped = Some(None) } else { self.importer.count_expired() }
    }

    /// `--follow` comes back to such a key.
    fn count_retyped(&mut self, key: &[u8]) -> Result<(), Failure> {
        self.differences += 1;
        let message =
            format!("the source refuses a read: WRONGTYPE, the {} changed its type during the import", key_name(key));
        if self.follows() { Ok(()) } else { Err(Failure::refused(message, "stop the writers, and import again")) }
    }

    /// Notes whether the last key was written. If not, its old copy is stale.
    fn settle(&mut self, Pair { key, target, .. }: Pair<'_>, stale: &mut Vec<Vec<u8>>) -> Result<(), Failure> {
        let dropped = self.importer.dropped.take();
        stale.extend((dropped.is_some() && target != Shape::Absent).then(|| key.to_vec()));
        match dropped.flatten() {
            Some(reason) if self.follows() => drop(self.unfit.insert((self.route.database, key.to_vec()), reason)),
            None if !self.unfit.is_empty() => drop(self.unfit.remove(&(self.route.database, key.to_vec()))),
            _ => {}
        }
        if self.unfit.len() > UNFIT_MAX {
            let message = format!("over {UNFIT_MAX} keys cannot be imported, so the sides cannot become equal");
            return Err(Failure::new(message, "see the warnings; --match leaves keys out", Exit::Negative));
        }
        Ok(())
    }

    /// Counts a key that was written because it differed. One that is about to expire may have done so on one side.
    fn count_difference(&mut self, expires_at_ms: Option<u64>) {
        let is_lasting = expires_at_ms.is_none_or(|at_ms| at_ms > unix_ms() + TOLERANCE_MS);
        self.differences += u64::from(is_lasting && self.importer.dropped.is_none());
    }

    async fn copy_small(&mut self, pairs: &[Pair<'_>], mode: Mode, stale: &mut Vec<Vec<u8>>) -> Result<(), Failure> {
        let keys = Vec::from_iter(pairs.iter().map(|pair| (pair.key, pair.kind())));
        let expiring = self.survey.expiring(self.route.database);
        let read = contents(&mut self.redis, &keys, expiring).await?;
        self.check_streams(&keys, &read).await?;
        let alike = Vec::from_iter(pairs.iter().filter(|pair| pair.is_alike(expiring)));
        let places = Vec::from_iter(alike.iter().map(|pair| self.importer.place_of(pair.key)));
        let alike = Vec::from_iter(places.iter().zip(alike).map(|(place, pair)| (&place[..], pair.kind())));
        let mut copies = contents(&mut &self.route.store, &alike, Expiring::ByEncoding).await?.into_iter();
        let strings = if mode == Mode::Blind { BTreeMap::new() } else { self.compare_strings(pairs, &read).await? };
        for ((at, &(mut pair)), content) in pairs.iter().enumerate().zip(read) {
            let is_equal = match strings.get(&at) {
                Some(is_equal) => {
                    pair.target = pair.source;
                    *is_equal
                }
                None => pair.is_alike(expiring) && copies.next().is_some_and(|copy| copy.equals(&content)),
            };
            match content {
                _ if is_equal => {}
                Content::Absent => self.count_absent(),
                Content::Retyped => self.count_retyped(pair.key)?,
                Content::Large => self.copy_large(pair, Type::Stream, mode).await?,
                Content::Whole(record) => {
                    let expires_at_ms = record.expires_at_ms;
                    self.importer.add(None, *record).await?;
                    self.importer.release().await?;
                    self.count_difference(expires_at_ms);
                }
            }
            self.settle(pair, stale)?;
        }
        Ok(())
    }

    /// For the position of each string under whose name the target has a key, whether the two are equal. That takes one request, and no script.
    async fn compare_strings(
        &mut self,
        pairs: &[Pair<'_>],
        read: &[Content],
    ) -> Result<BTreeMap<usize, bool>, Failure> {
        let names_max = self.importer.value_bytes_max().await;
        let strings = pairs.iter().enumerate().filter(|(_, pair)| pair.kind().is_none());
        let (positions, places): (Vec<_>, Vec<_>) = strings
            .map(|(at, pair)| (at, self.importer.place_of(pair.key)))
            .filter(|(_, place)| (1..=names_max).contains(&place.len()))
            .unzip();
        let (places, now_ms) = (Vec::from_iter(places.iter().map(Vec::as_slice)), unix_ms());
        let compare = |number: usize, entry| (positions[number], read[positions[number]].is_string(entry, now_ms));
        Ok(read_entries(&self.route.store, &places, compare).await?.into_iter().flatten().collect())
    }

    /// A stream takes several commands, so it is read again to find a change. `--follow` finds it anyway.
    async fn check_streams(&mut self, keys: &[(&[u8], Option<Type>)], read: &[Content]) -> Result<(), Failure> {
        let is_due =
            |(key, content): &(&(_, _), &Content)| key.1 == Some(Type::Stream) && matches!(content, Content::Whole(_));
        let (keys, firsts): (Vec<_>, Vec<_>) = keys.iter().zip(read).filter(is_due).filter(|_| !self.follows()).unzip();
        for (((key, _), first), again) in
            keys.iter().zip(firsts).zip(contents(&mut self.redis, &keys, Expiring::None).await?)
        {
            let has_expired =
                matches!((first, &again), (Content::Whole(record), Content::Absent) if record.expires_at_ms.is_some());
            if !first.equals(&again) && !has_expired {
                self.importer.altered(key, Alteration::ChangedWhileRead)?;
            }
        }
        Ok(())
    }

    /// Compares a large collection with its copy. Deadlines are never exactly equal, so no digest can cover them.
    async fn are_equal(&mut self, mut own: Walk<'_>, mut copy: Walk<'_>, expiring: Expiring) -> Result<bool, Failure> {
        let mut store = &self.route.store;
        if expiring == Expiring::None {
            let (own, copy) = tokio::try_join!(own.finish(&mut self.redis), copy.finish(&mut store))?;
            return Ok(own.digest == copy.digest
                && !copy.has_deadlines
                && are_near(own.expires_at_ms, copy.expires_at_ms));
        }
        let mut has_deadlines = false;
        while let Some(page) = own.next(&mut self.redis).await? {
            has_deadlines |= page.has_deadlines();
            if !copy.has_fields(&mut store, &page).await? {
                return Ok(false);
            }
        }
        own.expiring = if has_deadlines { expiring } else { Expiring::None };
        while let Some(page) = copy.next(&mut store).await? {
            if !own.has_fields(&mut self.redis, &page).await? {
                return Ok(false);
            }
        }
        Ok(are_near(own.expires_at_ms, copy.expires_at_ms))
    }

    async fn copy_large(&mut self, pair: Pair<'_>, kind: Type, mode: Mode) -> Result<(), Failure> {
        let (key, began) = (pair.key, Instant::now());
        let length = if let Shape::Sized(_, length) = pair.source { length } else { 0 };
        let (size, budget) = (measure(&mut self.redis, &[(key, length)]).await?[0], self.survey.budget());
        self.admit_read(key, size.bytes / length.max(1))?;
        let expiring = if kind == Type::Hash { self.survey.expiring(self.route.database) } else { Expiring::None };
        let mut walk = Walk::new(key, kind, size, budget, expiring);
        // The source also announces that a field has expired.
        if (mode == Mode::Compare || expiring != Expiring::None) && pair.is_alike(expiring) {
            let place = self.importer.place_of(key);
            let copy = Walk::new(&place, kind, size, Budget::UNBOUNDED, Expiring::ByEncoding);
            if Box::pin(self.are_equal(walk.clone(), copy, expiring)).await? {
                return Ok(());
            }
        }
        while let Some(record) = walk.next(&mut self.redis).await? {
            self.importer.add(None, record).await?;
        }
        let has_changed = match (walk.digest.members, walk.has_vanished) {
            (0, _) => {
                self.count_absent();
                return Ok(());
            }
            (_, true) => self.importer.drop_held(None).await.map(|()| walk.expires_at_ms.is_none())?,
            (_, false) => !self.follows() && walk.has_changed(&mut self.redis).await?,
        };
        if has_changed && !self.follows() {
            self.importer.altered(key, Alteration::ChangedWhileRead)?;
        }
        self.importer.release().await?;
        self.count_difference(walk.expires_at_ms);
        if mode == Mode::Changed && began.elapsed() > SLOW_COPY {
            let text = "is large, and is copied whole after each change. The last copy adds to the time for which the application stops";
            self.importer.warn(&format!("{} {text}", key_name(key)))?;
        }
        Ok(())
    }
}
