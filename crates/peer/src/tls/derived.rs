//! The certificates that every node derives from the instance secret, so that TLS needs no setting.
//!
//! 1. A secret gives the seed of an Ed25519 key. That key is a certificate authority, and also the key of the nodes' one
//!    certificate. Both ends verify the other's chain as usual, so only holders of the secret complete a handshake.
//! 2. During a change of the secret, a node trusts both authorities, and its chain includes the new authority signed by the
//!    previous one. So it can talk to nodes that know either secret.
//! 3. A client names its authorities by ALPN, and a listener presents its certificate only if it knows one of them. Otherwise
//!    anybody who reaches the port would get a public key, and could test guesses of a weak secret offline.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    pki_types::PrivatePkcs8KeyDer,
    server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
    version::TLS13,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::Plaintext;

/// The name in the nodes' certificate. No host name is checked, since every holder of the secret could certify any.
pub(crate) const NODE_NAME: &str = "node.insidb.invalid";
/// What precedes the seed of an Ed25519 key in PKCS #8 (RFC 8410, section 10.3).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Both sides of TLS by the instance secret. Clones share the switch for plain text.
#[derive(Clone)]
pub struct DerivedTls {
    pub(crate) acceptor: TlsAcceptor,
    pub(crate) connector: TlsConnector,
    pub(crate) plaintext: Plaintext,
}

impl DerivedTls {
    /// Derives the certificates from the seed of the instance secret, and from that of the previous secret during a change.
    /// Plain text is forbidden at first.
    ///
    /// # Errors
    /// When rcgen or rustls refuses a key or a certificate. No seed causes that.
    pub fn new(seed: &[u8; 32], previous: Option<&[u8; 32]>) -> anyhow::Result<Self> {
        let (own, previous) = (Authority::new(seed)?, previous.map(Authority::new).transpose()?);
        let mut chain =
            vec![CertificateParams::new([NODE_NAME.to_owned()])?.signed_by(&own.key, &own.issuer())?.into()];
        if let Some(previous) = &previous {
            chain.push(own.params.signed_by(&own.key, &previous.issuer())?.into());
        }
        let (mut roots, mut names) = (RootCertStore::empty(), Vec::new());
        for authority in [&own].into_iter().chain(&previous) {
            roots.add(authority.params.self_signed(&authority.key)?.into())?;
            names.push(authority.name.clone().into_bytes());
        }
        let (provider, roots) = (Arc::new(rustls::crypto::ring::default_provider()), Arc::new(roots));
        let key = PrivatePkcs8KeyDer::from(own.key.serialize_der());
        let certified = Arc::new(CertifiedKey::from_der(chain, key.into(), &provider)?);

        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(OnlyToPeers { names: names.clone(), certified: certified.clone() }));
        // All nodes have one name, so a client would offer one node's ticket to another.
        server.send_tls13_tickets = 0;
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(roots)
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
        (server.alpn_protocols, client.alpn_protocols) = (names.clone(), names);
        Ok(Self {
            acceptor: Arc::new(server).into(),
            connector: Arc::new(client).into(),
            plaintext: Plaintext::default(),
        })
    }
}

/// The certificate authority of one secret. Its key and its name are part of the protocol among nodes.
struct Authority {
    key: KeyPair,
    name: String,
    params: CertificateParams,
}

impl Authority {
    fn new(seed: &[u8; 32]) -> Result<Self, rcgen::Error> {
        let key = KeyPair::try_from([PKCS8_PREFIX, &seed[..]].concat())?;
        let name = format!("insidb/{}", URL_SAFE_NO_PAD.encode(key.public_key_raw()));
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name.as_str());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ok(Self { key, name, params })
    }

    fn issuer(&self) -> Issuer<'_, &KeyPair> {
        Issuer::from_params(&self.params, &self.key)
    }
}

/// Presents the certificate to clients that name one of this node's authorities.
#[derive(Debug)]
struct OnlyToPeers {
    names: Vec<Vec<u8>>,
    certified: Arc<CertifiedKey>,
}

impl ResolvesServerCert for OnlyToPeers {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        hello.alpn()?.any(|name| self.names.iter().any(|own| own == name)).then(|| self.certified.clone())
    }
}
