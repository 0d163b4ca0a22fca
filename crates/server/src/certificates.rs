//! Loads and reloads the node's TLS certificates. All are read and checked before any is used.
//!
//! A certificate that clients or peers would refuse fails `insid check-config`, and never replaces one that is in force. It
//! does not prevent a start, because the node's other listeners still work. The log then has a warning.
//!
//! Some clients accept what others [object](host::tls::chain::Chain::objections) to. Such a certificate is a finding, and does not replace one
//! that has fewer objections.

use std::{path::PathBuf, sync::Arc};

use anyhow::Context;
use api::findings::Finding;
use base64::{Engine as _, engine::general_purpose::STANDARD};

use crate::config::{Config, ConfigError};
use host::tls::{
    acceptor::Acceptor,
    fields::Fields,
    identity::{Files, Identity, Pems},
};

/// The prefixes of the TLS settings, one for each listener.
const LISTENERS: [&str; 3] = ["public", "private", "peer"];

/// The certificates of a node. A listener without TLS has `None`.
#[derive(Clone, Default)]
pub(crate) struct Certificates {
    /// The certificate of the public listener and the Redis listener.
    pub(crate) public: Option<Acceptor>,
    /// The certificate of the private listener.
    pub(crate) private: Option<Acceptor>,
    /// The operator's certificates for mutual TLS between the nodes.
    pub(crate) peers: Option<Acceptor>,
    /// The public certificate when the node started.
    first: Option<Arc<Identity>>,
}

impl Certificates {
    /// Reads the files that the settings name.
    ///
    /// # Errors
    /// The first setting whose files cannot be used, and why.
    pub(crate) fn read(config: &Config) -> Result<Self, ConfigError> {
        let [public, private, peers] = identities(config)?.map(|identity| identity.map(Acceptor::new));
        Ok(Self { first: public.as_ref().map(Acceptor::identity), public, private, peers })
    }

    /// Checks the files that the settings name.
    ///
    /// # Errors
    /// As [`Certificates::read`], and for a certificate that clients or peers would refuse.
    pub(crate) fn check(config: &Config) -> Result<(), ConfigError> {
        let mut identities = LISTENERS.into_iter().zip(identities(config)?);
        identities.try_for_each(|(listener, identity)| identity.map_or(Ok(()), |it| accepted(listener, &it)))
    }

