//! Mutual TLS among the nodes.

use std::{
    fmt,
    path::Path,
    sync::{Arc, Weak},
};

use host::tls::{
    acceptor::Acceptor,
    identity::{Files, Identity},
};
use tonic::transport::{self, Certificate, ClientTlsConfig};

/// The certificates of mutual TLS among the nodes. Clones see a reload. Its `Debug` shows nothing.
#[derive(Clone)]
pub struct PeerTls(pub Acceptor);

impl fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerTls(..)")
    }
}

impl PeerTls {
    /// Reads the three PEM files.
    ///
    /// # Errors
    /// When one cannot be read or holds no such thing, or certificate and key do not fit together.
    pub fn read(certificate: &Path, key: &Path, ca: &Path) -> anyhow::Result<Self> {
        Identity::read(Files { certificate, key, ca: Some(ca) }, None).map(Acceptor::new).map(Self)
    }

    /// The present certificates. They are gone once a reload has replaced them.
    pub(super) fn present(&self) -> Weak<Identity> {
        Arc::downgrade(&self.0.identity())
    }

    pub(super) fn client(&self) -> ClientTlsConfig {
        let pems = &self.0.identity().pems;
        let own = transport::Identity::from_pem(&pems.certificate, &pems.key);
        ClientTlsConfig::new().identity(own).ca_certificate(Certificate::from_pem(&pems.ca))
    }
}
