//! The limits that an application needs: its databases, and the size of its values.

use std::time::Duration;

use clap::{Args, ValueEnum};
use insidb_client::account::{self, DatabaseNumbers};
use text::duration;

use crate::failure::Failure;
use crate::output::Output;
use crate::size;

#[derive(Args)]
#[group(skip)]
pub(crate) struct Application {
    /// Choose the limits for an application that was written for this: 16 durable databases, values of 16MiB, and a patience of 5s
    #[arg(long = "for", value_name = "SERVER", group = "given")]
    server: Option<Server>,
    /// The number of Redis databases, up to 16
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(1..=16), group = "given")]
    databases: Option<i64>,
    /// The databases that are in the volatile Cache, such as 0,1, or `none`. Only an empty one can change its store
    #[arg(long, value_name = "N,N", value_parser = numbers, group = "given")]
    cache_databases: Option<DatabaseNumbers>,
    /// The largest value, up to 16MiB; 0 leaves only the node's max_value_size
    #[arg(long, value_name = "BYTES", value_parser = value_size, group = "given")]
    max_value_size: Option<i64>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Server {
    /// Redis or Valkey
    #[value(alias = "valkey")]
    Redis,
}

impl Application {
    pub(crate) fn patch(&self) -> Result<account::LimitsPatch, Failure> {
        let mut patch = self.server.map(|Server::Redis| account::LimitsPatch::for_redis()).unwrap_or_default();
        patch.databases = self.databases.or(patch.databases);
        patch.cache_databases = self.cache_databases.or(patch.cache_databases);
        patch.max_value_size = self.max_value_size.or(patch.max_value_size);
        match patch.cache_databases.and_then(|numbers| numbers.iter().last()).zip(patch.databases) {
            Some((number, count)) if i64::from(number) >= count => {
                Err(Failure::usage(format!("database {number} is not among {count} databases"), "raise --databases"))
            }
            Some(_) | None => Ok(patch),
        }
    }
}

fn numbers(text: &str) -> Result<DatabaseNumbers, &'static str> {
    let words = text.split(',').map(str::trim).filter(|_| text != "none");
    let numbers: Result<Vec<u8>, _> = words.map(str::parse).collect();
    numbers
        .ok()
        .and_then(|numbers| numbers.try_into().ok())
        .ok_or("it must be `none`, or numbers from 0 to 15, such as 0,1")
}

pub(crate) fn patience(text: &str) -> Result<Duration, &'static str> {
    let time = if text == "0" { Some(Duration::ZERO) } else { duration::parse(text).ok() };
    time.filter(|time| time.as_millis() <= state::bounds::PATIENCE_MS_MAX.into())
        .ok_or("it must be 0, or a time of up to 30s with its unit, such as 5s")
}

pub(crate) fn value_size(text: &str) -> Result<i64, String> {
    let bytes = size::parse(text).map_err(|error| error.to_string())?;
    if bytes <= state::bounds::VALUE_BYTES_MAX_LIMIT as i64 {
        Ok(bytes)
    } else {
        Err("it must be at most 16MiB".to_owned())
    }
}

/// The limits that an API key need not have, each with its name.
pub(crate) fn optional(limits: &account::MaxLimits) -> impl Iterator<Item = (&'static str, String)> {
    let databases = limits.databases.map(|count| match listed(limits.layout().1) {
        None => format!("{count}, all durable"),
        Some(numbers) => format!("{count}, in the Cache: {numbers}"),
    });
    let all = [
        ("patience", limits.patience_ms.map(|ms| duration::show(Duration::from_millis(ms)))),
        ("values", limits.max_value_size.map(|bytes| format!("up to {}", size::show(bytes)))),
        ("dbs", databases),
    ];
    all.into_iter().filter_map(|(name, text)| Some((name, text?)))
}

fn listed(numbers: DatabaseNumbers) -> Option<String> {
    numbers.iter().map(|number| number.to_string()).reduce(|all, number| format!("{all},{number}"))
}

/// Says what a tenant that had two databases must know about more.
pub(crate) fn explain(
    before: &account::MaxLimits,
    patch: &account::LimitsPatch,
    out: &mut Output,
) -> Result<(), Failure> {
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
