//! What was revoked stays revoked. From feature level 11 on, the state machine keeps that rule on every path that writes a credential.
//!
//! - **Secrets.** A rotation or a deletion leaves a row for the secret, and `apply/secrets.rs`, which stores every credential, refuses
//!   such a secret. A move carries these rows. An alias that its tenant makes and deletes leaves no row, because no
//!   quota would bound those.
//! - **Suspensions.** A suspension is an expiry in the past, so everything that checks an expiry obeys it. The key's own expiry is
//!   kept in a [`Suspension`].
//! - **Files.** A tenant remembers the [`Grant`] of its entry. So `insic apply` can tell an entry that was widened from a tenant that was
//!   narrowed by hand.
//! - **Rebuilds.** An earlier state takes the revocations of the archive's last one (`apply/rebuild.rs`).
//!
//! The order of fields and variants here is the format of the log and of rows.

use serde::{Deserialize, Serialize};

use crate::rights::Rights;

/// The expiry that a suspension has, unless the admin names one: 2000-01-01T00:00:00Z.
pub const SUSPENDED_AT_UNIX_MS: u64 = 946_684_800_000;

/// Why a secret was revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Revoked {
    /// It was replaced, or its alias was deleted.
    Alone,
    /// It still worked when its tenant was deleted.
    WithTenant,
}

/// A tenant that an admin has suspended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspension {
    /// The expiry that its API key had before, in milliseconds since the Unix epoch.
    pub own_expiry_unix_ms: Option<u64>,
}

/// The access that an entry in a file of tenants gave at its last `insic apply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The API key's expiry, in milliseconds since the Unix epoch.
    pub expires_at_unix_ms: Option<u64>,
    /// Its rights.
    pub rights: Rights,
    /// Whether it may run scripts.
    pub has_scripts: bool,
}

/// The aliases that a rotation deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndedAliases {
    /// All stay.
    None,
    /// Those that the tenant has made, and so whoever had its secret. Declared ones stay. Needs feature level 11.
    Undeclared,
    /// None stays.
    All,
}
