//! A dry run: applies the limits of a write to each key, in the import's order, and writes nothing.
//!
//! | limit | where a dry run meets it |
//! | --- | --- |
//! | an empty key, `max_value_size`, a score's range, a time to live | the importer checks them in every import |
//! | the API key's rights | the importer checks them before each group |
//! | the bytes of one command | [`DryRun::write`] |
//! | the quota's bytes, at every step | [`DryRun::write`] |
//! | the members of large collections, at every step | [`DryRun::finish`] |
//!
//! A node does not tell a tenant its free disk space, or how much of `cache_bytes_max` is free.

use insidb_client::{Error, Keyspace, Reply, Store, Value};
use serde::Serialize;
use state::bounds::{INLINE_BYTES_MAX, MEMBERS_MAX_LEAST, QUOTA_BYTES_PER_MEMBER};

use super::writes::{Unwritten, Writer, script_bytes, unexpected};
use crate::command::{STAGED_SUFFIX, bytes, command};
use crate::entry::Entry;
use crate::listing::{Listing, key_of};
use crate::{members::read_commands, records::Type, reply, server::Server};

/// The usage that an import would cause.
#[derive(Serialize)]
pub(super) struct Forecast {
    usage_bytes: u64,
    /// An upper bound on the usage during the import.
    peak_bytes: u64,
    quota_bytes: Option<u64>,
    /// Present if the members of large collections may reach their limit, and were therefore counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    members: Option<Members>,
    pub(super) fits: bool,
}

#[derive(Clone, Copy, Serialize)]
struct Members {
    peak: u64,
    max: u64,
    /// Whether the existing ones are included. An API key that may read only some prefixes cannot count them.
    #[serde(skip)]
    is_exact: bool,
}

impl Forecast {
    pub(super) fn line(&self) -> String {
        let Self { peak_bytes, quota_bytes: Some(quota), members, fits, .. } = self else {
            return "there is no quota".to_owned();
        };
        let verdict = if *fits { "suffices" } else { "does not suffice" };
        let members = members.filter(|members| members.peak > members.max).map(|Members { peak, max, .. }| {
            let needed_bytes = peak * QUOTA_BYTES_PER_MEMBER;
            format!(", and {peak} of {max} members of large collections, which need a quota of {needed_bytes} bytes")
        });
        format!("the quota {verdict}: up to {peak_bytes} of {quota} bytes would be used{}", members.unwrap_or_default())
    }

    pub(super) fn warning(&self) -> Option<&'static str> {
        let text =
            "the API key may not list all keys, so existing collections were not counted against the limit on members";
        self.members.is_some_and(|members| !members.is_exact).then_some(text)
    }
}

pub(super) struct DryRun {
    /// The usage before the import.
    used_bytes: u64,
    quota_bytes: Option<u64>,
    usage_bytes: u64,
    /// The highest usage that a request has grown to. A request that does not grow the usage is accepted above the quota.
    grown_bytes: u64,
    /// The change in the members of large collections so far, and its highest value after a write that added some.
    added_members: i64,
    peak_members: Option<i64>,
}

impl DryRun {
    pub(super) async fn start<S: Keyspace>(store: &Store<S>) -> Result<Self, Error> {
        let (used_bytes, quota_bytes) = store.usage().await?;
        Ok(Self {
            used_bytes,
            quota_bytes,
            usage_bytes: used_bytes,
            grown_bytes: 0,
            added_members: 0,
            peak_members: None,
        })
    }

    /// Accounts for a group, as [`Writer::set_all`] would write it. Returns for each key whether it would be set.
    pub(super) async fn write<S: Keyspace>(
        &mut self,
        entries: &[Entry],
        value_bytes_max: usize,
        writer: &mut Writer<'_, S>,
    ) -> Result<Vec<bool>, Unwritten> {
        let existing = measure(&Vec::from_iter(entries.iter().map(|entry| entry.key.clone())), writer.store).await?;
        let were_set: Vec<_> = existing.iter().map(|old| old.bytes == 0 || !writer.only_missing).collect();
        let set = || entries.iter().zip(&existing).zip(&were_set).filter(|(_, is_set)| **is_set).map(|(pair, _)| pair);
        if set().any(|(entry, _)| entry.command_bytes(script_bytes) > value_bytes_max.saturating_mul(3)) {
            let cause =
                "the key and a member together are too large for a command, which carries three times max_value_size";
            return Err(Unwritten::refused(cause));
        }
        let mut request_start_bytes = self.usage_bytes;
        for (entry, old) in set() {
            if entry.is_staged {
                // It has requests of its own, and the key's old content stays until the last.
                self.end_request(request_start_bytes);
                let staged_bytes = self.usage_bytes + entry.usage_bytes + STAGED_SUFFIX.len() as u64;
                self.grown_bytes = self.grown_bytes.max(staged_bytes);
            }
            self.usage_bytes = (self.usage_bytes + entry.usage_bytes).saturating_sub(old.bytes);
            if entry.is_staged {
                request_start_bytes = self.usage_bytes;
            }
            if entry.packed_bytes > INLINE_BYTES_MAX || entry.expiring > 0 {
                self.added_members += entry.members.cast_signed();
                self.peak_members = self.peak_members.max(Some(self.added_members));
            }
            self.added_members -= old.members.cast_signed();
            writer.count_overwritten(u64::from(old.bytes > 0));
        }
        self.end_request(request_start_bytes);
        Ok(were_set)
    }

