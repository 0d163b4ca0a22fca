//! TLS of a listener. A new certificate counts for the next handshake, and open connections go on.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{Accept, TlsAcceptor};

use super::identity::Identity;

/// Clones share the identity.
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

    /// The identity in force.
    pub fn identity(&self) -> Arc<Identity> {
        self.0.load_full()
    }

    /// Presents another identity from the next handshake on.
    pub fn replace(&self, identity: Identity) {
        self.0.store(Arc::new(identity));
    }
}
