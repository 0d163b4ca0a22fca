//! The settings of a tenant, as fields of the file: how they are read, completed and written.

use insidb_client::{
    access::Rights,
    account::{Entity, LimitsPatch, MaxLimits},
    limits::{AutoQuotas, Limit, OPT_IN, SWITCH, Spec, Unit},
};
use state::bounds::{KEY_NAME_BYTES_MAX, RIGHTS_PREFIX_BYTES_MAX, RIGHTS_PREFIXES_MAX};
use text::rfc3339;

use super::table::Table;
use crate::{failure::Failure, limit_text};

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

    /// The same settings, with the default for each absent limit. Databases keep the stores that they have in `present`.
    pub(super) fn completed(&self, defaults: &MaxLimits, present: &MaxLimits) -> Self {
        let (given, plain) = (self.limits, all_limits(defaults));
        let mut limits = limit_text::patch(|limit| given.get(limit).or(plain.get(limit)));
        let count = limits.databases;
        let left = present.layout().1.iter().filter(|number| Some(i64::from(*number)) < count);
        let auto =
            given.get(Limit::AutoQuotas).map(|auto| AutoQuotas::without(auto, |quota| given.get(quota).is_some()));
        limits.set(Limit::AutoQuotas, auto.or(Some(0)));
        limits.cache_databases = given.cache_databases.or_else(|| Vec::from_iter(left).try_into().ok());
        Self { limits, ..self.clone() }
    }

    /// The same settings, with the numbers of `other` for the quotas that follow the nodes.
    pub(super) fn with_auto_quotas_of(mut self, other: &Self) -> Self {
        let auto = self.number(Limit::AutoQuotas);
        for (quota, _) in AutoQuotas::BITS.into_iter().filter(|(_, bit)| auto & bit != 0) {
            self.limits.set(quota, other.limits.get(quota));
        }
        self
    }

    /// The limits to send to a tenant that has those of `present`. The databases are named only if they change, because that closes
    /// them for a moment.
    pub(super) fn patch_for(&self, present: &Self) -> LimitsPatch {
        let is_auto = |limit| {
            AutoQuotas::BITS.into_iter().any(|(quota, bit)| quota == limit && self.number(Limit::AutoQuotas) & bit != 0)
        };
        let mut patch = limit_text::patch(|limit| self.limits.get(limit).filter(|_| !is_auto(limit)));
        if (patch.databases, patch.cache_databases) == (present.limits.databases, present.limits.cache_databases) {
            (patch.databases, patch.cache_databases) = (None, None);
        }
        patch
    }

    /// All fields of complete settings.
    pub(super) fn fields(&self) -> Fields {
        let limit = |&limit: &Limit| {
            let (Spec { option, unit, .. }, text) = (limit.spec(), limit_text::show(limit, self.number(limit)));
            (
                option,
                if matches!(unit, Unit::Bytes | Unit::Millis | Unit::Word(_)) && !matches!(unit, SWITCH | OPT_IN) {
                    quoted(&text)
                } else {
                    text
                },
            )
        };
        let own = [("name", quoted(&self.name)), ("expires_at", quoted(self.expires_at.as_deref().unwrap_or("never")))];
        own.into_iter().chain(Limit::ALL.iter().map(limit)).chain(rights_fields(&self.rights)).collect()
    }

    fn number(&self, limit: Limit) -> u64 {
        self.limits.get(limit).unwrap_or(0)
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
    let mut limits = table.one("for", limit_text::preset)?.unwrap_or_default();
    for &limit in Limit::ALL {
        let Spec { option, unit, .. } = limit.spec();
        let number = match unit {
            Unit::Databases => table.list(option, |words| database_numbers(words, limits.databases.unwrap_or(2)))?,
            SWITCH => table.switch(option)?.map(|is_on| u64::from(!is_on)),
            OPT_IN => table.switch(option)?.map(u64::from),
            _ => table.one(option, |text| limit_text::parse(limit, text))?,
        };
        limits.set(limit, number.or(limits.get(limit)));
    }
    Ok(limits)
}

fn all_limits(max: &MaxLimits) -> LimitsPatch {
    let (mut limits, (databases, in_cache)) = (limit_text::patch(|limit| max.get(limit).or(Some(0))), max.layout());
    (limits.databases, limits.cache_databases) = (Some(databases.cast_signed()), Some(in_cache));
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

fn database_numbers(words: Vec<String>, count: i64) -> Result<u64, String> {
    let number = |word: &String| word.parse().ok().filter(|number: &u8| i64::from(*number) < count);
    let numbers = words.iter().try_fold(0, |all, word| Some(all | 1 << number(word)?));
    numbers.ok_or_else(|| format!("it must have numbers below {count}, which is the number of `databases`"))
}

fn prefixes(prefixes: Vec<String>) -> Result<Vec<String>, String> {
    if prefixes.len() > RIGHTS_PREFIXES_MAX || prefixes.iter().any(|prefix| prefix.len() > RIGHTS_PREFIX_BYTES_MAX) {
        return Err(format!("it takes up to {RIGHTS_PREFIXES_MAX} prefixes of up to {RIGHTS_PREFIX_BYTES_MAX} bytes"));
    }
    Ok(prefixes)
}
