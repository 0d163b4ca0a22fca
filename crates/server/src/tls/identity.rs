//! What a listener shows of itself, and whom it accepts, as the files had it at one moment.

use std::{path::Path, sync::Arc};

use anyhow::{Context, ensure};
use rustls::{RootCertStore, ServerConfig, server::WebPkiClientVerifier};
use rustls_pki_types::UnixTime;
use yasna::{ASN1Result, BERReader, Tag, tags::TAG_UTCTIME};

use super::pem;

/// The PEM files of one listener.
#[derive(Clone, Copy)]
pub(crate) struct Files<'a> {
    pub(crate) certificate: &'a Path,
    pub(crate) key: &'a Path,
    /// Among the nodes: the authorities whose certificates both ends must have.
    pub(crate) ca: Option<&'a Path>,
}

/// What those files hold.
#[derive(PartialEq, Eq)]
pub(crate) struct Pems {
    pub(crate) certificate: Vec<u8>,
    pub(crate) key: Vec<u8>,
    /// Empty for the listeners of clients.
    pub(crate) ca: Vec<u8>,
}

impl Files<'_> {
    pub(crate) fn read(self) -> anyhow::Result<Pems> {
        let (certificate, key) = (pem::read(self.certificate)?, pem::read(self.key)?);
        Ok(Pems { certificate, key, ca: self.ca.map(pem::read).transpose()?.unwrap_or_default() })
    }
}

/// Files that were read and fit together.
pub(crate) struct Identity {
    pub(crate) pems: Pems,
    pub(super) config: Arc<ServerConfig>,
    /// When the certificate ends, in seconds since the Unix epoch.
    pub(super) expires_unix_s: Option<i64>,
    /// Why nodes with the same authorities would refuse this certificate now.
    pub(super) refusal: Option<rustls::Error>,
}

impl Identity {
    /// # Errors
    /// When a file cannot be read or holds no such thing, or certificate and key do not fit together.
    pub(crate) fn read(files: Files<'_>) -> anyhow::Result<Self> {
        let pems = files.read()?;
        let chain = pem::certificates(&pems.certificate, files.certificate)?;
        let key = pem::private_key(&pems.key, files.key)?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let (verifier, refusal, protocol) = match files.ca {
            None => (WebPkiClientVerifier::no_client_auth(), None, "http/1.1"),
            Some(path) => {
                let mut authorities = RootCertStore::empty();
                let (added, _) = authorities.add_parsable_certificates(pem::certificates(&pems.ca, path)?);
                ensure!(added > 0, "{} holds no authority's certificate that can be read", path.display());
                let verifier =
                    WebPkiClientVerifier::builder_with_provider(authorities.into(), provider.clone()).build()?;
                let refusal = verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()).err();
                (verifier, refusal, "h2")
            }
        };
        let expires_unix_s = not_after(&chain[0]);
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, key)
            .with_context(|| {
                format!("{} and {} do not fit together", files.certificate.display(), files.key.display())
            })?;
        config.alpn_protocols = vec![protocol.into()];
        Ok(Self { pems, config: Arc::new(config), expires_unix_s, refusal })
    }
}

/// The end of a certificate's validity (RFC 5280, section 4.1), which rustls does not tell.
fn not_after(certificate: &[u8]) -> Option<i64> {
    let fields = |der: &[u8]| yasna::parse_der(der, |it| it.collect_sequence_of(|field| field.read_der())).ok();
    let signed = fields(fields(certificate)?.first()?)?;
    let has_version = yasna::parse_der(signed.first()?, |it| it.read_tagged_der()).ok()?.tag() == Tag::context(0);
    // After the serial number, the algorithm and the issuer.
    let validity = fields(signed.get(3 + usize::from(has_version))?)?;
    yasna::parse_der(validity.get(1)?, unix_s).ok()
}

fn unix_s(time: BERReader<'_, '_>) -> ASN1Result<i64> {
    if time.lookahead_tag()? == TAG_UTCTIME {
        Ok(time.read_utctime()?.datetime().unix_timestamp())
    } else {
        Ok(time.read_generalized_time()?.datetime().unix_timestamp())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_read_in_both_forms_of_time() {
        for (year, unix_s) in [(2030, 1_893_456_000), (2100, 4_102_444_800)] {
            let mut params = rcgen::CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            assert_eq!(not_after(certificate.der()), Some(unix_s));
        }
    }
}