    /// Reads the files again, for the listeners that have TLS. Returns the listeners whose files have changed.
    ///
    /// # Errors
    /// As [`Certificates::read`], and for a new certificate that clients or peers would refuse. Nothing has changed then.
    pub(crate) fn renew(&self, config: &Config) -> Result<Vec<&'static str>, ConfigError> {
        let pairs = self.acceptors().zip(identities(config)?);
        let (changed, unchanged): (Vec<_>, Vec<_>) = pairs
            .filter_map(|((listener, acceptor), new)| Some((listener, acceptor?, new?)))
            .partition(|(_, acceptor, new)| acceptor.identity().pems != new.pems);
        for reason in unchanged.iter().filter_map(|(listener, _, same)| accepted(listener, same).err()) {
            tracing::warn!(%reason, "a certificate in force is not valid");
        }
        for (listener, acceptor, new) in &changed {
            accepted(listener, new)?;
            let [old, new] = [&*acceptor.identity(), new].map(|it| objections(config, listener, it));
            if new.len() > old.len() {
                return Err(ConfigError { origin: String::new(), message: new.join("; ") });
            }
        }
        let listeners = changed.iter().map(|(listener, ..)| *listener).collect();
        changed.into_iter().for_each(|(_, acceptor, new)| acceptor.replace(new));
        Ok(listeners)
    }

    /// Why clients or peers would refuse the certificates in force.
    pub(crate) fn objections(&self, config: &Config) -> Vec<String> {
        self.acceptors()
            .filter_map(|(listener, acceptor)| Some(objections(config, listener, &acceptor?.identity())))
            .flatten()
            .collect()
    }

    /// What may lock out clients who could connect when the node started. Each text is the end of a sentence about the node.
    pub(crate) fn changes(&self) -> Vec<(Finding, String)> {
        let (Some(first), Some(now)) = (&self.first, self.public.as_ref().map(Acceptor::identity)) else {
            return Vec::new();
        };
        let authority = (now.chain.authority() != first.chain.authority())
            .then(|| (Finding::CertificateAuthorityChanged, "that leads to another authority".to_owned()));
        let hosts = now
            .chain
            .dropped_hosts(&first.chain)
            .into_iter()
            .map(|host| (Finding::CertificateHostDropped, format!("without {host}")));
        hosts.chain(authority).map(|(finding, text)| (finding, format!("has a renewed certificate {text}."))).collect()
    }

    /// Whether any listener has TLS.
    pub(crate) fn is_any(&self) -> bool {
        self.acceptors().any(|(_, acceptor)| acceptor.is_some())
    }

    /// When each listener's certificate expires, in seconds since the Unix epoch.
    pub(crate) fn expiries(&self) -> impl Iterator<Item = (&'static str, i64)> {
        self.acceptors()
            .filter_map(|(listener, acceptor)| Some((listener, acceptor?.identity().chain.expires_unix_s()?)))
    }

    /// The hosts for which the public certificate is valid, and its PEM if it is self-signed. The PEM is written anew, because the
    /// file may hold the private key too.
    pub(crate) fn describe_public(&self) -> Option<(Vec<String>, Option<String>)> {
        /// So many bytes make a line of 64 characters (RFC 7468).
        const LINE_BYTES: usize = 48;
        let identity = self.public.as_ref()?.identity();
        let fields = Fields::of(identity.chain.own())?;
        let lines: String = identity.chain.own().chunks(LINE_BYTES).map(|line| STANDARD.encode(line) + "\n").collect();
        let pem = format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n");
        Some((fields.hosts(), fields.is_self_signed().then_some(pem)))
    }

    fn acceptors(&self) -> impl Iterator<Item = (&'static str, Option<&Acceptor>)> {
        LISTENERS.into_iter().zip([self.public.as_ref(), self.private.as_ref(), self.peers.as_ref()])
    }
}

/// Reads the certificate files without parsing them, so that the caller can detect a change.
pub(crate) fn contents(config: &Config) -> [Option<Pems>; 3] {
    files(config).map(|files| files?.read().ok())
}

fn identities(config: &Config) -> Result<[Option<Identity>; 3], ConfigError> {
    let host = peer_host(config);
    let read = |at: usize| {
        let identity = files(config)[at].map(|files| Identity::read(files, host.as_deref())).transpose();
        identity
            .with_context(|| format!("`{}_tls_certificate`", LISTENERS[at]))
            .map_err(|error| ConfigError::of_file(&error))
    };
    Ok([read(0)?, read(1)?, read(2)?])
}

fn objections(config: &Config, listener: &str, identity: &Identity) -> Vec<String> {
    let texts = match listener {
        "peer" => Vec::from_iter(identity.refusal.clone()),
        "public" => identity.chain.objections(&config.told_hosts()),
        _ => identity.chain.objections(&[]),
    };
    texts.into_iter().map(|text| format!("`{listener}_tls_certificate` {text}")).collect()
}

fn accepted(listener: &str, identity: &Identity) -> Result<(), ConfigError> {
    let Some(refusal) = &identity.refusal else { return Ok(()) };
    Err(ConfigError { origin: String::new(), message: format!("`{listener}_tls_certificate`: {refusal}") })
}

/// The host name or IP address at which the other nodes connect to this one.
pub(crate) fn peer_host(config: &Config) -> Option<String> {
    match config.peer_advertise.rsplit_once(':') {
        Some((host, _port)) => Some(host.trim_matches(['[', ']']).to_owned()),
        None => config.peer_address.map(|address| address.ip().to_string()),
    }
}

fn files<'a>(config: &'a Config) -> [Option<Files<'a>>; 3] {
    let of = |certificate: &'a Option<PathBuf>, key: &'a Option<PathBuf>, ca| {
        Some(Files { certificate: certificate.as_deref()?, key: key.as_deref()?, ca })
    };
    [
        of(&config.public_tls_certificate, &config.public_tls_key, None),
        of(&config.private_tls_certificate, &config.private_tls_key, None),
        of(&config.peer_tls_certificate, &config.peer_tls_key, config.peer_tls_ca.as_deref()),
    ]
}
