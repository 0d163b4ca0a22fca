//! The table of a tenant's limits. The routes, their OpenAPI description, the log, `insic` and the file of tenants all follow it.
//!
//! Whatever its type in JSON, a limit is one number, which its [`Unit`] explains. So code can treat all limits alike.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::macros::{request, response};

macro_rules! limits {
    ($(
        #[doc = $help:literal]
        $id:literal $name:ident { $field:ident: $type:ty }
            $option:literal, $unit:expr, $range:expr, optional $is_optional:literal;
    )*) => {
        /// One limit of a tenant. Its discriminant is its id in the log.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Limit {
            $(#[doc = $help] $name = $id,)*
        }

        request! {
            /// New limits. An absent field leaves its limit unchanged.
            #[derive(Copy)]
            LimitsPatch {
                $(#[doc = $help] $field?: $type,)*
                /// The predecessor's clients send this limit on events. It has no effect, since InsiDB has no events.
                events_emitted?: i64,
                /// As `events_emitted`.
                subscribers?: i64,
                /// As `events_emitted`.
                rate_per_second_event_limit?: i64,
            }
        }

        impl Limit {
            /// All limits, in the order of their ids.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The limit's row of the table.
            #[must_use]
            pub const fn spec(self) -> Spec {
                match self {
                    $(Self::$name => Spec {
                        field: stringify!($field), option: $option, help: $help.trim_ascii(),
                        unit: $unit, range: $range, is_optional: $is_optional,
                    },)*
                }
            }
        }

        accessors!(LimitsPatch $(, $name $field)*);
        accessors!(MaxLimits $(, $name $field)*);
    };
}

macro_rules! accessors {
    ($body:ident $(, $name:ident $field:ident)*) => {
        impl $body {
            /// The number of a limit, if its field is present. That of a negative field is above every range.
            #[must_use]
            pub fn get(&self, limit: Limit) -> Option<u64> {
                match limit {
                    $(Limit::$name => self.$field.map(|field| limit.flipped(field.number())),)*
                }
            }

            /// Sets the field of a limit to a number within its range, or removes the field.
            pub fn set(&mut self, limit: Limit, number: Option<u64>) {
                match limit {
                    $(Limit::$name => self.$field = number.map(|number| Number::of(limit.flipped(number))),)*
                }
            }
        }
    };
}

limits! {
    /// The quota in the Value Store.
    0 BytesOnDisk { bytes_on_disk: i64 }
        "bytes_on_disk", Unit::Bytes, UNBOUNDED, optional false;
    /// The quota in the Cache.
    1 BytesInMemory { bytes_in_memory: i64 }
        "bytes_in_memory", Unit::Bytes, UNBOUNDED, optional false;
    /// Data operations per second, over the whole cluster. 0 refuses all.
    2 RatePerSecond { rate_per_second_data_limit: i64 }
        "rate_per_second", Unit::Count, UNBOUNDED, optional false;
    /// Whether a write that would exceed the quota in the Cache is refused, or evicts keys that were not used recently.
    3 CacheWhenFull { cache_when_full: CacheWhenFull }
        "cache_when_full", Unit::Word(&["refuse", "evict"]), 0..=1, optional true;
    /// The most connections on each node, those of aliases included. 0 removes the limit.
    4 Connections { connections: i64 }
        "connections", Unit::Count, UNBOUNDED, optional true;
    /// How long a Redis command waits through a failover or a slow commit, up to 30 seconds. 0 removes the patience.
    5 PatienceMs { patience_ms: i64 }
        "patience", Unit::Millis, 0..=30_000, optional true;
    /// The bytes of the largest value, member or message, up to 16 MiB. It never lowers the node's limit. 0 removes it.
    6 MaxValueSize { max_value_size: i64 }
        "max_value_size", Unit::Bytes, 0..=16 << 20, optional true;
    /// The number of Redis databases, 1 to 16. Only an empty database can be taken away.
    7 Databases { databases: i64 }
        "databases", Unit::Count, 1..=16, optional false;
    /// The databases that are in the volatile Cache. Only an empty database can change its store.
    8 CacheDatabases { cache_databases: DatabaseNumbers }
        "cache_databases", Unit::Databases, 0..=0xffff, optional false;
    /// Whether the API key and its aliases may run Lua scripts.
    9 Scripts { scripts: bool }
        "scripts", SWITCH, 0..=1, optional true;
    /// The quotas that the cluster keeps as large as its disks and its memory allow. Setting such a quota ends that.
    10 AutoQuotas { auto_quotas: AutoQuotas }
        "auto_quotas", Unit::Word(&["none", "disk", "memory", "both"]), 0..=3, optional true;
    /// Whether Redis clients are shown a Redis Cluster of one shard, as cluster clients need.
    11 Cluster { cluster: bool }
        "cluster", OPT_IN, 0..=1, optional true;
}

response! {
    /// Limits. The root key has none but its databases.
    #[derive(Copy)]
    MaxLimits {
        /// Quota in the Value Store, in bytes.
        bytes_on_disk?: u64,
        /// Quota in the Cache, in bytes.
        bytes_in_memory?: u64,
        /// Data operations per second.
        rate_per_second_data_limit?: u64,
        /// Whether a write refuses or evicts when the Cache quota is used up.
        cache_when_full?: CacheWhenFull,
        /// The most connections on each node. Absent if there is no limit.
        connections?: u64,
        /// How long a Redis command waits through a failover or a slow commit, in milliseconds. Absent without patience.
        patience_ms?: u64,
        /// The API key's own limit on values, in bytes. Absent if only the node's applies.
        max_value_size?: u64,
        /// The number of Redis databases. If it is absent, there are two, of which 1 is in the Cache.
        databases?: u64,
        /// The databases that are in the Cache. Absent if `databases` is.
        cache_databases?: DatabaseNumbers,
        /// `false` if the API key may not run Lua scripts. Absent if it may.
        scripts?: bool,
        /// The quotas that follow the cluster's disks and memory. Absent if none does.
        auto_quotas?: AutoQuotas,
        /// `true` if Redis clients are shown a Redis Cluster. Absent if they are not.
        cluster?: bool,
    }
}

/// The range of a limit that only its JSON type bounds.
pub const UNBOUNDED: RangeInclusive<u64> = 0..=i64::MAX as u64;
/// The unit of a permission that a tenant has unless it is taken away.
pub const SWITCH: Unit = Unit::Word(&["true", "false"]);
/// The unit of a feature that a tenant has only on request.
pub const OPT_IN: Unit = Unit::Word(&["false", "true"]);

/// Describes a limit.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Spec {
    /// Its name in JSON.
    pub field: &'static str,
    /// Its name in the file of tenants and, with hyphens, as an option of `insic`.
    pub option: &'static str,
    /// Its meaning.
    pub help: &'static str,
    /// The meaning of its number.
    pub unit: Unit,
    /// Its valid numbers.
    pub range: RangeInclusive<u64>,
    /// Whether 0 removes it.
    pub is_optional: bool,
}

