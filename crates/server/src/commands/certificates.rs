//! The certificates that `insid init` generates.

use std::path::Path;

use anyhow::{Context, ensure};
use host::{files::write_durably, tls::pem};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData,
};
use sha2::{Digest, Sha256};

/// The certificate of the listeners for clients.
pub(crate) const CERTIFICATE_FILE: &str = "tls.crt";
/// The private key of that certificate.
pub(crate) const KEY_FILE: &str = "tls.key";
/// The same two for the private listener, if it has its own.
pub(crate) const PRIVATE_FILES: [&str; 2] = ["private-tls.crt", "private-tls.key"];
/// A node's certificate for mutual TLS with its peers.
pub(crate) const PEER_CERTIFICATE_FILE: &str = "peer.crt";
/// The private key of that certificate.
pub(crate) const PEER_KEY_FILE: &str = "peer.key";
/// The certificate authority (CA) that signs all peer certificates.
pub(crate) const PEER_CA_FILE: &str = "peer-ca.crt";
/// The CA's private key. No node needs it.
pub(crate) const PEER_CA_KEY_FILE: &str = "peer-ca.key";

/// The subject of every generated CA. It must not change: [`Authority::open`] issues certificates for existing CAs under it.
const AUTHORITY_NAME: &str = "InsiDB cluster authority";

/// A certificate and its key, in PEM.
pub(crate) struct Pair {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Pair {
    /// Generates a self-signed certificate for these host names and IP addresses.
    ///
    /// Its subject contains a fingerprint of its key. OpenSSL looks up a trusted certificate by its subject and tries only
    /// the first match, so Python, Node.js and curl cannot trust two certificates with one subject.
    pub(crate) fn self_signed(names: &[String]) -> anyhow::Result<Self> {
        let made = || {
            let key = KeyPair::generate()?;
            let fingerprint =
                Sha256::digest(key.der_bytes()).iter().take(8).fold(0_u64, |n, byte| (n << 8) | u64::from(*byte));
            let mut own = CertificateParams::new(names)?;
            own.distinguished_name.push(DnType::CommonName, format!("InsiDB {fingerprint:016x}"));
            Ok::<_, rcgen::Error>(Self { certificate: own.self_signed(&key)?.pem(), key: key.serialize_pem() })
        };
        made().context("cannot make the certificate")
    }

    /// Writes the certificate and the key to files that only this user can read.
    pub(crate) fn write(&self, dir: &Path, certificate: &str, key: &str) -> anyhow::Result<()> {
        write_durably(dir, certificate, self.certificate.as_bytes())?;
        write_durably(dir, key, self.key.as_bytes())
    }
}

/// A cluster's own certificate authority. To join, a process needs a certificate from it and the cluster's peer token.
pub(crate) struct Authority {
    pair: Pair,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Generates a certificate authority with a new key.
    pub(crate) fn make() -> anyhow::Result<Self> {
        Self::with_key(KeyPair::generate().context("cannot make the key of the nodes' authority")?)
    }

    /// Opens an authority that [`Authority::make`] generated, given the authorities that the nodes trust and its key.
    pub(crate) fn open(trusted: &Path, key_file: &Path) -> anyhow::Result<Self> {
        let key = KeyPair::from_pem(&String::from_utf8_lossy(&pem::read(key_file)?)).ok();
        let key = key.with_context(|| format!("{} holds no private key of an authority", key_file.display()))?;
        let contains = |der: &[u8], part: &[u8]| der.windows(part.len()).any(|window| window == part);
        let certificates = pem::certificates(&pem::read(trusted)?, trusted)?;
        ensure!(
            certificates.iter().any(|der| contains(der, key.der_bytes()) && contains(der, AUTHORITY_NAME.as_bytes())),
            "{} is not the key of a generated authority in {}",
            key_file.display(),
            trusted.display()
        );
        Self::with_key(key)
    }

    fn with_key(key: KeyPair) -> anyhow::Result<Self> {
        let mut ca = CertificateParams::default();
        ca.distinguished_name.push(DnType::CommonName, AUTHORITY_NAME);
        ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let certificate = ca.self_signed(&key).context("cannot make the nodes' authority")?.pem();
        let pair = Pair { certificate, key: key.serialize_pem() };
        Ok(Self { pair, issuer: Issuer::new(ca, key) })
    }

    /// Issues a node's certificate for these host names and IP addresses. It is valid for both TLS roles, since every
    /// node is client and server.
    pub(crate) fn sign(&self, names: &[String]) -> anyhow::Result<Pair> {
        let made = || {
            let key = KeyPair::generate()?;
            let mut node = CertificateParams::new(names)?;
            node.distinguished_name = DistinguishedName::new();
            node.distinguished_name.push(DnType::CommonName, "InsiDB node");
            node.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
            // All generated authorities have one subject, so OpenSSL needs the key's identifier to choose among them.
            node.use_authority_key_identifier_extension = true;
            let certificate = node.signed_by(&key, &self.issuer)?.pem();
            Ok::<_, rcgen::Error>(Pair { certificate, key: key.serialize_pem() })
        };
        made().with_context(|| format!("cannot make a node's certificate for {}", names.join(", ")))
    }

    /// Writes the authority's certificate, which every node needs.
    pub(crate) fn write_certificate(&self, dir: &Path) -> anyhow::Result<()> {
        write_durably(dir, PEER_CA_FILE, self.pair.certificate.as_bytes())
    }

    /// Writes the CA's certificate and key, which are needed to issue certificates for further nodes.
    pub(crate) fn write(&self, dir: &Path) -> anyhow::Result<()> {
        self.pair.write(dir, PEER_CA_FILE, PEER_CA_KEY_FILE)
    }
}
