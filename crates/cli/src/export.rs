//! `insic export`: prints all of an API key's data in a store.
//!
//! An export of several requests is not a snapshot, so it compares revisions. A collection of several pages is listed again
//! after its last page, and all keys are listed again at the end.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use clap::Args;
use insidb_client::{
    Client, Keyspace, Reply, Store,
    account::{Limits, MaxLimits},
    many::{Entry, Iterate, Page},
};

use crate::failure::{Exit, Failure};
use crate::members::Pages;
use crate::output::Output;
use crate::records::{NAMED_MAX, Printer, Record, Type, unix_ms};
use crate::retries::read;

/// How many entries are asked for at once.
const PAGE_ENTRIES: u64 = 1_000;
/// The most collections whose first lines are read with one request.
const GROUP_KEYS: usize = 16;

#[derive(Args)]
pub(crate) struct Export {
    /// Export only keys that begin with this text
    #[arg(default_value = "", hide_default_value = true, allow_hyphen_values = true)]
    prefix: String,
    #[command(flatten)]
    printer: Printer,
}

/// A collection as it was listed.
struct Listed {
    record: Record,
    revision: u64,
    pages: Pages,
}

pub(crate) async fn export<S: Keyspace>(export: Export, store: &Store<S>, out: &mut Output) -> Result<Exit, Failure> {
    let Export { prefix, mut printer } = export;
    let (mut listing, mut is_snapshot, mut changed) = (Listing::new(&prefix, true), true, 0);
    while let Some(entries) = listing.next(store).await? {
        let (now_ms, mut collections) = (unix_ms(), Vec::new());
        for Entry { key, key_base64, value, value_base64, kind, length, size, revision, ttl_ms, .. } in entries {
            let expires_at_ms = ttl_ms.map(|left_ms| now_ms.saturating_add(left_ms));
            let record = Record { key, key_base64, value, value_base64, expires_at_ms, ..Record::default() };
            let Some(kind) = kind else {
                printer.print(record, out)?;
                continue;
            };
            let unknown = || failed(format!("a key has the type {kind}: export it with a newer insic"));
            let member_bytes = size.unwrap_or(0) / length.unwrap_or(1).max(1);
            let pages =
                Pages::new(record.key().map_err(failed)?, Type::named(&kind).ok_or_else(unknown)?, member_bytes);
            collections.push(Listed { record, revision, pages });
        }
        for group in collections.chunks_mut(GROUP_KEYS) {
            let firsts = read(group.iter().filter_map(|listed| listed.pages.command()).collect(), store).await?;
            for (collection, first) in group.iter_mut().zip(firsts) {
                let printed = print_collection(collection, first, store, &mut printer, out).await;
                let is_consistent = printed.inspect_err(|_| printer.break_off(out))?;
                printer.end_key(out)?;
                if is_consistent {
                    continue;
                }
                changed += 1;
                if changed <= NAMED_MAX {
                    let name = collection.record.name();
                    out.notice(&format!("warning: {name} changed while being read, and may lack or repeat members"))?;
                }
            }
        }
        out.flush()?;
        is_snapshot &= collections.is_empty() && listing.request.is_none();
    }
    if changed > 0 || (!is_snapshot && listing.digest != Listing::new(&prefix, false).digest(store).await?) {
        out.notice(
            "warning: keys changed during the export, which may lack some changes. For a consistent copy, stop the writers, \
             or use `insic backup extract`",
        )?;
    }
    printer.finish(out)
}

/// Warns that these databases have keys too.
pub(crate) fn mention_databases(numbers: impl IntoIterator<Item = u8>, out: &mut Output) -> Result<(), Failure> {
    let Some(all) = numbers.into_iter().map(|it| it.to_string()).reduce(|all, number| format!("{all}, {number}"))
    else {
        return Ok(());
    };
    Ok(out.notice(&format!(
        "warning: these databases have keys that are not in this output: {all}. Get each with --database"
    ))?)
}

