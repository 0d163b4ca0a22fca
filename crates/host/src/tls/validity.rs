//! Finds out whether clients or peers would refuse a certificate now, and says why.

use std::sync::Arc;

use jiff::Timestamp;
use rustls::{
    CertificateError, Error, RootCertStore,
    client::{verify_server_cert_signed_by_trust_anchor, verify_server_name},
    crypto::CryptoProvider,
    server::{ParsedCertificate, danger::ClientCertVerifier},
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::fields::Fields;

/// When a certificate is valid, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Period {
    not_before: i64,
    pub(super) not_after: i64,
}

impl Period {
    pub(super) fn of(certificate: &[u8]) -> Option<Self> {
        let validity = Fields::of(certificate)?.0.validity().clone();
        Some(Self { not_before: validity.not_before.timestamp(), not_after: validity.not_after.timestamp() })
    }

    /// Why the certificate is not valid at `now`. The text follows the file's name.
    pub(super) fn refusal(self, now: UnixTime) -> Option<String> {
        let now = now.as_secs().cast_signed();
        let date = |unix_s| Timestamp::from_second(unix_s).unwrap_or(Timestamp::MAX);
        if now > self.not_after {
            Some(format!("expired at {}: renew the certificate", date(self.not_after)))
        } else if now < self.not_before {
            Some(format!("is not valid before {}: check this machine's clock, or wait", date(self.not_before)))
        } else {
            None
        }
    }
}

/// Whether the certificate names this host or IP address, itself or by a wildcard.
pub fn is_valid_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let (certificate, name) = (ParsedCertificate::try_from(certificate), ServerName::try_from(host));
    matches!((certificate, name), (Ok(certificate), Ok(name)) if verify_server_name(&certificate, &name).is_ok())
}

/// Repeats the certificate checks of a peer that trusts the same authorities. Each node is both a TLS client and a TLS
/// server of the others.
pub(super) struct PeerChecks<'a> {
    pub(super) provider: &'a CryptoProvider,
    pub(super) authorities: Arc<RootCertStore>,
    pub(super) client_verifier: Arc<dyn ClientCertVerifier>,
    /// The name or IP address by which peers call this node.
    pub(super) host: Option<&'a str>,
}

impl PeerChecks<'_> {
    /// Why peers would refuse the chain at `now`. The text follows the file's name.
    pub(super) fn refusal(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Option<String> {
        let reason = match self.verify(chain, now).err()? {
            Error::InvalidCertificate(error) => explain(&error),
            error => error.to_string(),
        };
        Some(format!("will be refused by the other nodes: {reason}"))
    }

    fn verify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        let (own, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.client_verifier.verify_client_cert(own, intermediates, now)?;
        let (own, algorithms) =
            (ParsedCertificate::try_from(own)?, self.provider.signature_verification_algorithms.all);
        verify_server_cert_signed_by_trust_anchor(&own, &self.authorities, intermediates, now, algorithms)?;
        let name = self.host.and_then(|host| ServerName::try_from(host).ok());
        name.map_or(Ok(()), |name| verify_server_name(&own, &name))
    }
}

fn explain(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "no authority in `peer_tls_ca` has signed the certificate. Add its authority to that file, and any \
             intermediate certificates to its own"
                .to_owned()
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            format!("{error}. Issue it with extendedKeyUsage=serverAuth,clientAuth")
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            format!("{error}. Issue it with the host of `peer_advertise`, or else of `peer_address`, in subjectAltName")
        }
        CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. } => {
            format!("an intermediate {error}")
        }
        _ => format!("{error}. A node needs an X.509 v3 certificate that is not itself an authority"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_period_is_read_in_both_forms_of_time() {
        for (year, not_after) in [(2030, 1_893_456_000), (2100, 4_102_444_800)] {
            let mut params = rcgen::CertificateParams::default();
            params.not_before = rcgen::date_time_ymd(2000, 1, 1);
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            assert_eq!(Period::of(certificate.der()), Some(Period { not_before: 946_684_800, not_after }));
        }
    }
}
