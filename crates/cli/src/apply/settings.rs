//! The settings of a tenant, as fields of the file: how they are read, completed and written.

use std::time::Duration;

use insidb_client::{
    access::Rights,
    account::{CacheWhenFull, DatabaseNumbers, Entity, LimitsPatch, MaxLimits},
};
use state::bounds::{KEY_NAME_BYTES_MAX, RIGHTS_PREFIX_BYTES_MAX, RIGHTS_PREFIXES_MAX};
use text::{duration, rfc3339};

use super::table::Table;
use crate::{application, failure::Failure, size};

/// The names of fields with their values in TOML.
pub(super) type Fields = Vec<(&'static str, String)>;

#[derive(Clone)]
pub(super) struct Settings {
    pub(super) name: String,
    pub(super) expires_at: Option<String>,
    pub(super) rights: Rights,
    pub(super) limits: LimitsPatch,
}

impl Settings {
    /// The settings of an entry. The limits that it leaves out stay absent.
    pub(super) fn read(table: &mut Table<'_>, label: &str) -> Result<Self, Failure> {
        Ok(Self {
            name: table.one("name", name)?.unwrap_or_else(|| label.to_owned()),
            expires_at: table.one("expires_at", expiry)?.flatten(),
            rights: read_rights(table)?,
            limits: read_limits(table)?,
        })
    }

    /// The settings of a tenant that exists.
    pub(super) fn of(entity: &Entity, rights: &Rights) -> Self {
        let (name, expires_at) = (entity.key_name.clone(), entity.expires_at.clone());
        Self { name, expires_at, rights: normal(rights.clone()), limits: all_limits(&entity.usage.max_limits) }
    }

    /// The settings of a tenant that `insic keys create` would make.
    pub(super) fn new(name: &str, defaults: &MaxLimits) -> Self {
        Self { name: name.to_owned(), expires_at: None, rights: Rights::all(), limits: all_limits(defaults) }
    }

    /// The same settings, with the default for each absent limit.
    pub(super) fn completed(&self, defaults: &MaxLimits) -> Self {
        let (given, mut limits) = (self.limits, all_limits(defaults));
        limits.bytes_on_disk = given.bytes_on_disk.or(limits.bytes_on_disk);
        limits.bytes_in_memory = given.bytes_in_memory.or(limits.bytes_in_memory);
        limits.rate_per_second_data_limit = given.rate_per_second_data_limit.or(limits.rate_per_second_data_limit);
        limits.cache_when_full = given.cache_when_full.or(limits.cache_when_full);
        limits.connections = given.connections.or(limits.connections);
        limits.patience_ms = given.patience_ms.or(limits.patience_ms);
        limits.max_value_size = given.max_value_size.or(limits.max_value_size);
        limits.databases = given.databases.or(limits.databases);
        let left = defaults.layout().1.iter().filter(|number| Some(i64::from(*number)) < limits.databases);
        limits.cache_databases = given.cache_databases.or_else(|| Vec::from_iter(left).try_into().ok());
        Self { limits, ..self.clone() }
    }

    /// The limits to send to a tenant that has those of `present`. The databases are named only if they change, because that closes
    /// them for a moment.
    pub(super) fn patch_for(&self, present: &Self) -> LimitsPatch {
        let mut patch = self.limits;
        if (patch.databases, patch.cache_databases) == (present.limits.databases, present.limits.cache_databases) {
            (patch.databases, patch.cache_databases) = (None, None);
        }
        patch
    }

    /// All fields of complete settings.
    pub(super) fn fields(&self) -> Fields {
        let limits = &self.limits;
        let number = |limit: Option<i64>| limit.unwrap_or(0).unsigned_abs();
        let bytes = |limit| quoted(&size::show(number(limit)));
        let evicts = limits.cache_when_full == Some(CacheWhenFull::Evict);
        let mut fields = vec![
            ("name", quoted(&self.name)),
            ("expires_at", quoted(self.expires_at.as_deref().unwrap_or("never"))),
            ("bytes_on_disk", bytes(limits.bytes_on_disk)),
            ("bytes_in_memory", bytes(limits.bytes_in_memory)),
            ("rate_per_second", number(limits.rate_per_second_data_limit).to_string()),
            ("cache_when_full", quoted(if evicts { "evict" } else { "refuse" })),
            ("connections", number(limits.connections).to_string()),
            ("patience", quoted(&duration::show(Duration::from_millis(number(limits.patience_ms))))),
            ("max_value_size", bytes(limits.max_value_size)),
            ("databases", number(limits.databases).to_string()),
            ("cache_databases", format!("{:?}", Vec::from(limits.cache_databases.unwrap_or_default()))),
        ];
        fields.extend(rights_fields(&self.rights));
        fields
    }
}

/// The fields that differ, each with its new value and its old one.
pub(super) fn differences(old: Fields, new: Fields) -> impl Iterator<Item = (&'static str, String, String)> {
    old.into_iter().zip(new).filter(|(old, new)| old != new).map(|((name, old), (_, new))| (name, new, old))
}

/// The lines of the fields that differ from `defaults`.
pub(super) fn lines(defaults: Fields, fields: Fields) -> Vec<String> {
    differences(defaults, fields).map(|(name, value, _)| format!("{name} = {value}")).collect()
}

pub(super) fn rights_fields(rights: &Rights) -> Fields {
    let list = |prefixes: &[String]| format!("[{}]", Vec::from_iter(prefixes.iter().map(|it| quoted(it))).join(", "));
    vec![("read", list(&rights.read)), ("write", list(&rights.write))]
}

/// A TOML string on one line, without control characters.
pub(super) fn quoted(text: &str) -> String {
    crate::escape::json(&text).expect("a text is JSON")
}

/// Without `read` and `write`, an entry has all rights.
pub(super) fn read_rights(table: &mut Table<'_>) -> Result<Rights, Failure> {
    let (read, write) = (table.list("read", prefixes)?, table.list("write", prefixes)?);
    if read.is_none() && write.is_none() {
        return Ok(Rights::all());
    }
    let mut rights = Rights::default();
    (rights.read, rights.write) = (read.unwrap_or_default(), write.unwrap_or_default());
    if rights == Rights::default() {
        return Err(table.error("`read` and `write` allow nothing", "give a prefix; \"\" covers all keys"));
    }
    Ok(normal(rights))
}

/// The one form of all rights that have the same prefixes.
pub(super) fn normal(mut rights: Rights) -> Rights {
    for prefixes in [&mut rights.read, &mut rights.write] {
        prefixes.sort();
        prefixes.dedup();
    }
    if rights.write.iter().any(String::is_empty) { Rights::all() } else { rights }
}

fn read_limits(table: &mut Table<'_>) -> Result<LimitsPatch, Failure> {
    let for_redis =
        |text: &str| matches!(text, "redis" | "valkey").then(LimitsPatch::for_redis).ok_or("it must be \"redis\"");
    let mut limits = table.one("for", for_redis)?.unwrap_or_default();
    limits.bytes_on_disk = table.one("bytes_on_disk", size::parse)?;
    limits.bytes_in_memory = table.one("bytes_in_memory", size::parse)?;
    limits.rate_per_second_data_limit = table.one("rate_per_second", count)?;
    limits.cache_when_full = table.one("cache_when_full", when_full)?;
    limits.connections = table.one("connections", count)?;
    limits.patience_ms =
        table.one("patience", application::patience)?.map(|time| time.as_millis() as i64).or(limits.patience_ms);
    limits.max_value_size = table.one("max_value_size", application::value_size)?.or(limits.max_value_size);
    let databases = |text: &str| text.parse().ok().filter(|count| (1..=16).contains(count)).ok_or("it must be 1 to 16");
    limits.databases = table.one("databases", databases)?.or(limits.databases);
    let numbers = |numbers| database_numbers(numbers, limits.databases.unwrap_or(2));
    limits.cache_databases = table.list("cache_databases", numbers)?.or(limits.cache_databases);
    Ok(limits)
}

fn all_limits(max: &MaxLimits) -> LimitsPatch {
    let number = |limit: Option<u64>| Some(limit.unwrap_or(0).try_into().unwrap_or(i64::MAX));
    let (mut limits, (databases, in_cache)) = (LimitsPatch::default(), max.layout());
    limits.bytes_on_disk = number(max.numbers.bytes_on_disk);
    limits.bytes_in_memory = number(max.numbers.bytes_in_memory);
    limits.rate_per_second_data_limit = number(max.numbers.rate_per_second_data_limit);
    limits.cache_when_full = Some(max.cache_when_full.unwrap_or_default());
    limits.connections = number(max.connections);
    limits.patience_ms = number(max.patience_ms);
    limits.max_value_size = number(max.max_value_size);
    (limits.databases, limits.cache_databases) = (number(Some(databases)), Some(in_cache));
    limits
}

fn name(text: &str) -> Result<String, String> {
    let is_valid = (1..=KEY_NAME_BYTES_MAX).contains(&text.len());
    is_valid.then(|| text.to_owned()).ok_or_else(|| format!("it must have 1 to {KEY_NAME_BYTES_MAX} bytes"))
}

fn expiry(text: &str) -> Result<Option<String>, &'static str> {
    if text == "never" {
        return Ok(None);
    }
    let unix_ms = rfc3339::parse(text).ok_or("it must be \"never\", or a time such as 2030-12-31T00:00:00Z")?;
    Ok(Some(rfc3339::format(unix_ms)))
}

