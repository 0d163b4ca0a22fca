//! `insic limits`: the usage and limits of an API key.

use clap::Subcommand;
use insidb_client::{Admin, account};

use crate::failure::{Exit, Failure};
use crate::keys::{Which, limit, named, warn_of_idle_eviction};
use crate::limit_text::{Options, listed, optional};
use crate::output::Output;
use crate::session::Session;
use crate::size;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Show the usage and limits of an API key
    Show {
        /// Another API key; needs the root key or an operator's key, and --admin-url [default: the key in use]
        #[arg(value_name = "UUID|NAME|KEY", allow_hyphen_values = true)]
        key: Option<String>,
    },

    /// Change some limits of an API key; needs the root key or an admin's key, and --admin-url
    Set {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        limits: Options<true>,
    },
}

pub(crate) async fn run(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let client = session.settings.client(&mut session.stdin)?;
    let Session { stdin, out, .. } = session;
    match command {
        Command::Show { key: None } => print(&client.limits().await?, out)?,
        Command::Show { key: Some(key) } => print(&client.admin().limits(named(key, stdin)?).await?, out)?,
        Command::Set { which, limits } => {
            let patch = limits.patch()?;
            let (admin, key) = (client.admin(), which.resolve(stdin)?);
            let before = if patch.databases.is_some() { Some(admin.limits(key.clone()).await?) } else { None };
            admin.set_limits(key.clone(), patch).await?;
            warn_of_idle_eviction(&admin, key, &patch, out).await?;
            before.map(|before| explain(&before.max_limits, &patch, out)).transpose()?;
            warn_of_memory(&admin, &patch, out).await?;
            out.ok()?;
        }
    }
    Ok(Exit::Done)
}

fn print(limits: &account::Limits, out: &mut Output) -> Result<(), Failure> {
    if out.json {
        return Ok(out.json(limits)?);
    }
    let account::Limits { usage, max_limits, .. } = limits;
    let optional = optional(max_limits);
    let bytes = |name: &str, used: u64, max| [name.to_owned(), used.to_string(), limit(max, size::show)];
    let mut rows = vec![
        bytes("disk", usage.bytes_on_disk, max_limits.bytes_on_disk),
        bytes("memory", usage.bytes_in_memory, max_limits.bytes_in_memory),
        ["rate/s".to_owned(), "-".to_owned(), limit(max_limits.rate_per_second_data_limit, |rate| rate.to_string())],
    ];
    rows.extend(optional.map(|(name, text)| [name.to_owned(), "-".to_owned(), text]));
    Ok(out.table(["", "USED", "LIMIT"], rows)?)
}

/// Warns of new limits that the nodes' memory lowers. The limits are set, so a status that cannot be read is no failure.
async fn warn_of_memory(admin: &Admin, patch: &account::LimitsPatch, out: &mut Output) -> Result<(), Failure> {
    let Some(wanted @ 1..) = patch.max_value_size else { return Ok(()) };
    let Ok(status) = admin.cluster_status().await else { return Ok(()) };
    let allowed = status.health.iter().filter_map(|health| health.memory.as_ref()?.limits.get("value")).min();
    if let Some(bytes) = allowed.filter(|bytes| **bytes < wanted.cast_unsigned()) {
        out.warn(&format!(
            "the nodes' `memory` allows values of only {}. Raise it for larger ones",
            size::show(*bytes)
        ))?;
    }
    Ok(())
}

/// Says what a tenant that had two databases must know about more.
fn explain(before: &account::MaxLimits, patch: &account::LimitsPatch, out: &mut Output) -> Result<(), Failure> {
    let (count, in_cache) = before.layout();
    if patch.databases <= Some(count.cast_signed()) {
        return Ok(());
    }
    out.remark("A client that has ignored a refused SELECT may have its data in database 0. It now uses the database that it selects.")?;
    if let (None, Some(numbers)) = (patch.cache_databases, listed(in_cache)) {
        out.remark(&format!("Database {numbers} stays in the volatile Cache. `--cache-databases none` makes it durable while it is empty."))?;
    }
    Ok(())
}
