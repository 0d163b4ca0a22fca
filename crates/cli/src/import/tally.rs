//! The counts of an import, and its last line.

use std::collections::BTreeMap;

use serde::Serialize;

#[derive(Default, Serialize)]
pub(super) struct Tally {
    /// The keys that were set, or that a dry run would set.
    pub(super) keys: u64,
    /// What they count against the quota.
    pub(super) bytes: u64,
    pub(super) expired: u64,
    /// The keys that `--only-missing` has left alone.
    pub(super) existing: u64,
    /// The number of other keys that were left out, for each reason.
    pub(super) left_out: BTreeMap<Reason, u64>,
    /// After a dry run: the usage that the import would leave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) forecast: Option<Forecast>,
    /// The bytes of the keys that a dry run would overwrite.
    #[serde(skip)]
    pub(super) replaced_bytes: u64,
    /// The most bytes that the staging of one collection would take beyond its final size.
    #[serde(skip)]
    pub(super) staging_bytes: u64,
    /// The keys whose time to live was capped at the HTTP API's maximum. Redis clients can set a longer one.
    #[serde(skip)]
    pub(super) shortened: u64,
}

/// Why a key cannot be imported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    OtherType,
    Leased,
    TooLarge,
    EmptyKey,
}

#[derive(Serialize)]
pub(super) struct Forecast {
    pub(super) usage_bytes: u64,
    /// An upper bound on the usage during the import.
    pub(super) peak_bytes: u64,
    pub(super) quota_bytes: Option<u64>,
    pub(super) fits: bool,
}

impl Reason {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::OtherType => "of a type that InsiDB does not have",
            Self::Leased => "tied to a lease or session",
            Self::TooLarge => "larger than max_value_size",
            Self::EmptyKey => "with an empty name",
        }
    }
}

impl Tally {
    pub(super) fn is_complete(&self) -> bool {
        self.left_out.is_empty() && self.forecast.as_ref().is_none_or(|forecast| forecast.fits)
    }

    pub(super) fn line(&self) -> String {
        let Self { keys, bytes, expired, existing, .. } = self;
        let mut parts = vec![match self.forecast {
            None => format!("{keys} keys imported"),
            Some(_) => format!("{keys} keys with {bytes} bytes would be imported"),
        }];
        parts.extend((*expired > 0).then(|| format!("{expired} have expired and were left out")));
        parts.extend((*existing > 0).then(|| format!("{existing} exist and were left alone")));
        parts.extend(self.left_out.iter().map(|(reason, count)| format!("{count} {} were left out", reason.text())));
        parts.extend(self.forecast.as_ref().map(|Forecast { peak_bytes, quota_bytes, fits, .. }| match quota_bytes {
            None => "there is no quota".to_owned(),
            Some(quota) if *fits => format!("the quota suffices: up to {peak_bytes} of {quota} bytes would be used"),
            Some(quota) => format!("the quota does not suffice: up to {peak_bytes} of {quota} bytes would be used"),
        }));
        parts.join("; ")
    }
}