/// The meaning of a limit's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unit {
    /// A plain number.
    Count,
    /// A number of bytes.
    Bytes,
    /// A number of milliseconds.
    Millis,
    /// The position of one of these words.
    Word(&'static [&'static str]),
    /// One bit for each database number.
    Databases,
}

impl Limit {
    /// Converts between a field as a number and the limit's number, which is 0 for a [`SWITCH`] that is on.
    fn flipped(self, number: u64) -> u64 {
        if self.spec().unit == SWITCH { u64::from(number == 0) } else { number }
    }

    /// Whether this number sets the limit, and does not remove it.
    #[must_use]
    pub fn is_set_by(self, number: u64) -> bool {
        number != 0 || !self.spec().is_optional
    }
}

/// The policy for a write to the Cache that would exceed the API key's `bytes_in_memory`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum CacheWhenFull {
    /// Refuse the write.
    #[default]
    Refuse,
    /// Evict other keys of the same API key, starting with those that have not been read recently.
    Evict,
}

/// The quotas that follow the cluster's disks and memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum AutoQuotas {
    /// Neither.
    #[default]
    None,
    /// `bytes_on_disk`.
    Disk,
    /// `bytes_in_memory`.
    Memory,
    /// Both.
    Both,
}

impl AutoQuotas {
    /// Each quota, and its bit in the number of [`Limit::AutoQuotas`].
    pub const BITS: [(Limit, u64); 2] = [(Limit::BytesOnDisk, 1), (Limit::BytesInMemory, 2)];

    /// The number of the limit without the quotas that somebody has set.
    pub fn without(number: u64, is_set: impl Fn(Limit) -> bool) -> u64 {
        Self::BITS.into_iter().filter(|(quota, _)| is_set(*quota)).fold(number, |number, (_, bit)| number & !bit)
    }
}

/// A set of database numbers, each below 16. It is an array in JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(try_from = "Vec<u8>", into = "Vec<u8>")]
#[non_exhaustive]
pub struct DatabaseNumbers(pub(crate) u16);

impl DatabaseNumbers {
    /// The numbers, in order.
    pub fn iter(self) -> impl Iterator<Item = u8> {
        (0..16).filter(move |number| self.0 >> number & 1 == 1)
    }
}

impl TryFrom<Vec<u8>> for DatabaseNumbers {
    type Error = &'static str;

    fn try_from(numbers: Vec<u8>) -> Result<Self, Self::Error> {
        let all = numbers.into_iter().try_fold(0, |all, number| Some(all | 1_u16.checked_shl(number.into())?));
        all.map(Self).ok_or("no database has such a number, expected numbers from 0 to 15")
    }
}

impl From<DatabaseNumbers> for Vec<u8> {
    fn from(numbers: DatabaseNumbers) -> Self {
        numbers.iter().collect()
    }
}

/// The JSON type of a limit.
trait Number {
    fn number(self) -> u64;
    fn of(number: u64) -> Self;
}

macro_rules! numbers {
    ($($type:ty: |$field:ident| $to_number:expr, |$number:ident| $to_field:expr;)*) => {$(
        impl Number for $type {
            fn number(self) -> u64 {
                let $field = self;
                $to_number
            }

            fn of($number: u64) -> Self {
                $to_field
            }
        }
    )*};
}

numbers! {
    bool: |field| field.into(), |number| number != 0;
    u64: |field| field, |number| number;
    i64: |field| field.cast_unsigned(), |number| number.try_into().unwrap_or(Self::MAX);
    CacheWhenFull: |field| field as u64, |number| if number == 0 { Self::Refuse } else { Self::Evict };
    AutoQuotas: |field| field as u64, |number| [Self::None, Self::Disk, Self::Memory, Self::Both][number as usize % 4];
    DatabaseNumbers: |field| field.0.into(), |number| Self(number as u16);
}
