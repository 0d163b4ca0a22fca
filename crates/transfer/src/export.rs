//! `insic export`: prints an API key's data in all databases or in one store, or writes it into a Redis server.
//!
//! An export of several requests is not a snapshot, so it compares revisions. A collection of several pages is listed again
//! after its last page, and all keys are listed again at the end.

mod reader;
mod target;
mod transfer;
mod versions;

use clap::Args;
use insidb_client::{Client, Keyspace, Store};
use terminal::failure::{Exit, Failure};
use terminal::output::Output;

use self::{
    reader::{further_databases, send},
    transfer::Transfer,
};
use crate::libraries;
use crate::records::Printer;
use crate::remote::{Address, Side, TargetTls};
use crate::routes::is_unnamed;

/// The arguments of `insic export`.
#[derive(Args)]
pub struct Export {
    /// Export only keys that begin with this text
    #[arg(default_value = "", hide_default_value = true, allow_hyphen_values = true)]
    prefix: String,
    #[command(flatten)]
    printer: Printer,
    /// Write the keys into a Redis or Valkey, such as redis://host:6379. The password may be in REDISCLI_AUTH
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
/// If either side fails or refuses. The caller then [marks the output](crate::print_failure).
pub async fn export<S: Keyspace>(
    export: Export,
    (client, store): (&Client, &Store<S>),
    out: &mut Output,
) -> Result<Exit, Failure> {
    let Export { prefix, printer, to, transfer, tls } = export;
    match to {
        Some(url) => {
            let target = (Address::parse(&url, Side::Target)?, tls.into());
            Box::pin(transfer.run(&prefix, (client, store), target, out)).await
        }
        None => Box::pin(print(&prefix, (client, store), printer, out)).await,
    }
}

async fn print<S: Keyspace>(
    prefix: &str,
    (client, store): (&Client, &Store<S>),
    mut printer: Printer,
    out: &mut Output,
) -> Result<Exit, Failure> {
    // The numbered databases come first, so that an import which cannot take them fails before it writes.
    let mut stores = if is_unnamed(store) { further_databases(prefix, client, store).await? } else { Vec::new() };
    printer.has_databases = !stores.is_empty();
    stores.push(store.clone());
    let mut listed = Vec::new();
    for store in &stores {
        printer.database = store.number().filter(|_| printer.has_databases);
        listed.push(send(prefix, store, &mut printer, out).await?);
    }
    if prefix.is_empty() && is_unnamed(store) {
        libraries::of_tenant(store).await?.iter().try_for_each(|text| printer.print_library(text, out))?;
    }
    if let count @ 1.. = listed.iter().map(|versions| versions.torn).sum() {
        let message =
            format!("{count} collections changed while being read, so the export is not a correct copy of them");
        return Err(Failure::new(
            message,
            "stop their writers and export again, or use `insic backup extract`",
            Exit::Negative,
        ));
    }
    for (store, versions) in stores.iter().zip(listed).filter(|(_, versions)| stores.len() > 1 || !versions.is_snapshot)
    {
        if let Some(warning) = versions.warning(prefix, store).await? {
            out.warn(&warning)?;
            break;
        }
    }
    printer.finish(out)
}
