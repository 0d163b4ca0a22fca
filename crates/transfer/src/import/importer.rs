//! Turns records into writes, in their order and in bounded memory.
//!
//! Small keys wait for a group. A collection is held until its last record has come. If it outgrows one request, it is
//! *staged* under another key page by page, and then renamed. So a key never holds a part of a collection. If a record announces
//! more and none comes, the import fails.

use std::{collections::BTreeSet, mem, ops::Range, slice};

use api::write::TTL_MS_MAX;
use insidb_client::{Cache, Error, Keyspace, Reply, Store, Value, Values};
use terminal::failure::{Exit, Failure};
use terminal::output::Output;
use terminal::progress::Progress;

use super::{
    forecast::DryRun,
    guard::Guard,
    options::Options,
    plain::{self, Plain, script_refusal},
    tally::{Alteration, Reason, Tally},
    writes::{Unwritten, Writer},
};
use crate::entry::{
    Entry, Place,
    stream::{self, Rebuild},
};
use crate::records::{NAMED_MAX, Record, TOLERANCE_MS, Type, key_name, library_name};
use crate::{
    command::{PAGE_MEMBERS, STAGED_SUFFIX, bytes, request_bytes},
    entry::SECONDS_END,
    libraries, retries,
};

/// A group is sent when it reaches one of these bounds. `max_value_size` may lower the bytes.
const GROUP_KEYS: usize = 500;
const GROUP_WORDS: usize = 4_000;
const GROUP_BYTES: usize = 1 << 20;
/// Dates such as 20301231, and Unix times in seconds up to the year 2286. As milliseconds they are all in 1970.
const UNIX_SECONDS: Range<u64> = 10_000_000..SECONDS_END;

pub(super) struct Importer<'a, S> {
    pub(super) writer: Writer<'a, S>,
    pub(super) options: Options,
    out: &'a mut Output,
    pub(super) progress: Progress,
    /// How much of the source is read, and its whole size.
    pub(super) share: Option<(u64, u64)>,
    pub(super) tally: Tally,
    /// Why the last key was not written: for a reason, or else because it has expired.
    pub(super) dropped: Option<Option<Reason>>,
    /// The warnings so far. An import may meet the same key or database again.
    warned: BTreeSet<String>,
    value_bytes_max: Option<usize>,
    /// The Cache's count of evicted keys before the import.
    evicted_keys: Option<u64>,
    /// Whether each key is written once, and into the Cache, so that its usage shows what is lost.
    pub(super) is_in_cache_alone: bool,
    /// Set by the first group of a dry run.
    dry_run: Option<DryRun>,
    /// The dry run of the other store, and its last database.
    other_dry_run: Option<(DryRun, &'a Store<S>)>,
    group: Group,
    held: Option<Held>,
    /// The place and the name of the last record, if it has announced another one.
    unfinished: Option<(Place, String)>,
    /// The state of the held collection, if it is a stream.
    stream: Rebuild,
    /// Whether the tenant was asked if it may run scripts.
    has_probed: bool,
}

#[derive(Default)]
struct Group {
    entries: Vec<Entry>,
    /// The keys and the deadlines of fields.
    items: usize,
    words: usize,
    bytes: usize,
}

/// The collection of the last record.
struct Held {
    entry: Entry,
    kind: Type,
    /// The progress of its staging key, or 0.
    staged: u64,
    /// Whether it is counted as not imported, so that its further records are passed over.
    is_dropped: bool,
}

impl<'a, S: Keyspace> Importer<'a, S> {
    pub(super) fn new(store: &'a Store<S>, options: Options, out: &'a mut Output) -> Self {
        let tally = Tally { removed: (options.replace || options.follow).then_some(0), ..Tally::default() };
        let (progress, group) = (Progress::new(out.json), Group::default());
        let writer = Writer {
            store,
            only_missing: options.only_missing,
            overwritten: Some(0),
            guard: Guard(Vec::new()),
            is_frozen: false,
            plain: None,
        };
        let (share, value_bytes_max, evicted_keys, dry_run, held) = (None, None, None, None, None);
        Self {
            writer,
            options,
            out,
            progress,
            share,
            tally,
            dropped: None,
            warned: BTreeSet::new(),
            value_bytes_max,
            evicted_keys,
            is_in_cache_alone: S::DATABASE != Values::DATABASE,
            dry_run,
            other_dry_run: None,
            group,
            held,
            unfinished: None,
            stream: Rebuild::default(),
            has_probed: false,
        }
    }

