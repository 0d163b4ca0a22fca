//! The fields of a certificate that rustls does not expose.

use std::net::IpAddr;

use x509_parser::{certificate::X509Certificate, extensions::GeneralName};

/// A parsed certificate.
pub struct Fields<'a>(pub(super) X509Certificate<'a>);

impl<'a> Fields<'a> {
    /// Reads a certificate in DER. `None` if it is malformed.
    pub fn of(certificate: &'a [u8]) -> Option<Self> {
        x509_parser::parse_x509_certificate(certificate).ok().map(|(_, parsed)| Self(parsed))
    }

    /// Whether the certificate is its own issuer.
    pub fn is_self_signed(&self) -> bool {
        self.0.issuer().as_raw() == self.0.subject().as_raw()
    }

    /// The host names and IP addresses for which the certificate is valid.
    pub fn hosts(&self) -> Vec<String> {
        let host = |name: &GeneralName<'_>| match *name {
            GeneralName::DNSName(name) => Some(name.to_owned()),
            GeneralName::IPAddress(ip) => {
                let (v4, v6) = (<[u8; 4]>::try_from(ip), <[u8; 16]>::try_from(ip));
                Some(v4.map(IpAddr::from).or(v6.map(IpAddr::from)).ok()?.to_string())
            }
            _ => None,
        };
        let names = self.0.subject_alternative_name().ok().flatten();
        names.iter().flat_map(|names| &names.value.general_names).filter_map(host).collect()
    }

    /// Whether a server may use the certificate.
    pub(super) fn is_for_servers(&self) -> bool {
        self.0.extended_key_usage().ok().flatten().is_none_or(|purposes| purposes.value.server_auth)
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair};

    use super::*;

    #[test]
    fn the_hosts_and_the_issuer_are_read() {
        let hosts = ["localhost", "*.db.example", "10.0.0.1", "fd00::2"].map(str::to_owned);
        let (params, key) = (CertificateParams::new(hosts.clone()).unwrap(), KeyPair::generate().unwrap());
        let mut authority = CertificateParams::default();
        authority.distinguished_name.push(DnType::CommonName, "authority");
        let issued = params.signed_by(&key, &Issuer::new(authority, KeyPair::generate().unwrap()));
        for (certificate, is_self_signed) in [(params.self_signed(&key), true), (issued, false)] {
            let certificate = certificate.unwrap();
            let fields = Fields::of(certificate.der()).unwrap();
            assert_eq!((fields.hosts(), fields.is_self_signed()), (hosts.to_vec(), is_self_signed));
        }
    }
}
