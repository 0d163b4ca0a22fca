//! Checks a listener's certificates as a client would, as far as that is possible without the authorities that the client trusts.

use rustls::{
    CertificateError, Error, RootCertStore, client::verify_server_cert_signed_by_trust_anchor,
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, UnixTime};

use super::{
    fields::Fields,
    validity::{Period, is_valid_for},
};

/// A listener's own certificate, and those that it sends with it.
pub struct Chain {
    /// The own certificate, its issuer, and so on.
    path: Vec<CertificateDer<'static>>,
    /// Whether the file has further certificates.
    has_others: bool,
}

impl Chain {
    /// `all` begins with the own certificate.
    pub(super) fn new(mut all: Vec<CertificateDer<'static>>) -> Self {
        let mut path = vec![all.remove(0)];
        while let Some(at) = path.last().and_then(|last| issuer_among(last, &all)) {
            path.push(all.remove(at));
        }
        Self { path, has_others: !all.is_empty() }
    }

    /// The listener's own certificate.
    pub fn own(&self) -> &CertificateDer<'static> {
        &self.path[0]
    }

    /// The name of the authority that a client must trust, in DER.
    pub fn authority(&self) -> Option<Vec<u8>> {
        Some(Fields::of(self.path.last()?)?.0.issuer().as_raw().to_vec())
    }

    /// The hosts of an earlier certificate for which this one is not valid.
    pub fn dropped_hosts(&self, earlier: &Self) -> Vec<String> {
        let [mut dropped, own] =
            [earlier, self].map(|it| Fields::of(it.own()).map(|it| it.hosts()).unwrap_or_default());
        dropped.retain(|host| !own.contains(host) && !is_valid_for(self.own(), host));
        dropped
    }

    /// When the first of them expires, in seconds since the Unix epoch.
    pub fn expires_unix_s(&self) -> Option<i64> {
        self.path.iter().filter_map(|it| Some(Period::of(it)?.not_after)).min()
    }

    /// Why a client that connects to one of these hosts would refuse it now. Each text follows the certificate's name.
    pub fn objections(&self, hosts: &[String]) -> Vec<String> {
        let (now, Some(own)) = (UnixTime::now(), Fields::of(self.own())) else { return Vec::new() };
        let outdated = self.path.iter().enumerate().filter_map(|(at, it)| {
            Some(format!("{}{}", if at > 0 { "has an issuer that " } else { "" }, Period::of(it)?.refusal(now)?))
        });
        let unnamed = hosts.iter().filter(|host| !is_valid_for(self.own(), host));
        let unnamed =
            unnamed.map(|host| format!("is not valid for {host}, where clients are sent: add that to subjectAltName"));
        let fault = self.fault(now);
        let is_authority =
            matches!(&fault, Some(CertificateError::Other(it)) if it.to_string().contains("CaUsedAsEndEntity"));
        let lacks_issuer = (self.has_others && self.path.len() == 1 && !own.is_self_signed())
            || (self.path.len() > 1 && fault == Some(CertificateError::BadSignature));
        let others = [
            (own.hosts().is_empty(), "names no host: issue it with a subjectAltName"),
            (!own.is_for_servers(), "is not for servers: issue it with extendedKeyUsage=serverAuth"),
            (is_authority, "is that of an authority, which insic refuses: issue it with basicConstraints=CA:FALSE"),
            (lacks_issuer, "is not signed by the certificates after it: append those of its own issuer"),
        ];
        outdated
            .chain(unnamed)
            .chain(others.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()))
            .collect()
    }

    /// What a client finds that trusts the last of them.
    fn fault(&self, now: UnixTime) -> Option<CertificateError> {
        let (top, own) = (self.path.last()?, ParsedCertificate::try_from(self.own()).ok()?);
        let between = self.path.get(1..self.path.len() - 1).unwrap_or_default();
        let (mut trusted, provider) = (RootCertStore::empty(), rustls::crypto::ring::default_provider());
        trusted.add_parsable_certificates([top.clone()]);
        let algorithms = provider.signature_verification_algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&own, &trusted, between, now, algorithms) {
            Err(Error::InvalidCertificate(fault)) => Some(fault),
            _ => None,
        }
    }
}

/// The position of a certificate's issuer, unless it is its own.
fn issuer_among(certificate: &[u8], others: &[CertificateDer<'_>]) -> Option<usize> {
    let Fields(own) = Fields::of(certificate).filter(|it| !it.is_self_signed())?;
    others.iter().position(|it| Fields::of(it).is_some_and(|it| it.0.subject().as_raw() == own.issuer().as_raw()))
}
