//! Labels, which tie tenants to the entries of a file (`insic apply`).
//!
//! Names of API keys need not be unique, and ids are random. A label is chosen by the client and is unique, so a tenant that is
//! *declared* twice is created once.
//!
//! - A label is deleted with its tenant, unless the tenant has moved away. So a moved tenant is not created again, and has its label
//!   again if it returns.
//! - A declared secret is the client's, and the cluster gets only its hash. Each secret of a labelled tenant or of a declared
//!   alias is *spent*, and cannot be declared again. Otherwise a file would bring a revoked secret back.

use serde::{Deserialize, Serialize};

use crate::{
    api_keys::{Allowances, Limits, WhenFull},
    ids::{ApiKeyHash, ApiKeyId, ScopeId},
    rights::Rights,
};

/// The most bytes of a label.
pub const LABEL_BYTES_MAX: usize = 160;

/// A new tenant with all its settings, so that its secret never works without them. The order of fields is the format of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredKey {
    /// Its label.
    pub label: String,
    /// Its public id, never used before.
    pub id: ApiKeyId,
    /// Its scope, never used before.
    pub scope: ScopeId,
    /// The hash of its secret.
    pub hash: ApiKeyHash,
    /// Its name.
    pub name: String,
    /// When it stops being valid, in milliseconds since the Unix epoch.
    pub expires_at_unix_ms: Option<u64>,
    /// Its rights.
    pub rights: Rights,
    /// Its quotas and rate limit.
    pub limits: Limits,
    /// Its policy for a full Cache.
    pub when_full: WhenFull,
    /// Its limit on connections.
    pub connections: Option<u64>,
    /// Its other limits.
    pub allowances: Allowances,
}

/// A named alias as an admin wants it. The order of fields is the format of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredAlias {
    /// The entity key.
    pub owner: ApiKeyId,
    /// Its name.
    pub name: String,
    /// Its rights.
    pub rights: Rights,
    /// Its id and the hash of its secret, if it may be created.
    pub new: Option<(ApiKeyId, ApiKeyHash)>,
}
