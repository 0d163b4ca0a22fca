//! The server's settings, as far as the routes for reload, metrics and the cluster's status need them.

use std::{collections::BTreeMap, net::SocketAddr};

use api::findings::Finding;
use serde::{Deserialize, Serialize};

/// The settings that differ after a reload.
pub struct Changes {
    /// These are in force now.
    pub applied: Vec<String>,
    /// These take effect at the next start.
    pub needs_restart: Vec<String>,
}

/// A node's listeners for clients, as configured at its start. Nodes exchange it, so the order of fields is a format.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Listeners {
    /// The HTTP address for tenants.
    pub public: SocketAddr,
    /// The address for Redis clients, if any.
    pub resp: Option<SocketAddr>,
    /// Whether the listeners for tenants and for Redis clients use TLS.
    pub has_public_tls: bool,
    /// Whether the listener for operators uses TLS.
    pub has_private_tls: bool,
    /// Whether the node answers as a Sentinel.
    pub has_sentinel: bool,
}

/// What a node knows of its own settings.
pub struct Examined {
    /// Those in which all nodes must agree, as TOML.
    pub agreed: BTreeMap<String, String>,
    /// Whether it would found a new cluster on an empty disk.
    pub would_found: bool,

    /// Each text is the end of a sentence about the node.
    pub findings: Vec<(Finding, String)>,
}

/// The settings and certificates of the running server.
pub trait Settings: Send + Sync {
    /// Reads the files again and applies them. Blocks while it reads.
    ///
    /// # Errors
    /// The mistake in the settings or their files. Nothing has changed then.
    fn reload(&self) -> Result<Changes, String>;

    /// Whether the last reload or renewal of certificates has failed.
    fn has_reload_failed(&self) -> bool;

    /// When each listener's certificate expires, in seconds since the Unix epoch.
    fn certificate_expiries(&self) -> Vec<(&'static str, i64)>;

    /// The hosts for which the certificate of the tenants' listeners is valid, and its PEM if it is self-signed.
    fn public_certificate(&self) -> (Vec<String>, Option<String>);

    /// The listeners, which no reload changes.
    fn listeners(&self) -> Listeners;

    /// What is probably wrong with the settings, although the node runs with them.
    fn warnings(&self) -> Vec<String>;

    /// The advice, with each setting named as this node's operator sets it.
    fn reword(&self, advice: &str) -> String;

    /// Examines the settings in force, and the files that they name. It may block.
    fn examine(&self) -> Examined;
}