/// The databases with keys that neither `insic export` nor `insic cache export` prints. Empty if the node does not tell.
pub(crate) async fn further_databases(client: &Client) -> Vec<u8> {
    let Ok(Limits { max_limits: limits @ MaxLimits { databases: Some(_), .. }, .. }) = client.all_limits().await else {
        return Vec::new();
    };
    let replies = read(vec![vec!["INFO".into(), "keyspace".into()]], &client.values()).await;
    let Ok([Reply::Bytes(info)]) = replies.as_deref() else { return Vec::new() };
    let is_home = |number: u8| number == u8::from(limits.layout().1.iter().any(|in_cache| in_cache == number));
    let number = |line: &str| line.strip_prefix("db")?.split_once(':')?.0.parse().ok();
    String::from_utf8_lossy(info).lines().filter_map(number).filter(|number| !is_home(*number)).collect()
}

/// The keys with a prefix, page by page.
struct Listing {
    /// `None` after the last page.
    request: Option<Iterate>,
    /// A hash of the keys so far, with their revisions. It omits keys that expire, since those end without any writer.
    digest: u64,
}

impl Listing {
    fn new(prefix: &str, has_values: bool) -> Self {
        let mut request = all_types();
        (request.prefix, request.limit) = (Some(prefix.to_owned()), Some(PAGE_ENTRIES));
        request.values = (!has_values).then_some(false);
        Self { request: Some(request), digest: 0 }
    }

    async fn next<S: Keyspace>(&mut self, store: &Store<S>) -> Result<Option<Vec<Entry>>, Failure> {
        let Some(mut request) = self.request.take() else { return Ok(None) };
        let Page { entries, next, next_base64, .. } = store.page(request.clone()).await?.value;
        if next.is_some() || next_base64.is_some() {
            (request.after, request.after_base64) = (next, next_base64);
            self.request = Some(request);
        }
        for Entry { key, key_base64, revision, .. } in entries.iter().filter(|entry| entry.ttl_ms.is_none()) {
            self.digest =
                BuildHasherDefault::<DefaultHasher>::default().hash_one((self.digest, key, key_base64, revision));
        }
        Ok(Some(entries))
    }

    async fn digest<S: Keyspace>(mut self, store: &Store<S>) -> Result<u64, Failure> {
        while self.next(store).await?.is_some() {}
        Ok(self.digest)
    }
}

fn all_types() -> Iterate {
    let mut request = Iterate::default();
    request.types = Some("all".to_owned());
    request
}

/// Prints a line for each page. Returns false if the lines may not be one state of the collection. A collection that has been
/// deleted since it was listed is left out, or taken back.
async fn print_collection<S: Keyspace>(
    Listed { record, revision, pages }: &mut Listed,
    mut reply: Reply,
    store: &Store<S>,
    printer: &mut Printer,
    out: &mut Output,
) -> Result<bool, Failure> {
    let mut continues = false;
    loop {
        if matches!(&reply, Reply::Error(error) if error.starts_with("WRONGTYPE")) {
            break;
        }
        let members = pages.advance(&reply).ok_or_else(|| unexported(record, &reply))?;
        if !members.is_empty() {
            let (kind, members) = (Some(pages.kind), Some(members));
            printer.print(Record { kind, members, continues, ..record.clone() }, out)?;
            continues = true;
        }
        match pages.command() {
            Some(command) => reply = read(vec![command], store).await?.remove(0),
            None if pages.read == 1 => return Ok(true),
            None => match present_revision(record, store).await? {
                Some(present) => return Ok(present == *revision),
                None => break,
            },
        }
    }
    printer.retract(out)?;
    Ok(false)
}

/// The revision of the record's key, if it exists.
async fn present_revision<S: Keyspace>(record: &Record, store: &Store<S>) -> Result<Option<u64>, Failure> {
    let mut request = all_types();
    request.prefix = record.key_base64.is_none().then(|| record.key.clone());
    (request.prefix_base64, request.limit, request.values) = (record.key_base64.clone(), Some(1), Some(false));
    let entries = store.page(request).await?.value.entries;
    let own = entries.first().filter(|entry| (&entry.key, &entry.key_base64) == (&record.key, &record.key_base64));
    Ok(own.map(|entry| entry.revision))
}

fn failed(message: String) -> Failure {
    Failure::Unserved { message, hint: None, exit: Exit::Refused }
}

fn unexported(record: &Record, reply: &Reply) -> Failure {
    let cause = if let Reply::Error(error) = reply { error } else { "the reply has an unexpected form" };
    failed(format!("the export ends at the {}: {cause}", record.name()))
}