fn count(text: &str) -> Result<i64, &'static str> {
    text.parse().ok().filter(|count| *count >= 0).ok_or("it must be a whole number, 0 or more")
}

fn when_full(text: &str) -> Result<CacheWhenFull, &'static str> {
    match text {
        "refuse" => Ok(CacheWhenFull::Refuse),
        "evict" => Ok(CacheWhenFull::Evict),
        _ => Err("it must be \"refuse\" or \"evict\""),
    }
}

fn database_numbers(words: Vec<String>, count: i64) -> Result<DatabaseNumbers, String> {
    let numbers = words.iter().map(|word| word.parse().ok().filter(|number: &u8| i64::from(*number) < count));
    let numbers = numbers.collect::<Option<Vec<_>>>().and_then(|numbers| numbers.try_into().ok());
    numbers.ok_or_else(|| format!("it must have numbers below {count}, which is the number of `databases`"))
}

fn prefixes(prefixes: Vec<String>) -> Result<Vec<String>, String> {
    if prefixes.len() > RIGHTS_PREFIXES_MAX || prefixes.iter().any(|prefix| prefix.len() > RIGHTS_PREFIX_BYTES_MAX) {
        return Err(format!("it takes up to {RIGHTS_PREFIXES_MAX} prefixes of up to {RIGHTS_PREFIX_BYTES_MAX} bytes"));
    }
    Ok(prefixes)
}