    /// Accounts for a request that adds at most these bytes.
    pub(super) fn grow(&mut self, bytes: u64) {
        self.usage_bytes += bytes;
        self.end_request(self.usage_bytes - bytes);
    }

    fn end_request(&mut self, start_bytes: u64) {
        if self.usage_bytes > start_bytes {
            self.grown_bytes = self.grown_bytes.max(self.usage_bytes);
        }
    }

    pub(super) async fn finish<S: Keyspace>(self, writer: &Writer<'_, S>) -> Result<Forecast, Unwritten> {
        let Self { used_bytes, quota_bytes, usage_bytes, grown_bytes, peak_members, .. } = self;
        let mut members = None;
        if let (Some(quota_bytes), Some(added)) = (quota_bytes, peak_members) {
            let max = (quota_bytes / QUOTA_BYTES_PER_MEMBER).max(MEMBERS_MAX_LEAST);
            // A member uses at least one byte, so most imports need not count the existing ones.
            if used_bytes.saturating_add_signed(added) > max {
                let existing = existing_members(writer).await?;
                let peak = existing.unwrap_or(0).saturating_add_signed(added);
                members = Some(Members { peak, max, is_exact: existing.is_some() });
            }
        }
        let fits = quota_bytes.is_none_or(|quota_bytes| grown_bytes <= quota_bytes)
            && members.is_none_or(|members| members.peak <= members.max);
        Ok(Forecast { usage_bytes, peak_bytes: grown_bytes.max(usage_bytes), quota_bytes, members, fits })
    }
}

/// The members of all large collections in the store. `None` if the API key may not list all keys.
async fn existing_members<S: Keyspace>(writer: &Writer<'_, S>) -> Result<Option<u64>, Unwritten> {
    let (mut listing, mut members) = (Listing::of_keys(""), 0);
    loop {
        let entries = match listing.next(writer.store).await {
            Err(Error::Refused(refusal)) if refusal.status == 403 => return Ok(None),
            entries => entries?,
        };
        let Some(entries) = entries else { return Ok(Some(members)) };
        let keys = Vec::from_iter(entries.into_iter().filter(|entry| entry.kind.is_some()).map(key_of));
        members += measure(&keys, writer.store).await?.iter().map(|size| size.members).sum::<u64>();
    }
}

/// The usage of a key, which is 0 if it does not exist.
struct Size {
    bytes: u64,
    /// The members that count against the limit on members, which are those of a large collection.
    members: u64,
}

async fn measure<S: Keyspace>(keys: &[Value], mut store: &Store<S>) -> Result<Vec<Size>, Unwritten> {
    let reads = |key| ["MEMORY USAGE", "TYPE", "OBJECT ENCODING"].map(|name| command(name, bytes(key), &[]));
    let replies = store.ask_all(keys.iter().flat_map(reads).collect()).await?;
    let (mut sizes, mut large, mut lengths) = (Vec::new(), Vec::new(), Vec::new());
    for (key, [usage, kind, encoding]) in keys.iter().zip(replies.as_chunks().0) {
        if let Reply::Error(_) = usage {
            return Err(unexpected(usage.clone()));
        }
        let kind = reply::bytes(kind).and_then(|name| Type::named(str::from_utf8(name).ok()?));
        if kind.is_some() && reply::bytes(encoding) != Some(b"listpack") {
            large.push(sizes.len());
            lengths.push(command(read_commands(kind).0, bytes(key), &[]));
        }
        sizes.push(Size { bytes: reply::number(usage).unwrap_or(0), members: 0 });
    }
    for (at, length) in large.into_iter().zip(store.ask_all(lengths).await?) {
        sizes[at].members = reply::number(&length).ok_or_else(|| unexpected(length))?;
    }
    Ok(sizes)
}
