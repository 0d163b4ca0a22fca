//! Stops replicating the log to a member that keeps falling further behind.
//!
//! openraft keeps the log for a member as long as it is sending it entries, however slowly. So a persistently slow
//! member would fill the other members' disks. Once it lags beyond a bound, its stream is cut. The log can then be
//! purged, and the member receives a snapshot, whose size is bounded by the state.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures_util::{
    StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use openraft::RaftMetrics;
use tokio::sync::watch;

use crate::{
    transport::wire::{Frames, Route, Wire, WireError},
    types::{MemberId, TypeConfig},
};

/// Returns the members whose next entry is before index `start`, as far as the leader knows. Members whose next entry
/// is already purged are excluded, because they get a snapshot anyway.
pub(super) fn laggards(metrics: &RaftMetrics<TypeConfig>, start: u64) -> Vec<MemberId> {
    let purged = metrics.purged.as_ref().map(|last| last.index);
    let lags = |matched: u64| Some(matched) >= purged && matched + 1 < start;
    let matched = metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id);
    let behind = matched.filter(|(_, matched)| matched.as_ref().is_some_and(|last| lags(last.index)));
    behind.map(|(id, _)| *id).collect()
}

/// Cuts the replication streams to individual members. Clones act on the same streams.
#[derive(Clone, Default)]
pub(crate) struct StreamCutter(watch::Sender<BTreeMap<MemberId, u64>>);

impl StreamCutter {
    /// Cuts every stream to `member` that is currently open.
    pub(crate) fn cut(&self, member: MemberId) {
        self.0.send_modify(|cuts| *cuts.entry(member).or_default() += 1);
    }

    /// Returns a future that completes at the next cut of `member`'s streams.
    fn next(&self, member: MemberId) -> BoxFuture<'static, ()> {
        let mut cuts = self.0.subscribe();
        let before = cuts.borrow().get(&member).copied();
        Box::pin(async move {
            if cuts.wait_for(|cuts| cuts.get(&member).copied() != before).await.is_err() {
                // The group has shut down, and its streams are dropped with it.
                std::future::pending().await
            }
        })
    }
}

type Open =
    dyn Fn(String, Route, BoxStream<'static, Bytes>) -> BoxFuture<'static, Result<Frames, WireError>> + Send + Sync;

/// Opens streams to other members over any [`Wire`], such that a [`StreamCutter`] can cut them.
#[derive(Clone)]
pub(crate) struct CuttableStreams {
    open: Arc<Open>,
    pub(crate) stream_cutter: StreamCutter,
}

impl CuttableStreams {
    pub(crate) fn new<W: Wire>(wire: W) -> Self {
        let open = move |address: String, route: Route, frames: BoxStream<'static, Bytes>| {
            let wire = wire.clone();
            let opened: BoxFuture<'static, _> = Box::pin(async move { wire.stream(&address, route, frames).await });
            opened
        };
        Self { open: Arc::new(open), stream_cutter: StreamCutter::default() }
    }

    /// See [`Wire::stream`].
    pub(crate) async fn open(
        &self,
        address: String,
        route: Route,
        frames: BoxStream<'static, Bytes>,
    ) -> Result<Frames, WireError> {
        let cut = self.stream_cutter.next(route.to);
        let answers = (self.open)(address, route, frames).await?;
        let until_cut = stream::unfold(Some((answers, cut)), |state| async move {
            let (mut answers, mut cut) = state?;
            tokio::select! {
                answer = answers.next() => Some((answer?, Some((answers, cut)))),
                () = &mut cut => Some((Err(WireError::Broken("the peer is too far behind".to_owned())), None)),
            }
        });
        Ok(until_cut.boxed())
    }
}
