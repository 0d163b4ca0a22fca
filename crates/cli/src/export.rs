//! `insic export`: prints all of an API key's data in a store.

use clap::Args;
use insidb_client::{
    Keyspace, Reply, Store,
    many::{Entry, Iterate},
};

use crate::failure::{Exit, Failure};
use crate::members::Pages;
use crate::output::Output;
use crate::records::{Printer, Record, Type, unix_ms};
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

/// The values of a page are a consistent snapshot, but the whole export is not.
pub(crate) async fn export<S: Keyspace>(export: Export, store: &Store<S>, out: &mut Output) -> Result<Exit, Failure> {
    let (mut request, Export { prefix, mut printer }) = (Iterate::default(), export);
    (request.prefix, request.limit, request.types) = (Some(prefix), Some(PAGE_ENTRIES), Some("all".to_owned()));
    loop {
        let page = store.page(request.clone()).await?.value;
        let (now_ms, mut collections) = (unix_ms(), Vec::new());
        for Entry { key, key_base64, value, value_base64, kind, length, size, ttl_ms, .. } in page.entries {
            let expires_at_ms = ttl_ms.map(|left_ms| now_ms.saturating_add(left_ms));
            let record = Record { key, key_base64, value, value_base64, expires_at_ms, ..Record::default() };
            let Some(kind) = kind else {
                printer.print(&record, out)?;
                continue;
            };
            let unknown = || failed(format!("a key has the type {kind}: export it with a newer insic"));
            let member_bytes = size.unwrap_or(0) / length.unwrap_or(1).max(1);
            let pages =
                Pages::new(record.key().map_err(failed)?, Type::named(&kind).ok_or_else(unknown)?, member_bytes);
            collections.push((record, pages));
        }
        for group in collections.chunks(GROUP_KEYS) {
            let firsts = read(group.iter().map(|(_, pages)| pages.command(0)).collect(), store).await?;
            for (collection, first) in group.iter().zip(firsts) {
                print_collection(collection, first, store, &mut printer, out).await?;
            }
        }
        out.flush()?;
        if page.next.is_none() && page.next_base64.is_none() {
            return printer.finish(out);
        }
        (request.after, request.after_base64) = (page.next, page.next_base64);
    }
}

/// Prints a line for each page. A collection that has been deleted since it was listed is left out.
async fn print_collection<S: Keyspace>(
    (record, pages): &(Record, Pages),
    mut reply: Reply,
    store: &Store<S>,
    printer: &mut Printer,
    out: &mut Output,
) -> Result<(), Failure> {
    let (mut from, mut continues) = (0, false);
    loop {
        let (members, next) = pages.parse(from, &reply).ok_or_else(|| unexported(record, &reply))?;
        if !members.is_empty() {
            let (kind, members) = (Some(pages.kind), Some(members));
            printer.print(&Record { kind, members, continues, ..record.clone() }, out)?;
            continues = true;
        }
        let Some(next) = next else { return Ok(()) };
        (from, reply) = (next, read(vec![pages.command(next)], store).await?.remove(0));
    }
}

fn failed(message: String) -> Failure {
    Failure::Unserved { message, hint: None, exit: Exit::Refused }
}

fn unexported(record: &Record, reply: &Reply) -> Failure {
    let cause = if let Reply::Error(error) = reply { error } else { "the reply has an unexpected form" };
    failed(format!("the export ends at the key {:?}: {cause}", record.key_base64.as_ref().unwrap_or(&record.key)))
}
