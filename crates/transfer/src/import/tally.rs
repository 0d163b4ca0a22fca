//! The counts of an import, and its last line.

use std::collections::BTreeMap;

use serde::Serialize;

use super::forecast::Forecast;
use crate::{libraries, records::TOLERANCE_MS};

#[derive(Default, Serialize)]
pub(super) struct Tally {
    /// The keys that were set, or that a dry run would set.
    pub(super) keys: u64,
    /// What they count against the quota.
    pub(super) bytes: u64,
    /// How many of `keys` have replaced an existing key, or an earlier record. `None` if the cluster cannot tell.
    pub(super) overwritten: Option<u64>,
    pub(super) expired: u64,
    /// The keys that `--only-missing` has left alone.
    pub(super) existing: u64,
    /// The number of other keys that were left out, for each reason.
    pub(super) left_out: BTreeMap<Reason, u64>,
    /// The number of keys that may differ from the source's, for each cause.
    pub(super) altered: BTreeMap<Alteration, u64>,
    #[serde(skip_serializing_if = "libraries::Tally::is_empty")]
    pub(super) libraries: libraries::Tally,
    /// Whether a warning has named something else that was left out, such as a column or a shard.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) incomplete: bool,
    /// With `--replace` or `--follow`: the keys that were removed, or that a dry run would remove.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) removed: Option<u64>,
    /// After `--follow`: whether both sides are equal. The other counts then include each copy of a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) equal: Option<bool>,
    /// After a dry run: the usage that the import would leave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) forecast: Option<Forecast>,
    /// The keys whose time to live was capped at the HTTP API's maximum. Redis clients can set a longer one.
    #[serde(skip)]
    pub(super) shortened: u64,
    /// The expired keys whose expiry would be plausible in seconds.
    #[serde(skip)]
    pub(super) in_seconds: u64,
}

/// Why a key cannot be imported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    OtherType,
    Leased,
    TooLarge,
    EmptyKey,
    StreamBounds,
    Evicted,
}

/// Why a key may not have arrived as it was.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Alteration {
    ChangedWhileRead,
}

impl Alteration {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::ChangedWhileRead => "changed while being read, and may lack or repeat members",
        }
    }
}

impl Reason {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::OtherType => "of a type that InsiDB does not have",
            Self::Leased => "tied to a lease or session",
            Self::TooLarge => "larger than max_value_size",
            Self::EmptyKey => "with an empty name",
            Self::StreamBounds => "with too large a stream entry, group name or consumer name",
            Self::Evicted => "that the source has probably evicted",
        }
    }
}

impl Tally {
    pub(super) fn is_complete(&self) -> bool {
        self.left_out.is_empty()
            && self.altered.is_empty()
            && self.libraries.refused == 0
            && !self.incomplete
            && self.equal != Some(false)
            && self.forecast.as_ref().is_none_or(|forecast| forecast.fits)
    }

    /// The warnings that concern the import as a whole.
    pub(super) fn warnings(&self) -> Vec<String> {
        let shortened = self.shortened;
        let uncounted = "overwritten keys could not be counted";
        let warnings = [
            (shortened > 0)
                .then(|| format!("{shortened} keys had more than ten years to live, and now expire in ten years")),
            self.overwritten.is_none().then(|| uncounted.to_owned()),
            self.forecast.as_ref().and_then(Forecast::warning).map(str::to_owned),
        ];
        warnings.into_iter().flatten().collect()
    }

    pub(super) fn line(&self) -> String {
        let Self { keys, bytes, expired, existing, .. } = self;
        let mut parts = vec![match self.forecast {
            None => format!("{keys} keys imported"),
            Some(_) => format!("{keys} keys with {bytes} bytes would be imported"),
        }];
        let verb = if self.forecast.is_some() { "would be" } else { "were" };
        parts.extend(self.overwritten.filter(|count| *count > 0).map(|count| format!("{count} {verb} overwritten")));
        parts.extend(self.libraries.parts(verb));
        parts.extend(self.removed.map(|count| format!("{count} that the source lacks {verb} removed")));
        parts.extend((*expired > 0).then(|| format!("{expired} have expired and were left out")));
        parts.extend((*existing > 0).then(|| format!("{existing} exist and were left alone")));
        parts.extend(self.left_out.iter().map(|(reason, count)| format!("{count} {} were left out", reason.text())));
        parts.extend(self.altered.iter().map(|(cause, count)| format!("{count} {}", cause.text())));
        parts.extend(self.incomplete.then(|| "the import is incomplete: see the warnings".to_owned()));
        parts.extend(self.forecast.as_ref().map(Forecast::line));
        parts.extend(self.equal.map(|is_equal| match is_equal {
            true => format!("both sides are equal, deadlines within {} s", TOLERANCE_MS / 1_000),
            false => "the sides differ".to_owned(),
        }));
        parts.join("; ")
    }
}
