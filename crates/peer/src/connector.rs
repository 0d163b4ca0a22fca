//! Connects to a peer with the derived certificates.
//!
//! Every connection begins with a TLS handshake. A listener of 0.7.0 answers it in plain HTTP/2 and hangs up. While
//! [plain text](crate::Plaintext) is allowed, the node then connects again without TLS. It remembers nothing about the peer, which may be
//! upgraded or go back at any time.

use std::{
    io,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use tokio::{net::TcpStream, time::timeout};
use tonic::{
    codegen::{Service, StdError},
    transport::Uri,
};

use crate::{
    names::Resolver,
    tls::{DerivedTls, OTHER_SECRET, derived::NODE_NAME, stream::PeerStream},
};

/// The timeout of a handshake, which no ping of HTTP/2 watches yet.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(4);
const ANSWERS_IN_PLAINTEXT: &str = "the peer answers in plain text, as releases up to 0.7.0 do. To join a cluster that still \
                                    has such nodes, set `feature_level_max` to its level";

/// A peer answers, but this node cannot talk to it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Mismatch(&'static str);

#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) tcp: HttpConnector<Resolver>,
    pub(crate) tls: DerivedTls,
}

impl Connector {
    async fn connect(mut self, uri: Uri) -> Result<PeerStream<TcpStream>, StdError> {
        let socket = self.tcp.call(uri.clone()).await?.into_inner();
        let error = match timeout(HANDSHAKE_TIME_MAX, self.tls.connector.connect(NODE_NAME.try_into()?, socket)).await?
        {
            Ok(stream) => return Ok(PeerStream::tls(stream)),
            Err(error) => error,
        };
        let is_allowed = self.tls.plaintext.is_allowed();
        match tls_error(&error) {
            Some(rustls::Error::InvalidMessage(_)) if is_allowed => {
                tracing::info!(%uri, "the peer runs a release without TLS: connecting in plain text");
            }
            Some(rustls::Error::InvalidMessage(_)) => return Err(Mismatch(ANSWERS_IN_PLAINTEXT).into()),
            Some(_) => return Err(Mismatch(OTHER_SECRET).into()),
            // The plain answer can get lost in the reset that follows it.
            None if is_allowed => {}
            None => return Err(error.into()),
        }
        Ok(PeerStream::Plain(self.tcp.call(uri).await?.into_inner(), self.tls.plaintext))
    }
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

impl Service<Uri> for Connector {
    type Response = TokioIo<PeerStream<TcpStream>>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.tcp.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        self.clone().connect(uri).map(|stream| stream.map(TokioIo::new)).boxed()
    }
}
