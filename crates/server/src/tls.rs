//! TLS: reads the PEM files that the settings name, and prepares them for listeners and peers.

pub(crate) mod acceptor;
pub(crate) mod certificates;
pub(crate) mod identity;
pub(crate) mod pem;
mod validity;

/// Makes ring the cryptography of the HTTP clients, which take the process's default.
pub(crate) fn install_provider() {
    // It fails when it was done before.
    drop(rustls::crypto::ring::default_provider().install_default());
}
