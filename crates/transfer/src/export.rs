//! `insic export`: prints all of an API key's data in a store, or writes it into a Redis server.
//!
//! An export of several requests is not a snapshot, so it compares revisions. A collection of several pages is listed again
//! after its last page, and all keys are listed again at the end.

mod reader;
mod target;
mod transfer;
mod versions;

use clap::Args;
use insidb_client::{
    Client, Keyspace, Store, Values,
    account::{Limits, MaxLimits},
};
use terminal::failure::{Exit, Failure};
use terminal::output::Output;

use self::{reader::send, transfer::Transfer};
use crate::libraries;
use crate::records::Printer;
use crate::remote::{Address, Info, Side, TargetTls};
use crate::retries::read;

/// The arguments of `insic export`.
#[derive(Args)]
pub struct Export {
    /// Export only keys that begin with this text
    #[arg(default_value = "", hide_default_value = true, allow_hyphen_values = true)]
    prefix: String,
    #[command(flatten)]
    printer: Printer,
    /// Write the keys into a Redis or Valkey, such as redis://host:6379/0. The password may be in REDISCLI_AUTH
    #[arg(long, value_name = "URL", conflicts_with = "format")]
    to: Option<String>,
    #[command(flatten)]
    transfer: Transfer,
    #[command(flatten)]
    tls: TargetTls,
}

/// Copies `store`, or all databases of `client`, to `out` or into a Redis server.
///
/// # Errors
/// If either side fails or refuses. A collection that is cut off in the output makes its import fail.
pub async fn export<S: Keyspace>(
    export: Export,
    (client, store): (&Client, &Store<S>),
    out: &mut Output,
) -> Result<Exit, Failure> {
    let Export { prefix, printer, to, transfer, tls } = export;
    let is_default = S::DATABASE == Values::DATABASE && !transfer.all_databases;
    let exit = match to {
        Some(url) => {
            let target = (Address::parse(&url, Side::Target)?, tls.into());
            Box::pin(transfer.run(&prefix, (client, store), target, out)).await?
        }
        None => print(&prefix, store, printer, out).await?,
    };
    if is_default {
        mention_databases(further_databases(client).await, out)?;
    }
    Ok(exit)
}

async fn print<S: Keyspace>(
    prefix: &str,
    store: &Store<S>,
    mut printer: Printer,
    out: &mut Output,
) -> Result<Exit, Failure> {
    let printed = async {
        let versions = send(prefix, store, &mut printer, out).await?;
        if prefix.is_empty() && S::DATABASE == Values::DATABASE {
            libraries::of_tenant(store, out).await?.iter().try_for_each(|text| printer.print_library(text, out))?;
        }
        if versions.is_snapshot { Ok(None) } else { versions.warning(prefix, store).await }
    };
    if let Some(warning) = printed.await.inspect_err(|_| printer.break_off(out))? {
        out.warn(&warning)?;
    }
    printer.finish(out)
}

/// Warns that these databases have keys too.
pub fn mention_databases(numbers: impl IntoIterator<Item = u8>, out: &mut Output) -> Result<(), Failure> {
    let Some(all) = numbers.into_iter().map(|it| it.to_string()).reduce(|all, number| format!("{all}, {number}"))
    else {
        return Ok(());
    };
    Ok(out.warn(&format!(
        "these databases have keys that are not in this output: {all}. Get each with --database, or give --all-databases with --to"
    ))?)
}

/// The databases with keys that neither `insic export` nor `insic cache export` prints. Empty if the node does not tell.
async fn further_databases(client: &Client) -> Vec<u8> {
    let Ok(Limits { max_limits: limits @ MaxLimits { databases: Some(_), .. }, .. }) = client.all_limits().await else {
        return Vec::new();
    };
    let replies = read(vec![vec!["INFO".into(), "keyspace".into()]], &client.values()).await;
    let Some(info) = replies.ok().and_then(|replies| Info::of(&replies[0])) else { return Vec::new() };
    let is_home = |number: u8| number == u8::from(limits.layout().1.iter().any(|in_cache| in_cache == number));
    info.databases().filter_map(|number| number.try_into().ok()).filter(|number| !is_home(*number)).collect()
}
