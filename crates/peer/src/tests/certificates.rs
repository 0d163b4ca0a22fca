//! Tests which peers may connect with TLS.

use super::*;

pub(super) fn certificates() -> (PeerTls, PeerTls) {
    let make = || {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut ca = rcgen::CertificateParams::new(Vec::new()).unwrap();
        ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let ca_certificate = ca.self_signed(&key).unwrap();
        let issuer = rcgen::Issuer::new(ca, key);
        let node_key = rcgen::KeyPair::generate().unwrap();
        let node = rcgen::CertificateParams::new(["127.0.0.1", "db1"].map(str::to_owned)).unwrap();
        let certificate = node.signed_by(&node_key, &issuer).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let files = [("crt", certificate.pem()), ("key", node_key.serialize_pem()), ("ca", ca_certificate.pem())];
        let [certificate, key, ca] = files.map(|(name, pem)| {
            std::fs::write(dir.path().join(name), pem).unwrap();
            dir.path().join(name)
        });
        let files = identity::Files { certificate: &certificate, key: &key, ca: Some(&ca) };
        PeerTls::Given(Acceptor::new(identity::Identity::read(files, None).unwrap()))
    };
    (make(), make())
}

#[tokio::test]
async fn with_tls_both_ends_must_have_the_clusters_certificates() {
    let (ours, others) = certificates();
    let node = start_at("127.0.0.1:0", Some(ours.clone())).await;
    let inside = peers(b"secret", Some(CLUSTER), Some(ours));
    assert_eq!(call(&inside, &node, b"abc").await.unwrap().as_ref(), b"cba");
    let refused = call(&peers(b"secret", Some(CLUSTER), Some(others)), &node, b"abc").await;
    assert!(matches!(refused, Err(WireError::Unreachable(_) | WireError::Broken(_))), "{refused:?}");
    // The instance secret does not replace them, in either direction.
    assert_eq!(call(&own(), &node, b"abc").await, Err(WireError::Refused(OTHER_SECRET.to_owned())));
    assert!(matches!(call(&inside, &start().await, b"abc").await, Err(WireError::Unreachable(_))));
}

#[tokio::test]
async fn nodes_connect_if_they_share_a_secret_be_it_the_previous_one() {
    let secrets = [(1, None), (2, Some(1)), (2, None), (3, Some(2)), (1, Some(2))];
    for (own, previous) in secrets {
        let node = start_at("127.0.0.1:0", Some(derived(own, previous))).await;
        for (other, its_previous) in secrets {
            let shares = [Some(own), previous].into_iter().flatten().any(|it| it == other || Some(it) == its_previous);
            let expected = if shares { Ok("cba".into()) } else { Err(WireError::Refused(OTHER_SECRET.to_owned())) };
            let caller = peers(b"secret", Some(CLUSTER), Some(derived(other, its_previous)));
            assert_eq!(call(&caller, &node, b"abc").await, expected, "{other} {its_previous:?} to {own} {previous:?}");
        }
    }
}

#[tokio::test]
async fn the_listener_needs_a_clients_certificate_and_shows_its_own_only_to_peers() {
    let node = start().await;
    let PeerTls::Derived(tls) = derived(1, None) else { unreachable!() };
    let connect = async |change: fn(&mut rustls::ClientConfig)| {
        let mut config = rustls::ClientConfig::clone(tls.connector.config());
        change(&mut config);
        let (name, socket) = (NODE_NAME.try_into().unwrap(), TcpStream::connect(node.address).await.unwrap());
        tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, socket).await
    };
    assert!(connect(|_| ()).await.unwrap().read_u8().await.is_ok(), "HTTP/2 begins");
    assert!(connect(|config| config.alpn_protocols.clear()).await.is_err());
    let with_foreign_key = connect(|config| {
        let PeerTls::Derived(other) = derived(2, None) else { unreachable!() };
        config.client_auth_cert_resolver = other.connector.config().client_auth_cert_resolver.clone();
    });
    assert!(with_foreign_key.await.unwrap().read_u8().await.is_err());
}

/// A listener as in 0.7.0: tonic without TLS. It echoes calls.
struct Earlier;

#[tonic::async_trait]
impl Peer for Earlier {
    type GroupStreamStream = Streaming<Payload>;

    async fn group(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        Ok(Response::new(request.into_inner()))
    }

    async fn group_stream(&self, request: Request<Streaming<Payload>>) -> Result<Response<Streaming<Payload>>, Status> {
        Ok(Response::new(request.into_inner()))
    }

    async fn node(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        self.group(request).await
    }
}

#[tokio::test]
async fn a_peer_without_tls_is_called_only_while_plain_text_is_allowed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(Server::builder().serve_with_incoming(PeerServer::new(Earlier), TcpIncoming::from(listener)));
    let tls = derived(1, None);
    let peers = peers(b"secret", Some(CLUSTER), Some(tls.clone()));
    let ask = async || peers.call(&address, route(), Bytes::from_static(b"abc"), WAIT).await;
    let refused = ask().await;
    assert!(matches!(&refused, Err(WireError::Refused(why)) if why.contains("feature_level_max")), "{refused:?}");
    tls.plaintext().set_allowed(true);
    assert_eq!(ask().await.unwrap().as_ref(), b"abc");
    tls.plaintext().set_allowed(false);
    assert!(ask().await.is_err(), "the open connection is still used");
}

#[tokio::test]
async fn the_certificate_must_be_that_of_the_name_and_not_of_the_address_it_leads_to() {
    let (ours, _) = certificates();
    let node = start_at("127.0.0.1:0", Some(ours.clone())).await;
    for (name, is_certified) in [("db1", true), ("db2", false)] {
        let (names, mut queries) = manual_names();
        let peers = named(names, Some(ours.clone()));
        let address = format!("{name}:{}", node.address.port());
        let answer = async { queries.recv().await.unwrap().1.send(Ok(vec![node.address])).unwrap() };
        let (answered, ()) = tokio::join!(peers.call(&address, route(), Bytes::from_static(b"abc"), WAIT), answer);
        assert_eq!(answered.is_ok(), is_certified, "{name}: {answered:?}");
    }
}
