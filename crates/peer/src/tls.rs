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

/// The certificates for mutual TLS among the nodes. A reload affects all clones. The `Debug` output hides the keys.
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
    /// When a file cannot be read or lacks the expected PEM section, or the key does not match the certificate.
    pub fn read(certificate: &Path, key: &Path, ca: &Path) -> anyhow::Result<Self> {
        Identity::read(Files { certificate, key, ca: Some(ca) }, None).map(Acceptor::new).map(Self)
    }

    /// A reference to the current certificates. It becomes dangling once a reload has replaced them.
    pub(super) fn present(&self) -> Weak<Identity> {
        Arc::downgrade(&self.0.identity())
    }

    pub(super) fn client(&self) -> ClientTlsConfig {
        let pems = &self.0.identity().pems;
        let own = transport::Identity::from_pem(&pems.certificate, &pems.key);
        ClientTlsConfig::new().identity(own).ca_certificate(Certificate::from_pem(&pems.ca))
    }
}
