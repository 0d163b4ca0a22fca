//! TLS: reads the PEM files that the settings name, and prepares them for listeners, peers and relays.

pub mod acceptor;
pub mod chain;
pub mod connector;
pub mod fields;
pub mod identity;
pub mod pem;
mod validity;

pub use validity::is_valid_for;

/// Installs `ring` as the process's default TLS provider, which the HTTP clients use.
pub fn install_provider() {
    // This fails only if a provider is already installed.
    drop(rustls::crypto::ring::default_provider().install_default());
}

/// Whether a connection has failed because of the peer's certificate.
pub fn is_bad_certificate(error: &std::io::Error) -> bool {
    matches!(error.get_ref().and_then(|error| error.downcast_ref()), Some(rustls::Error::InvalidCertificate(_)))
}
