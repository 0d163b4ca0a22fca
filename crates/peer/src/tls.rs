//! Mutual TLS among the nodes, with an operator's certificates or with those that follow from the instance secret.

pub(crate) mod derived;
pub(crate) mod stream;

use std::{
    fmt,
    sync::{Arc, Weak},
};

use host::tls::{acceptor::Acceptor, identity::Identity};
use tonic::transport::{self, Certificate, ClientTlsConfig};

pub use self::{derived::DerivedTls, stream::Plaintext};

/// Why a node with derived certificates and its peer fail their handshake.
pub const OTHER_SECRET: &str = "the TLS handshake fails: all nodes need the same instance secret, and `peer_tls_certificate` \
                                on all or on none";
/// Why a node refuses a caller without TLS.
pub const SENDS_PLAINTEXT: &str = "it sends plain text, as releases up to 0.7.0 do";

/// The certificates for mutual TLS among the nodes. The `Debug` output hides the keys.
#[derive(Clone)]
pub enum PeerTls {
    /// Those of the settings `peer_tls_…`. A reload affects all clones.
    Given(Acceptor),
    /// Those that follow from the instance secret.
    Derived(DerivedTls),
}

impl fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerTls(..)")
    }
}

impl PeerTls {
    /// The switch for peers without TLS. It has no effect with an operator's certificates, which all nodes must have.
    pub fn plaintext(&self) -> Plaintext {
        match self {
            Self::Given(_) => Plaintext::default(),
            Self::Derived(derived) => derived.plaintext.clone(),
        }
    }

    /// A reference to the operator's current certificates. It becomes dangling once a reload has replaced them.
    pub(super) fn present(&self) -> Option<Weak<Identity>> {
        match self {
            Self::Given(acceptor) => Some(Arc::downgrade(&acceptor.identity())),
            Self::Derived(_) => None,
        }
    }
}

/// The client's side of an operator's certificates.
pub(super) fn client_config(identity: &Identity) -> ClientTlsConfig {
    let own = transport::Identity::from_pem(&identity.pems.certificate, &identity.pems.key);
    ClientTlsConfig::new().identity(own).ca_certificate(Certificate::from_pem(&identity.pems.ca))
}
