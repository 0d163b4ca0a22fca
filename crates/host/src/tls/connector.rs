//! The TLS side of a connection to another cluster's listener.

use std::{
    io,
    path::Path,
    sync::{Arc, OnceLock},
};

use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::ServerName;
use rustls_platform_verifier::BuilderVerifierExt;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// Verifies servers by a set of trusted certificates.
#[derive(Clone)]
pub struct Connector(TlsConnector);

impl Connector {
    /// Trusts only the certificates in `ca_pem`, or else those of the system, which are read once.
    ///
    /// # Errors
    /// When there is no usable certificate.
    pub fn new(ca_pem: Option<&str>) -> anyhow::Result<Self> {
        static SYSTEM: OnceLock<Connector> = OnceLock::new();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let of = |config: ClientConfig| Self(Arc::new(config).into());
        match (ca_pem, SYSTEM.get()) {
            (Some(pem), _) => {
                let (certificates, mut roots) =
                    (super::pem::certificates(pem.as_bytes(), Path::new("the CA file"))?, RootCertStore::empty());
                certificates.into_iter().try_for_each(|certificate| roots.add(certificate))?;
                Ok(of(builder.with_root_certificates(roots).with_no_client_auth()))
            }
            (None, Some(system)) => Ok(system.clone()),
            (None, None) => {
                let system = of(fair::apart(|| builder.with_platform_verifier())?.with_no_client_auth());
                Ok(SYSTEM.get_or_init(|| system).clone())
            }
        }
    }

    /// Performs the client's side of a handshake with a server whose certificate must be valid for `host`.
    ///
    /// # Errors
    /// When the handshake fails.
    pub async fn connect(&self, host: &str, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        self.0.connect(ServerName::try_from(host.to_owned()).map_err(io::Error::other)?, socket).await
    }
}
