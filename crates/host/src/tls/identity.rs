//! A listener's certificate, private key and trusted authorities, as read from their files.

use std::{path::Path, sync::Arc};

use anyhow::{Context, ensure};
use rustls::{RootCertStore, ServerConfig, server::WebPkiClientVerifier};
use rustls_pki_types::UnixTime;

use super::{
    chain::Chain,
    pem,
    validity::{PeerChecks, Period},
};

/// The PEM files of one listener.
#[derive(Clone, Copy)]
pub struct Files<'a> {
    /// The certificate chain.
    pub certificate: &'a Path,
    /// The private key.
    pub key: &'a Path,
    /// For the peer listener: the certificate authorities that must have signed the certificates of both sides.
    pub ca: Option<&'a Path>,
}

/// The contents of a listener's PEM files.
#[derive(PartialEq, Eq)]
pub struct Pems {
    /// The certificate chain.
    pub certificate: Vec<u8>,
    /// The private key.
    pub key: Vec<u8>,
    /// The trusted certificate authorities. Empty except on the peer listener.
    pub ca: Vec<u8>,
}

impl Files<'_> {
    /// Reads the files without checking their contents.
    pub fn read(self) -> anyhow::Result<Pems> {
        let (certificate, key) = (pem::read(self.certificate)?, pem::read(self.key)?);
        Ok(Pems { certificate, key, ca: self.ca.map(pem::read).transpose()?.unwrap_or_default() })
    }
}

/// A certificate and its matching private key, ready for TLS handshakes.
pub struct Identity {
    /// The contents of the files from which it was made.
    pub pems: Pems,
    /// The certificates that it sends.
    pub chain: Chain,
    pub(super) config: Arc<ServerConfig>,

    /// Why clients, or nodes with the same authorities, would have refused this certificate when it was read.
    pub refusal: Option<String>,
}

impl Identity {
    /// Reads and checks the files. `peer_host` is the name or IP address by which other nodes reach this one, if it is
    /// known.
    ///
    /// # Errors
    /// When a file cannot be read or lacks the expected PEM section, or the key does not match the certificate.
    pub fn read(files: Files<'_>, peer_host: Option<&str>) -> anyhow::Result<Self> {
        let pems = files.read()?;
        let chain = pem::certificates(&pems.certificate, files.certificate)?;
        let key = pem::private_key(&pems.key, files.key)?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let (period, now) = (Period::of(&chain[0]), UnixTime::now());
        let (verifier, peers_refusal, protocol) = match files.ca {
            None => (WebPkiClientVerifier::no_client_auth(), None, "http/1.1"),
            Some(path) => {
                let mut authorities = RootCertStore::empty();
                let (added, _) = authorities.add_parsable_certificates(pem::certificates(&pems.ca, path)?);
                ensure!(added > 0, "{} holds no authority's certificate that can be read", path.display());
                let authorities = Arc::new(authorities);
                let client_verifier =
                    WebPkiClientVerifier::builder_with_provider(authorities.clone(), provider.clone()).build()?;
                let checks = PeerChecks { provider: &provider, authorities, client_verifier, host: peer_host };
                let refusal = checks.refusal(&chain, now);
                (checks.client_verifier, refusal, "h2")
            }
        };
        let refusal = period.and_then(|period| period.refusal(now)).or(peers_refusal);
        let refusal = refusal.map(|reason| format!("{} {reason}", files.certificate.display()));

        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key)
            .with_context(|| {
                format!("{} and {} do not fit together", files.certificate.display(), files.key.display())
            })?;
        config.alpn_protocols = vec![protocol.into()];
        Ok(Self { pems, chain: Chain::new(chain), config: Arc::new(config), refusal })
    }
}
