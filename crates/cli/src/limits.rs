//! `insic limits`: the usage and limits of an API key.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use insidb_client::account::{self, CacheWhenFull};

use crate::application::{Application, explain, optional, patience};
use crate::failure::{Exit, Failure};
use crate::keys::{Which, limit, named};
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
        limits: Limits,
    },
}

#[derive(Args)]
#[group(skip)]
#[command(group = ArgGroup::new("given").required(true).multiple(true))]
pub(crate) struct Limits {
    /// The quota in the Value Store, in bytes, or as 1GiB or 10MB
    #[arg(long, value_name = "BYTES", value_parser = size::parse, group = "given")]
    bytes_on_disk: Option<i64>,
    /// The quota in the Cache, in bytes, or as 250MiB or 10MB
    #[arg(long, value_name = "BYTES", value_parser = size::parse, group = "given")]
    bytes_in_memory: Option<i64>,
    /// Data operations per second; 0 refuses all
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..), group = "given")]
    rate_per_second: Option<i64>,
    /// What to do when a write would exceed the quota in the Cache
    #[arg(long, value_name = "POLICY", group = "given")]
    cache_when_full: Option<WhenFull>,
    /// The most connections on each node; 0 removes the limit
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..), group = "given")]
    connections: Option<i64>,
    /// How long a Redis command waits through a failover or a slow commit, up to 30s; 0 removes the patience
    #[arg(long, value_name = "TIME", value_parser = patience, group = "given")]
    patience: Option<Duration>,
    #[command(flatten)]
    application: Application,
}

#[derive(Clone, Copy, ValueEnum)]
enum WhenFull {
    /// Refuse the write
    Refuse,
    /// Evict keys that have not been used recently
    Evict,
}

pub(crate) async fn run(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let client = session.settings.client(&mut session.stdin)?;
    let Session { stdin, out, .. } = session;
    match command {
        Command::Show { key: None } => print(&client.all_limits().await?, out)?,
        Command::Show { key: Some(key) } => print(&client.admin().all_limits(named(key, stdin)?).await?, out)?,
        Command::Set { which, limits } => {
            let mut patch = limits.application.patch()?;
            (patch.bytes_on_disk, patch.bytes_in_memory) = (limits.bytes_on_disk, limits.bytes_in_memory);
            (patch.rate_per_second_data_limit, patch.connections) = (limits.rate_per_second, limits.connections);
            patch.patience_ms =
                limits.patience.map(|time| time.as_millis().try_into().unwrap_or(i64::MAX)).or(patch.patience_ms);
            patch.cache_when_full = limits.cache_when_full.map(|when_full| match when_full {
                WhenFull::Refuse => CacheWhenFull::Refuse,
                WhenFull::Evict => CacheWhenFull::Evict,
            });
            let (admin, key) = (client.admin(), which.resolve(stdin)?);
            let before = if patch.databases.is_some() { Some(admin.all_limits(key.clone()).await?) } else { None };
            admin.set_all_limits(key, patch).await?;
            before.map(|before| explain(&before.max_limits, &patch, out)).transpose()?;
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
    let account::MaxLimits { numbers: max_limits, cache_when_full, connections, .. } = *max_limits;
    let bytes = |name: &str, used: u64, max| [name.to_owned(), used.to_string(), limit(max, size::show)];
    let mut rows = vec![
        bytes("disk", usage.bytes_on_disk, max_limits.bytes_on_disk),
        bytes("memory", usage.bytes_in_memory, max_limits.bytes_in_memory),
        ["rate/s".to_owned(), "-".to_owned(), limit(max_limits.rate_per_second_data_limit, |rate| rate.to_string())],
    ];
    if cache_when_full == Some(CacheWhenFull::Evict) {
        rows.push(["when full".to_owned(), "-".to_owned(), "the Cache evicts".to_owned()]);
    }
    rows.extend(connections.map(|max| ["connections".to_owned(), "-".to_owned(), format!("{max} on each node")]));
    rows.extend(optional.map(|(name, text)| [name.to_owned(), "-".to_owned(), text]));
    Ok(out.table(["", "USED", "LIMIT"], rows)?)
}
