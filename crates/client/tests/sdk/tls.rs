//! TLS, with a private certificate and without.

use crate::scripted::{Reply, Server, nowhere};
use crate::scripted_tls;
use insidb_client::{Client, Error, WatchOptions};

#[tokio::test]
async fn a_private_ca_is_trusted_when_it_is_given() {
    let (server, pem) = scripted_tls::start([Reply::json(200, r#"{"data":"v"}"#)]);
    let client = Client::builder().url(server.url()).ca_certificate(pem).build().unwrap();
    assert_eq!(client.values().get("k").await.unwrap().value.as_deref(), Some("v"));
}

#[tokio::test]
async fn a_private_ca_is_not_trusted_otherwise() {
    let (server, _) = scripted_tls::start([Reply::json(200, r#"{"data":"v"}"#)]);
    let other = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap().cert.pem();
    let client = Client::builder().url(server.url()).ca_certificate(other).tries_max(1).build().unwrap();
    let error = client.values().set("k", "v").await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error}");
    assert!(error.to_string().contains("certificate"), "{error}");
    assert!(server.requests().is_empty());
}

#[tokio::test]
async fn a_key_never_goes_from_tls_to_plain_text() {
    let plain = Server::start([Reply::json(200, "{}")]);
    let (server, pem) = scripted_tls::start([Reply::json(307, "").with("location", plain.url())]);
    let client = Client::builder().url(server.url()).key("insi_k").ca_certificate(pem).build().unwrap();
    let error = client.values().set("k", "v").await.unwrap_err();
    assert!(matches!(error, Error::UnexpectedAnswer { status: 307, .. }), "{error}");
    assert!(plain.requests().is_empty());
}

/// Whichever node is tried last, the error of a read and of a watch names the certificate, and the node that has it.
#[tokio::test]
async fn an_untrusted_certificate_is_named_beside_a_stopped_node_and_after_a_move() {
    let (target, _) = scripted_tls::start([]);
    let moved = Reply::problem(421, "moved").with("x-insidb-moved-to", target.url());
    let source = Server::start(vec![moved; 4]);
    let other = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap().cert.pem();
    let (old, new, stopped) = (source.url(), target.url(), nowhere());
    for urls in [vec![&new, &stopped], vec![&new, &stopped, &old], vec![&old, &new, &stopped]] {
        let builder = Client::builder().urls(urls.clone()).ca_certificate(other.clone());
        let values = builder.tries_max(1).build().unwrap().values();
        let of_watch = values.watch("", WatchOptions::default()).await.err().unwrap();
        for error in [values.get("k").await.unwrap_err(), of_watch] {
            let text = error.to_string();
            assert!(error.is_retry_safe() && text.contains(&format!("{new}: invalid peer certificate")), "{text}");
            assert_eq!(text.contains(&format!("{stopped}:")), !urls.contains(&&old), "{text}");
            assert_eq!(text.ends_with(&format!("moved there from {old}")), urls.contains(&&old), "{text}");
            assert!(!text.contains(&format!("cannot reach {old}:")), "{text}");
        }
    }
}
