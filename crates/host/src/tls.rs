//! TLS: reads the PEM files that the settings name, and prepares them for listeners, peers and relays.

pub mod acceptor;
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
