//! Connections that `insic` opens itself: for `bench`, and to a Redis server of an import or export.

use std::sync::Arc;

use insidb_client::ConfigError;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use rustls_platform_verifier::BuilderVerifierExt;
use tokio::io::{AsyncRead, AsyncWrite};
use url::Host;

use crate::failure::Failure;

/// A connection, with TLS or without.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub(crate) fn server_name(host: &Host<&str>) -> Result<ServerName<'static>, Failure> {
    match host {
        Host::Domain(name) => ServerName::try_from((*name).to_owned())
            .map_err(|_| ConfigError::Url("its host is no name that a certificate can have").into()),
        Host::Ipv4(address) => Ok(ServerName::from(std::net::IpAddr::V4(*address))),
        Host::Ipv6(address) => Ok(ServerName::from(std::net::IpAddr::V6(*address))),
    }
}

/// Builds a TLS configuration that trusts the same certificates as the SDK.
pub(crate) fn tls_config(ca_pem: Option<&[u8]>) -> Result<ClientConfig, ConfigError> {
    let start = |error: rustls::Error| ConfigError::Start(error.to_string());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().map_err(start)?;
    let Some(pem) = ca_pem else {
        return Ok(builder.with_platform_verifier().map_err(start)?.with_no_client_auth());
    };
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem) {
        let certificate = certificate.map_err(|error| ConfigError::CaCertificate(error.to_string()))?;
        roots.add(certificate).map_err(|error| ConfigError::CaCertificate(error.to_string()))?;
    }
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}
