//! The fields of a certificate that rustls does not expose (RFC 5280, section 4.1).

use std::net::IpAddr;

use yasna::Tag;

/// The DER of the subjectAltName extension's id, 2.5.29.17.
const ALT_NAMES_ID: [u8; 5] = [6, 3, 85, 29, 17];

/// The same for extendedKeyUsage, 2.5.29.37, and for its purpose serverAuth, 1.3.6.1.5.5.7.3.1.
const PURPOSES_ID: [u8; 5] = [6, 3, 85, 29, 37];
const SERVER_ID: [u8; 10] = [6, 8, 43, 6, 1, 5, 5, 7, 3, 1];

/// The signed part of a certificate. Each field is in DER.
pub struct Fields {
    pub(super) issuer: Vec<u8>,
    pub(super) validity: Vec<u8>,
    pub(super) subject: Vec<u8>,
    /// The optional fields after the public key.
    rest: Vec<Vec<u8>>,
}

impl Fields {
    /// Reads a certificate in DER. `None` if it is malformed.
    pub fn of(certificate: &[u8]) -> Option<Self> {
        let signed = elements(elements(certificate)?.first()?)?;
        let has_version = tagged(signed.first()?, 0).is_some();
        let [_serial, _algorithm, issuer, validity, subject, _key, rest @ ..] = &signed[usize::from(has_version)..]
        else {
            return None;
        };
        Some(Self { issuer: issuer.clone(), validity: validity.clone(), subject: subject.clone(), rest: rest.to_vec() })
    }

    /// Whether the certificate is its own issuer.
    pub fn is_self_signed(&self) -> bool {
        self.issuer == self.subject
    }

    /// The host names and IP addresses for which the certificate is valid.
    pub fn hosts(&self) -> Vec<String> {
        let host = |name: &Vec<u8>| match tagged(name, 7) {
            Some(ip) => {
                let (v4, v6) = (<[u8; 4]>::try_from(&ip[..]), <[u8; 16]>::try_from(&ip[..]));
                Some(v4.map(IpAddr::from).or(v6.map(IpAddr::from)).ok()?.to_string())
            }
            None => String::from_utf8(tagged(name, 2)?).ok(),
        };
        self.extension(ALT_NAMES_ID).iter().flatten().filter_map(host).collect()
    }

    /// Whether a server may use the certificate.
    pub(super) fn is_for_servers(&self) -> bool {
        self.extension(PURPOSES_ID).is_none_or(|purposes| purposes.iter().any(|id| *id == SERVER_ID))
    }

    fn extension(&self, wanted: [u8; 5]) -> Option<Vec<Vec<u8>>> {
        let extensions = elements(&self.rest.iter().find_map(|field| tagged(field, 3))?)?;
        let mut extensions = extensions.iter().filter_map(|extension| elements(extension));
        let extension = extensions.find(|parts| parts.first().is_some_and(|id| *id == wanted))?;
        elements(&yasna::parse_der(extension.last()?, |it| it.read_bytes()).ok()?)
    }
}

/// The elements of a sequence.
pub(super) fn elements(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_der(der, |it| it.collect_sequence_of(|element| element.read_der())).ok()
}

/// The content of a value, if it has the context-specific tag `number`.
fn tagged(der: &[u8], number: u64) -> Option<Vec<u8>> {
    let value = yasna::parse_der(der, |it| it.read_tagged_der()).ok()?;
    (value.tag() == Tag::context(number)).then(|| value.value().to_vec())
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
            let fields = Fields::of(certificate.unwrap().der()).unwrap();
            assert_eq!((fields.hosts(), fields.is_self_signed()), (hosts.to_vec(), is_self_signed));
        }
    }
}
