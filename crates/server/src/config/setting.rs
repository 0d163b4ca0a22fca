//! The types of settings, and how each is parsed and formatted.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use ipnet::IpNet;
use state::databases::{Layout, Numbers};
use toml::de::DeValue;
use uuid::Uuid;

/// A setting's value before it is parsed.
pub(crate) enum Raw<'a> {
    /// Text from an environment variable or a flag.
    Text(&'a str),
    /// A TOML value, and the directory of its file.
    Toml(&'a DeValue<'a>, &'a Path),
}

/// A type that a setting can have.
pub(crate) trait Setting: Sized {
    /// Describes the valid values in an error message, after the words "must be".
    const EXPECTED: &'static str;

    /// Parses the text of an environment variable or a flag.
    fn from_text(text: &str) -> Option<Self>;

    /// Parses a TOML value. By default it must be a string.
    fn from_toml(value: &DeValue<'_>) -> Option<Self> {
        value.as_str().and_then(Self::from_text)
    }

    /// Resolves a relative path from `directory`. Other types return themselves.
    fn within(self, _directory: &Path) -> Self {
        self
    }

    /// Formats the setting as a TOML value.
    fn to_toml(&self) -> String;
}

/// Reads a value, or says what was expected.
pub(crate) fn parse<T: Setting>(raw: &Raw<'_>) -> Result<T, String> {
    let value = match raw {
        Raw::Text(text) => T::from_text(text.trim()),
        Raw::Toml(value, directory) => T::from_toml(value).map(|value| value.within(directory)),
    };
    value.ok_or_else(|| T::EXPECTED.to_owned())
}

/// Formats text as a quoted TOML string.
fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

macro_rules! whole_numbers {
    ($($type:ty)*) => {$(
        impl Setting for $type {
            const EXPECTED: &'static str = "a whole number, 0 or more";

            fn from_text(text: &str) -> Option<Self> {
                text.parse().ok()
            }

            fn from_toml(value: &DeValue<'_>) -> Option<Self> {
                let integer = value.as_integer()?;
                Self::from_str_radix(integer.as_str(), integer.radix()).ok()
            }

            fn to_toml(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

whole_numbers!(u32 u64 usize);

/// A number of bytes: a whole number, or text with a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bytes<T>(pub(crate) T);

impl<T: Setting + TryFrom<u64>> Setting for Bytes<T> {
    const EXPECTED: &'static str = "a whole number of bytes, as in 1048576, \"10MB\" or \"1GiB\"";

    fn from_text(text: &str) -> Option<Self> {
        text::size::parse(text).and_then(|bytes| bytes.try_into().ok()).map(Self)
    }

    fn from_toml(value: &DeValue<'_>) -> Option<Self> {
        match value.as_str() {
            Some(text) => Self::from_text(text.trim()),
            None => T::from_toml(value).map(Self),
        }
    }

    fn to_toml(&self) -> String {
        self.0.to_toml()
    }
}

/// The value of the setting `memory`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Memory {
    Auto,
    Bytes(u64),
}

impl Setting for Memory {
    const EXPECTED: &'static str = "a whole number with its unit, as in \"512MiB\" or \"2GB\", or \"auto\"";

    fn from_text(text: &str) -> Option<Self> {
        match text {
            // The files of `insid init` before 0.8.0 have an empty value.
            "auto" | "" => Some(Self::Auto),
            // Docker's `512m` and `2g` are binary, in either case.
            _ if text.ends_with(['k', 'm', 'g', 'K', 'M', 'G']) => {
                text::size::parse(&format!("{text}i")).map(Self::Bytes)
            }
            _ => text::size::parse(text).map(Self::Bytes),
        }
    }

    fn from_toml(value: &DeValue<'_>) -> Option<Self> {
        value.as_str().map_or_else(|| u64::from_toml(value).map(Self::Bytes), |text| Self::from_text(text.trim()))
    }

    fn to_toml(&self) -> String {
        match self {
            Self::Auto => quoted("auto"),
            Self::Bytes(bytes) if bytes % (1 << 20) == 0 => format!("\"{}MiB\"", bytes >> 20),
            Self::Bytes(bytes) => bytes.to_string(),
        }
    }
}

impl Setting for bool {
    const EXPECTED: &'static str = "true or false";

    fn from_text(text: &str) -> Option<Self> {
        text.parse().ok()
    }

    fn from_toml(value: &DeValue<'_>) -> Option<Self> {
        value.as_bool()
    }

    fn to_toml(&self) -> String {
        self.to_string()
    }
}

impl Setting for String {
    const EXPECTED: &'static str = "text";

    fn from_text(text: &str) -> Option<Self> {
        Some(text.to_owned())
    }

    fn to_toml(&self) -> String {
        quoted(self)
    }
}

impl Setting for PathBuf {
    const EXPECTED: &'static str = "a path";

    fn from_text(text: &str) -> Option<Self> {
        (!text.is_empty()).then(|| text.into())
    }

    fn within(self, directory: &Path) -> Self {
        if directory.as_os_str().is_empty() {
            return self;
        }
        let path = directory.join(self);
        // Removes `.` components. This fails only for a relative path without a working directory.
        std::path::absolute(&path).unwrap_or(path)
    }

    fn to_toml(&self) -> String {
        quoted(&self.to_string_lossy())
    }
}

impl Setting for Option<PathBuf> {
    const EXPECTED: &'static str = "a path, or empty";

    fn from_text(text: &str) -> Option<Self> {
        Some((!text.is_empty()).then(|| text.into()))
    }

    fn within(self, directory: &Path) -> Self {
        self.map(|path| path.within(directory))
    }

    fn to_toml(&self) -> String {
        self.as_ref().map_or_else(|| quoted(""), Setting::to_toml)
    }
}

/// Describes the input of [`address`] in error messages.
pub(crate) const ADDRESS: &str = "an address with a port, as in \"127.0.0.1:8080\"";

/// Parses an address to listen on. `localhost` means 127.0.0.1. Other host names are refused, since a name does not
/// identify one of the machine's interfaces.
pub(crate) fn address(text: &str) -> Option<SocketAddr> {
    match text.rsplit_once(':') {
        Some((host, port)) if host.eq_ignore_ascii_case("localhost") => {
            Some(SocketAddr::from((Ipv4Addr::LOCALHOST, port.parse().ok()?)))
        }
        _ => text.parse().ok(),
    }
}

impl Setting for SocketAddr {
    const EXPECTED: &'static str = ADDRESS;

    fn from_text(text: &str) -> Option<Self> {
        address(text)
    }

    fn to_toml(&self) -> String {
        quoted(&self.to_string())
    }
}

impl Setting for Option<SocketAddr> {
    const EXPECTED: &'static str = "an address with a port, as in \"10.0.0.1:8082\", or empty";

    fn from_text(text: &str) -> Option<Self> {
        if text.is_empty() { Some(None) } else { address(text).map(Some) }
    }

    fn to_toml(&self) -> String {
        self.as_ref().map_or_else(|| quoted(""), Setting::to_toml)
    }
}

impl Setting for Option<Uuid> {
    const EXPECTED: &'static str = "an id, as in \"67e55044-10b1-826f-9247-bb680e5fe0c8\", or empty";

    fn from_text(text: &str) -> Option<Self> {
        if text.is_empty() { Some(None) } else { text.parse().ok().map(Some) }
    }

    fn to_toml(&self) -> String {
        quoted(&self.map_or_else(String::new, |id| id.to_string()))
    }
}

impl Setting for Option<Duration> {
    const EXPECTED: &'static str = "a time with its unit, as in \"30m\", \"6h\" or \"1d\", or empty";

    fn from_text(text: &str) -> Option<Self> {
        if text.is_empty() { Some(None) } else { text::duration::parse(text).ok().map(Some) }
    }

    fn to_toml(&self) -> String {
        let Some(time) = *self else { return quoted("") };
        let short = text::duration::show(time);
        quoted(&if text::duration::parse(&short) == Ok(time) { short } else { format!("{}ms", time.as_millis()) })
    }
}

/// Minutes since midnight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TimeOfDay(pub(crate) u64);

impl Setting for TimeOfDay {
    const EXPECTED: &'static str = "a time of day in quotes, from \"00:00\" to \"23:59\"";

    fn from_text(text: &str) -> Option<Self> {
        let (hours, minutes) = text.split_once(':')?;
        let (hours, minutes): (u64, u64) = (hours.parse().ok()?, minutes.parse().ok()?);
        (hours < 24 && minutes < 60).then(|| Self(hours * 60 + minutes))
    }

    fn to_toml(&self) -> String {
        format!("\"{:02}:{:02}\"", self.0 / 60, self.0 % 60)
    }
}

impl Setting for Vec<String> {
    const EXPECTED: &'static str = "a list of texts, as in [\"node1:8082\", \"node2:8082\"]";

    fn from_text(text: &str) -> Option<Self> {
        Some(items(text).map(str::to_owned).collect())
    }

    fn from_toml(value: &DeValue<'_>) -> Option<Self> {
        value.as_array()?.iter().map(|item| item.get_ref().as_str().map(str::to_owned)).collect()
    }

    fn to_toml(&self) -> String {
        let items: Vec<_> = self.iter().map(|item| quoted(item)).collect();
        format!("[{}]", items.join(", "))
    }
}

/// Splits a comma-separated list. TOML's brackets and quotes are accepted too.
fn items(text: &str) -> impl Iterator<Item = &str> {
    let inner = text.trim().strip_prefix('[').and_then(|text| text.strip_suffix(']'));
    let items = inner.unwrap_or(text).split(',').map(|item| item.trim().trim_matches('"'));
    items.filter(|item| !item.is_empty())
}

impl Setting for Numbers {
    const EXPECTED: &'static str = "a list of the databases 0 and 1, as in [1] or [0, 1], or empty";

    fn from_text(text: &str) -> Option<Self> {
        items(text).filter(|item| *item != "none").map(|item| database(item.parse().ok()?)).collect()
    }

    fn from_toml(value: &DeValue<'_>) -> Option<Self> {
        match value.as_array() {
            Some(numbers) => numbers.iter().map(|item| database(u32::from_toml(item.get_ref())?)).collect(),
            None => value.as_str().and_then(Self::from_text),
        }
    }

    fn to_toml(&self) -> String {
        format!("{:?}", Vec::from_iter(self.iter()))
    }
}

/// The number of a database that every new API key has.
fn database(number: u32) -> Option<u8> {
    number.try_into().ok().filter(|number| *number < Layout::default().count())
}

impl Setting for Vec<IpNet> {
    const EXPECTED: &'static str = "a list of networks, as in [\"10.0.0.0/8\"]";

    fn from_text(text: &str) -> Option<Self> {
        items(text).map(network).collect()
    }

    fn from_toml(value: &DeValue<'_>) -> Option<Self> {
        value.as_array()?.iter().map(|item| item.get_ref().as_str().and_then(network)).collect()
    }

    fn to_toml(&self) -> String {
        self.iter().map(IpNet::to_string).collect::<Vec<_>>().to_toml()
    }
}

/// Parses a network in CIDR notation, or a single IP address.
fn network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

/// A setting that has one of a few named values.
pub(crate) trait Choice: Copy + PartialEq + 'static {
    const EXPECTED: &'static str;
    const NAMES: &[(&str, Self)];
}

impl<T: Choice> Setting for T {
    const EXPECTED: &'static str = <T as Choice>::EXPECTED;

    fn from_text(text: &str) -> Option<Self> {
        T::NAMES.iter().find(|(name, _)| *name == text).map(|(_, value)| *value)
    }

    fn to_toml(&self) -> String {
        quoted(T::NAMES.iter().find(|(_, value)| value == self).expect("every value has a name").0)
    }
}

/// How a follower handles a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnFollowerWrite {
    /// Forwards the write to the leader.
    Forward,
    /// Responds 307 with the leader's URL.
    Redirect,
}

impl Choice for OnFollowerWrite {
    const EXPECTED: &'static str = "\"forward\" or \"redirect\"";
    const NAMES: &[(&str, Self)] = &[("forward", Self::Forward), ("redirect", Self::Redirect)];
}

/// Where a request to an S3-compatible service names the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BucketAddressing {
    /// In the first segment of the path.
    Path,
    /// In front of the host name.
    VirtualHost,
}

impl Choice for BucketAddressing {
    const EXPECTED: &'static str = "\"path\" or \"virtual-host\"";
    const NAMES: &[(&str, Self)] = &[("path", Self::Path), ("virtual-host", Self::VirtualHost)];
}

/// How log events are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogFormat {
    /// Text on a terminal, and JSON elsewhere.
    Auto,
    /// Human-readable text.
    Text,
    /// One JSON object on each line.
    Json,
}

impl Choice for LogFormat {
    const EXPECTED: &'static str = "\"auto\", \"text\" or \"json\"";
    const NAMES: &[(&str, Self)] = &[("auto", Self::Auto), ("text", Self::Text), ("json", Self::Json)];
}
