//! Hands the addresses of a name to hyper's connector, which tries them one after another.

use std::{
    io,
    net::SocketAddr,
    task::{Context, Poll},
    vec,
};

use futures_util::{FutureExt, future::BoxFuture};
use hyper_util::client::legacy::connect::dns;
use tonic::codegen::Service;

use super::Names;

/// Resolves one peer's address, whenever a connection to it is made.
#[derive(Clone, Debug)]
pub(crate) struct Resolver {
    pub(crate) names: Names,
    /// `host:port`.
    pub(crate) address: String,
}

impl Service<dns::Name> for Resolver {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: dns::Name) -> Self::Future {
        let Self { names, address } = self.clone();
        async move { Ok(names.resolve(&address).await?.into_iter()) }.boxed()
    }
}
