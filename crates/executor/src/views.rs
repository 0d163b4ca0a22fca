//! Takes the views that an aborted command needs.

use std::sync::Arc;

use commands::{Abort, Snapshot, Views};
use service::{
    AnyReader, Consistency,
    admission::callers::{KeyExpiry, KnownCaller},
};
use state::ids::{ScopeId, Store};
use tokio::time::Instant;

use crate::{Executor, error::Error};

/// The caller that needs a view, and whether the expiry of its API key has been checked.
type Viewer<'a> = (&'a mut Arc<KnownCaller>, KeyExpiry);

impl Executor {
    /// Takes the views that an aborted command needs for its next try. It then checks the caller again, which so sees nothing that was
    /// written after its API key ended.
    ///
    /// # Errors
    /// If there is no such view by the deadline, if the API key has ended, or if an error has aborted the command.
    pub async fn provide(
        &self,
        views: &mut Views,
        mut viewer: Viewer<'_>,
        need: Abort,
        deadline: Instant,
    ) -> Result<(), Error> {
        match need {
            Abort::Error(error) => Err(error.into()),
            Abort::NeedsView(store) => self.take(views, store, &mut viewer, deadline).await,
            Abort::NeedsAlignment(_) if Instant::now() >= deadline => Err(Error::Contended),
            Abort::NeedsAlignment(store) => Box::pin(self.align(views, store, &mut viewer, deadline)).await,
            Abort::HasExpired(store, slot) => {
                // The current time is committed first: see `Service::unless_expired`.
                let settled_ms = Box::pin(self.service.log_time(store, viewer.0.scope(), slot, deadline)).await?;
                Box::pin(self.take(views, store, &mut viewer, deadline)).await?;
                Ok(views.settle(store, settled_ms)?)
            }
            Abort::NeedsOwnBatch | Abort::OtherStore | Abort::NeedsTime | Abort::Writes | Abort::Overtakes => {
                Err(service::Error::Internal(format!("no view helps a command that was aborted with {need:?}")).into())
            }
        }
    }

    async fn take(
        &self,
        views: &mut Views,
        store: Store,
        viewer: &mut Viewer<'_>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let reader = self.reader(store, viewer.0.scope(), deadline).await?;
        let boottime = self.service.env.boottime();
        self.service.callers.renew_at(viewer.0, viewer.1, boottime)?;
        views.insert(store, reader, self.service.ms_at(store, boottime)?);
        Ok(())
    }

    /// Takes a view of the other store between two readers of `store`.
    async fn align(
        &self,
        views: &mut Views,
        store: Store,
        viewer: &mut Viewer<'_>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let witness = self.reader(store, viewer.0.scope(), deadline).await?;
        self.take(views, Views::other(store), viewer, deadline).await?;
        self.take(views, store, viewer, deadline).await?;
        views.align(witness);
        Ok(())
    }

    /// A reader that includes all of the scope's writes that were acknowledged before.
    pub(crate) async fn reader(&self, store: Store, scope: ScopeId, deadline: Instant) -> Result<Snapshot, Error> {
        Ok(match self.service.reader(store, scope, Consistency::Linearizable, deadline).await? {
            AnyReader::Values(reader) => Snapshot::Disk(reader),
            AnyReader::Cache(reader) => Snapshot::Memory(reader),
        })
    }
}