    /// The node's `max_value_size`. The first call precedes all writes, and also notes the count of evicted keys.
    pub(super) async fn value_bytes_max(&mut self) -> usize {
        if self.value_bytes_max.is_none() {
            self.value_bytes_max = self.writer.value_bytes_max().await;
            if S::DATABASE != Values::DATABASE || self.writer.store.number().is_some() {
                self.note_evictions().await;
            }
        }
        *self.value_bytes_max.get_or_insert(usize::MAX)
    }

    async fn note_evictions(&mut self) {
        if self.evicted_keys.is_none() {
            self.evicted_keys = self.writer.evicted_keys().await;
        }
    }

    pub(super) async fn add(&mut self, place: Place, mut record: Record) -> Result<(), Failure> {
        let wrong = |cause: &str| Failure::usage(located(place, cause), "correct the line, and run the import again");
        if let Some(text) = record.library.take() {
            self.check_finished()?;
            let text = text.value().ok().filter(|_| record == Record::default());
            return self
                .add_library(bytes(&text.ok_or_else(|| wrong("`library` must be a text, and the only field"))?))
                .await;
        }
        if record.vanished {
            let is_announced = self.unfinished.take().is_some_and(|(_, name)| name == record.name());
            let Some(key) = self.held.as_ref().filter(|_| is_announced).map(|held| held.entry.key.clone()) else {
                return Err(wrong("`vanished` needs a line with the same key and `more` before it"));
            };
            self.drop_held(None).await?;
            self.held = None;
            return self.warn(&format!("{} was deleted during the export", key_name(bytes(&key))));
        }
        if !record.continues {
            self.check_finished()?;
            self.stream = Rebuild::default();
        }
        self.unfinished = record.more.then(|| (place, record.name()));
        let entry =
            Entry::new(place, &record, &self.options.prefix, &mut self.stream).map_err(|cause| wrong(&cause))?;
        if !record.continues && bytes(&entry.key).ends_with(STAGED_SUFFIX) {
            self.warn(&format!("{} has the name of an import's staging key, and may be replaced", entry.name()))?;
        }
        let value_bytes_max = self.value_bytes_max().await;
        let too_large = (entry.longest_bytes() > value_bytes_max).then_some(Reason::TooLarge);
        let too_large = too_large.or(self.stream.exceeds_bounds(value_bytes_max).then_some(Reason::StreamBounds));
        if record.continues {
            let held = self.held.as_mut().filter(|held| held.entry.key == entry.key && entry.kind == Some(held.kind));
            let held = held.ok_or_else(|| wrong("`continues` needs a line with the same key and type before it"))?;
            if !held.is_dropped {
                held.entry.append(entry);
                if too_large.is_some() {
                    self.drop_held(too_large).await?;
                }
            }
            return self.stage(false).await;
        }
        self.release().await?;
        let needs_scripts = (entry.kind.is_some() || self.options.only_missing) && !self.options.follow;
        if needs_scripts && !mem::replace(&mut self.has_probed, true) {
            // Without an answer, the write reports what is wrong.
            self.writer.plain = script_refusal(self.writer.store).await.ok().flatten().map(|_| Plain::new());
        }
        let reasons = [(record.is_leased, Reason::Leased), (bytes(&entry.key).is_empty(), Reason::EmptyKey)];
        let reason = too_large.or(reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason)));
        let is_dropped = reason.is_some() || entry.ttl_ms().is_none();
        if let Some(reason) = reason {
            self.leave_out(place, bytes(&entry.key), reason)?;
        } else if is_dropped {
            self.tally.in_seconds += u64::from(entry.expires_at_ms.is_some_and(|at| UNIX_SECONDS.contains(&at)));
            self.count_expired();
        }
        match entry.kind {
            Some(kind) => self.held = Some(Held { entry, kind, staged: 0, is_dropped }),
            None if is_dropped => {}
            None => self.push(entry).await?,
        }
        self.stage(false).await
    }

    /// Loads a library of functions. After a refusal the import goes on to its end, because the keys are of use without it.
    pub(super) async fn add_library(&mut self, text: &[u8]) -> Result<(), Failure> {
        let name = library_name(text);
        if !self.options.prefix.is_empty() {
            let hint = "To leave libraries out, give --match '*', or export with --database";
            return self.report_loss(&format!(
                "the {name} is not imported, because its functions would not know the prefix. {hint}"
            ));
        }
        if self.options.dry_run {
            let dry_run = self.take_dry_run().await?;
            self.dry_run.insert(dry_run).grow(if S::DATABASE == Cache::DATABASE { 0 } else { text.len() as u64 });
            self.tally.libraries.loaded += 1;
            return Ok(());
        }
        let load = libraries::load(text, !self.options.only_missing);
        let refusal = match retries::read(vec![load], self.writer.store).await.map(|mut replies| replies.remove(0)) {
            Ok(Reply::Error(error)) if error.starts_with("ERR Library '") && self.options.only_missing => return Ok(()),
            Ok(Reply::Error(error)) => error,
            Err(error) if error.refusal().is_some() => error.to_string(),
            loaded => return Ok(loaded.map(|_| self.tally.libraries.loaded += 1)?),
        };
        self.tally.libraries.refused += 1;
        self.warn(&format!("the {name} is not imported: {refusal}"))
    }

    /// Fails if the last record has announced another one.
    pub(super) fn check_finished(&self) -> Result<(), Failure> {
        let Some((place, name)) = &self.unfinished else { return Ok(()) };
        let cause = format!("the input is cut off after this line, so the {name} was left as it was");
        let hint = "the file is incomplete, or the command before the pipe has failed: export or extract again";
        Err(Failure::usage(located(*place, &cause), hint))
    }

    /// Gives up the collection of the last record: for a reason, or else because it has ended at the source.
    pub(super) async fn drop_held(&mut self, reason: Option<Reason>) -> Result<(), Failure> {
        let Some(held) = self.held.as_mut().filter(|held| !held.is_dropped) else { return Ok(()) };
        let (place, key, staged) = (held.entry.place, held.entry.key.clone(), mem::take(&mut held.staged));
        (held.is_dropped, held.entry.words) = (true, Vec::new());
        if staged > 0 {
            self.writer.unstage(&key).await.map_err(|error| unwritten(key_name(bytes(&key)), error))?;
        }
        match reason {
            Some(reason) => self.leave_out(place, bytes(&key), reason)?,
            None => self.count_expired(),
        }
        Ok(())
    }

    pub(super) fn count_expired(&mut self) {
        (self.tally.expired, self.dropped) = (self.tally.expired + 1, Some(None));
    }

    pub(super) fn leave_out(&mut self, place: Place, key: &[u8], reason: Reason) -> Result<(), Failure> {
        self.dropped = Some(Some(reason));
        *self.tally.left_out.entry(reason).or_default() += 1;
        if self.tally.left_out.values().sum::<u64>() > NAMED_MAX {
            return Ok(());
        }
        self.warn(&located(place, &format!("left out, {}: {}", reason.text(), key_name(key))))
    }

    /// Reports a key that may differ from the source's.
    pub(super) fn altered(&mut self, key: &[u8], cause: Alteration) -> Result<(), Failure> {
        let count = self.tally.altered.entry(cause).or_default();
        *count += 1;
        if *count > NAMED_MAX { Ok(()) } else { self.warn(&format!("{} {}", key_name(key), cause.text())) }
    }

    pub(super) fn warn(&mut self, text: &str) -> Result<(), Failure> {
        if !self.warned.insert(text.to_owned()) {
            return Ok(());
        }
        self.tell(&format!("warning: {text}"))
    }

    /// Says what was left out although nobody has asked for that, and makes the import fail at its end.
    pub(super) fn report_loss(&mut self, text: &str) -> Result<(), Failure> {
        self.tally.incomplete = true;
        self.warn(text)
    }

    pub(super) fn tell(&mut self, text: &str) -> Result<(), Failure> {
        Ok(self.progress.suspend(|| self.out.notice(text))?)
    }

    /// Writes all keys so far.
    pub(super) async fn flush(&mut self) -> Result<(), Failure> {
        self.release().await?;
        self.send().await
    }

    /// Forgets the keys that are not written yet, after a failure.
    pub(super) fn discard(&mut self) {
        (self.group, self.held) = (Group::default(), None);
    }

    /// Writes all keys so far, and sends the next ones to another database.
    pub(super) async fn turn_to(&mut self, store: &'a Store<S>, is_other_store: bool) -> Result<(), Failure> {
        self.flush().await?;
        let last = mem::replace(&mut self.writer.store, store);
        if is_other_store {
            let other = mem::replace(&mut self.other_dry_run, self.dry_run.take().map(|dry_run| (dry_run, last)));
            self.dry_run = other.map(|(dry_run, _)| dry_run);
            self.note_evictions().await;
        }
        Ok(())
    }

    /// The place of a key of the source.
    pub(super) fn place_of(&self, key: &[u8]) -> Vec<u8> {
        [self.options.prefix.as_bytes(), key].concat()
    }

    /// Removes the copies of these keys of the source. Returns how many were not about to expire.
    pub(super) async fn remove(&mut self, keys: &[Vec<u8>]) -> Result<u64, Failure> {
        let places = Vec::from_iter(keys.iter().map(|key| Value::from(self.place_of(key))));
        let (mut rest, mut lasting) = (&places[..], 0);
        while !rest.is_empty() && !self.options.dry_run {
            let group =
                rest.split_off(..page_words(rest.chunks(1).take(GROUP_KEYS), self.bytes_max())).unwrap_or_default();
            let removed = self.writer.remove(group.to_vec(), TOLERANCE_MS).await;
            lasting += removed.map_err(|error| unwritten(key_name(bytes(&group[0])), error))?;
        }
        *self.tally.removed.get_or_insert(0) += keys.len() as u64;
        Ok(lasting)
    }

    /// Writes what is left, unless reading has failed, and reports the counts.
    pub(super) async fn finish(mut self, read: Result<(), Failure>) -> Result<Exit, Failure> {
        let written = async {
            read?;
            self.check_finished()?;
            self.flush().await?;
            self.check_usage().await
        };
        if let Err(failure) = written.await {
            return Err(self.fail(failure).await);
        }
        self.tally.overwritten = self.writer.overwritten;
        if let count @ 1.. = self.tally.in_seconds {
            let cause = "`expires_at_ms` counts milliseconds, but seems to hold seconds or a date";
            self.report_loss(&format!("{count} keys expired in 1970: {cause}"))?;
        }
        self.tally.warnings().iter().try_for_each(|warning| self.warn(warning))?;
        if self.tally.keys > 0 {
            self.warn_of_root().await?;
        }
        drop(self.progress);
        self.out.json_or_line(&self.tally, &self.tally.line())?;
        Ok(if self.tally.is_complete() { Exit::Done } else { Exit::Negative })
    }

    pub(super) async fn warn_of_root(&mut self) -> Result<(), Failure> {
        // Only the root key has no quota.
        if self.writer.store.usage().await.is_ok_and(|(_, quota)| quota.is_none()) {
            self.warn("this import writes the root key's own data, which no tenant sees. For an application, use its API key or password")?;
        }
        Ok(())
    }

    /// Removes a staged collection, and adds the count to the failure.
    async fn fail(self, failure: Failure) -> Failure {
        if let Some(held) = self.held.filter(|held| held.staged > 0) {
            // If this fails too, the staged key expires.
            drop(self.writer.unstage(&held.entry.key).await);
        }
        drop(self.progress);
        let count =
            format!("{} keys were imported before the error", if self.options.dry_run { 0 } else { self.tally.keys });
        match failure {
            Failure::Unserved { message, hint, exit } => {
                Failure::Unserved { message: format!("{message}; {count}"), hint, exit }
            }
            Failure::NotReady(message, hint) => Failure::NotReady(format!("{message}; {count}"), hint),
            // The SDK's error keeps its code for `--json`.
            failure => {
                let is_open = matches!(failure, Failure::Client(Error::OutcomeUnknown { .. }));
                let more = if is_open { ", and the last request may have imported more" } else { "" };
                drop(self.out.notice(&format!("{count}{more}. The import can be run again")));
                failure
            }
        }
    }

    async fn push(&mut self, entry: Entry) -> Result<(), Failure> {
        let (Group { items, words, bytes, .. }, added_bytes) = (&self.group, entry.request_bytes());
        let is_full = items + entry.expiring >= self.items_max()
            || *words >= GROUP_WORDS
            || bytes + added_bytes > self.bytes_max();
        if is_full {
            self.send().await?;
        }
        (self.group.words, self.group.bytes) = (self.group.words + entry.words.len(), self.group.bytes + added_bytes);
        self.group.items += 1 + entry.expiring;
        self.group.entries.push(entry);
        Ok(())
    }

    /// The most keys in a group, and the most commands in a page of a stream. A script's time is limited.
    fn items_max(&self) -> usize {
        if self.writer.plain.is_some() { plain::ITEMS_MAX } else { GROUP_KEYS }
    }

    fn bytes_max(&self) -> usize {
        self.value_bytes_max.map_or(GROUP_BYTES, |bytes| bytes.min(GROUP_BYTES))
    }

    /// Writes the group. If it is refused, writes its keys one by one to find the one at fault.
    async fn send(&mut self) -> Result<(), Failure> {
        let entries = mem::take(&mut self.group).entries;
        let Some(first) = entries.first() else { return Ok(()) };
        match self.write(&entries).await {
            Err(Unwritten::Refused { .. }) if entries.len() > 1 => {
                for entry in &entries {
                    self.write(slice::from_ref(entry)).await.map_err(|error| unwritten(entry.name(), error))?;
                }
                Ok(())
            }
            written => written.map_err(|error| unwritten(first.name(), error)),
        }
    }

    async fn write(&mut self, entries: &[Entry]) -> Result<(), Unwritten> {
        let were_set = if self.options.dry_run {
            let may_write =
                |entry: &Entry| self.options.writable.iter().any(|it| bytes(&entry.key).starts_with(it.as_bytes()));
            if !entries.iter().all(may_write) {
                return Err(Unwritten::refused("NOPERM the rights of this API key do not allow writing that key"));
            }
            let value_bytes_max = self.value_bytes_max().await;
            let dry_run = self.take_dry_run().await?;
            self.dry_run.insert(dry_run).write(entries, value_bytes_max, &mut self.writer).await?
        } else {
            self.writer.set_all(entries).await?
        };
        entries.iter().zip(were_set).for_each(|(entry, was_set)| self.count(entry, was_set));
        self.show_progress();
        Ok(())
    }

    async fn take_dry_run(&mut self) -> Result<DryRun, Error> {
        match self.dry_run.take() {
            Some(dry_run) => Ok(dry_run),
            None => DryRun::start(self.writer.store).await,
        }
    }

    fn count(&mut self, entry: &Entry, was_set: bool) {
        if was_set {
            (self.tally.keys, self.tally.bytes) = (self.tally.keys + 1, self.tally.bytes + entry.usage_bytes);
            self.tally.shortened += u64::from(entry.ttl_ms().flatten().is_some_and(|ttl_ms| ttl_ms > TTL_MS_MAX));
        } else {
            self.tally.existing += 1;
        }
    }

    fn show_progress(&self) {
        if !self.options.follow {
            self.progress.show_share(self.share, format!("{} keys", self.tally.keys));
        }
    }

    /// Stages the held collection's members while they exceed one request. With `all`, it stages the rest too.
    async fn stage(&mut self, all: bool) -> Result<(), Failure> {
        let (bytes_max, key_bytes_max) = (self.bytes_max(), self.value_bytes_max.unwrap_or(usize::MAX));
        let commands_max = self.items_max();
        while let Some(held) = self.held.as_mut().filter(|held| !held.is_dropped && !held.entry.words.is_empty()) {
            let (words, bytes_max) = (&held.entry.words, bytes_max / held.entry.weight());
            let members_max = if held.entry.expiring > 0 { commands_max } else { PAGE_MEMBERS as usize };
            let count = match held.kind {
                Type::Stream => page_words(stream::commands(words).take(commands_max), bytes_max),
                kind => page_words(words.chunks(kind.words()).take(members_max), bytes_max),
            };
            if count == words.len() && !all {
                break;
            }
            let page = held.entry.take_page(count);
            if bytes(&held.entry.key).len() + STAGED_SUFFIX.len() > key_bytes_max {
                return self.drop_held(Some(Reason::TooLarge)).await;
            }
            if self.options.dry_run {
                held.entry.is_staged = true;
                continue;
            }
            // The keys before it come first, so that an error leaves no gap.
            self.send().await?;
            let held = self.held.as_mut().expect("sending a group leaves it");
            if held.staged == 0 && self.options.only_missing {
                let exists = self.writer.exists(&held.entry.key).await;
                if exists.map_err(|error| unwritten(held.entry.name(), error))? {
                    (held.is_dropped, self.tally.existing) = (true, self.tally.existing + 1);
                    break;
                }
            }
            let staged = self.writer.stage(&held.entry, held.staged, page).await;
            held.staged = staged.map_err(|error| unwritten(held.entry.name(), error))?;
            self.show_progress();
        }
        Ok(())
    }

    /// Writes the held collection, which is complete.
    pub(super) async fn release(&mut self) -> Result<(), Failure> {
        // All fields of a hash may have expired.
        if self.held.as_ref().is_some_and(|held| held.kind == Type::Hash && held.entry.members == 0) {
            self.drop_held(None).await?;
        }
        if let Some(small) = self.held.take_if(|held| held.staged == 0 && !held.is_dropped) {
            return self.push(small.entry).await;
        }
        self.stage(true).await?;
        if let Some(Held { entry, staged, is_dropped: false, .. }) = &self.held {
            let was_set = self.writer.publish(entry, *staged).await;
            let was_set = was_set.map_err(|error| unwritten(entry.name(), error))?;
            let held = self.held.take().expect("it was matched above");
            self.count(&held.entry, was_set);
        }
        self.held = None;
        Ok(())
    }

    /// Of the forecasts for two stores, the first is kept, unless only the second does not fit.
    async fn end_dry_run(&mut self) -> Result<(), Failure> {
        let forecast = self.take_dry_run().await?.finish(&self.writer).await;
        let forecast = forecast.map_err(|error| unwritten("the existing keys".to_owned(), error))?;
        self.tally.forecast =
            self.tally.forecast.take().filter(|earlier| !earlier.fits || forecast.fits).or(Some(forecast));
        Ok(())
    }

    /// Completes the forecast of a dry run, or checks that the Cache has kept its keys.
    async fn check_usage(&mut self) -> Result<(), Failure> {
        if self.options.dry_run {
            self.end_dry_run().await?;
            if let Some((dry_run, store)) = self.other_dry_run.take() {
                (self.dry_run, self.writer.store) = (Some(dry_run), store);
                self.end_dry_run().await?;
            }
        } else if S::DATABASE != Values::DATABASE || self.evicted_keys.is_some() {
            let (bytes, evicted_keys) = (self.tally.bytes, self.writer.evicted_keys().await);
            if let Some(count @ 1..) = evicted_keys.zip(self.evicted_keys).map(|(now, then)| now.saturating_sub(then)) {
                self.report_loss(&format!("{count} keys were evicted from the Cache during the import"))?;
                self.tally.equal = self.tally.equal.map(|_| false);
            } else if self.is_in_cache_alone
                && let Ok((used_bytes, _)) = self.writer.store.usage().await
                && used_bytes < bytes
            {
                self.warn(&format!(
                    "the Cache holds {used_bytes} of the {bytes} imported bytes: keys were evicted, or have expired"
                ))?;
            }
        }
        Ok(())
    }
}

/// The number of words of the members that fit into one request. The first always does.
fn page_words<'w>(members: impl Iterator<Item = &'w [Value]>, bytes_max: usize) -> usize {
    let mut page_bytes = 0;
    let fitting = members.enumerate().take_while(|(index, member)| {
        page_bytes += request_bytes(member);
        *index == 0 || page_bytes <= bytes_max
    });
    fitting.map(|(_, member)| member.len()).sum()
}

fn unwritten(name: String, error: Unwritten) -> Failure {
    match error {
        Unwritten::Failed(failure) => failure,
        Unwritten::Refused { cause, hint } => Failure::Unserved {
            message: format!("{name}: {cause}"),
            hint: hint.map(str::to_owned),
            exit: Exit::Refused,
        },
    }
}

/// Begins a message with its place in the file, if it has one.
fn located(place: Place, text: &str) -> String {
    place.map_or_else(|| text.to_owned(), |(unit, number)| format!("{unit} {number}: {text}"))
}
