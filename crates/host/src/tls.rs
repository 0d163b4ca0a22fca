//! TLS: reads the PEM files that the settings name, and prepares them for listeners and peers.

pub mod acceptor;
pub mod identity;
pub mod pem;
pub(crate) mod plaintext;
mod validity;

/// Makes ring the cryptography of the HTTP clients, which take the process's default.
pub fn install_provider() {
    // It fails when it was done before.
    drop(rustls::crypto::ring::default_provider().install_default());
}
