//! The real network: gRPC over the node's own listener.

use std::sync::Arc;

use anyhow::Context;
use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::{net::TcpListener, sync::watch};

use super::{
    client::Channels,
    names::{Names, SystemLookup},
    network::{Inbound, Network, PeerOptions, ServeOptions, Way},
    server::serve,
};

/// The real network.
pub struct Grpc {
    serves: bool,
    names: Names,
    /// Taken by the call of `serve`.
    listener: Mutex<Option<TcpListener>>,
}

impl Grpc {
    /// Serves peers on `listener`. A single node passes `None`.
    pub fn new(listener: Option<TcpListener>) -> Self {
        let (serves, names) = (listener.is_some(), Names::new(SystemLookup));
        Self { serves, names, listener: Mutex::new(listener) }
    }

    /// Uses `names` to resolve the peers' host names.
    pub fn with_names(self, names: Names) -> Self {
        Self { names, ..self }
    }
}

impl Network for Grpc {
    fn serves(&self) -> bool {
        self.serves
    }

    fn way(&self, options: PeerOptions) -> Arc<dyn Way> {
        Arc::new(Channels::new(options, self.names.clone()))
    }

    fn serve(
        &self,
        options: ServeOptions,
        inbound: Arc<dyn Inbound>,
        stopping: watch::Receiver<bool>,
    ) -> BoxFuture<'static, anyhow::Result<()>> {
        let listener = self.listener.lock().take();
        async move {
            let listener = listener.context("the peers' listener is served already")?;
            serve(listener, options, inbound, stopping).await
        }
        .boxed()
    }
}
