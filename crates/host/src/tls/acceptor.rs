//! The TLS side of a listener. A reloaded certificate applies to new handshakes, and open connections are unaffected.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{Accept, TlsAcceptor};

use super::identity::Identity;

/// Accepts TLS connections with a certificate that can be replaced. Clones share the certificate.
#[derive(Clone)]
pub struct Acceptor(Arc<ArcSwap<Identity>>);

impl Acceptor {
    /// An acceptor that presents this identity.
    pub fn new(identity: Identity) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(identity)))
    }

    /// Performs the server's side of a handshake.
    pub fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> Accept<S> {
        TlsAcceptor::from(self.0.load().config.clone()).accept(stream)
    }

    /// The current certificate and key.
    pub fn identity(&self) -> Arc<Identity> {
        self.0.load_full()
    }

    /// Presents another identity from the next handshake on.
    pub fn replace(&self, identity: Identity) {
        self.0.store(Arc::new(identity));
    }
}
