//! Takes the views that an aborted command needs.

use commands::{Abort, StoreReader, Views};
use service::{AnyReader, Consistency};
use state::ids::{ScopeId, Store};
use tokio::time::Instant;

use crate::{Executor, error::Error};

impl Executor {
    /// Takes the views that an aborted command needs for its next try.
    ///
    /// # Errors
    /// If there is no such view by the deadline, or if an error has aborted the command.
    pub async fn provide(
        &self,
        views: &mut Views,
        scope: ScopeId,
        need: Abort,
        deadline: Instant,
    ) -> Result<(), Error> {
        match need {
            Abort::Error(error) => Err(error.into()),
            Abort::NeedsView(store) => self.take(views, store, scope, deadline).await,
            Abort::NeedsAlignment(_) if Instant::now() >= deadline => Err(Error::Contended),
            Abort::NeedsAlignment(store) => Box::pin(self.align(views, store, scope, deadline)).await,
            Abort::HasExpired(store, slot) => {
                // The current time is committed first: see `Service::unless_expired`.
                let settled_ms = Box::pin(self.service.log_time(store, scope, slot, deadline)).await?;
                Box::pin(self.take(views, store, scope, deadline)).await?;
                Ok(views.settle(store, settled_ms)?)
            }
            Abort::NeedsOwnBatch | Abort::OtherStore | Abort::NeedsTime | Abort::Writes | Abort::Overtakes => {
                Err(service::Error::Internal(format!("no view helps a command that was aborted with {need:?}")).into())
            }
        }
    }

    async fn take(&self, views: &mut Views, store: Store, scope: ScopeId, deadline: Instant) -> Result<(), Error> {
        let reader = self.reader(store, scope, deadline).await?;
        views.insert(store, reader, self.service.now_ms(store)?);
        Ok(())
    }

    /// Takes a view of the other store between two readers of `store`.
    async fn align(&self, views: &mut Views, store: Store, scope: ScopeId, deadline: Instant) -> Result<(), Error> {
        let witness = self.reader(store, scope, deadline).await?;
        self.take(views, Views::other(store), scope, deadline).await?;
        self.take(views, store, scope, deadline).await?;
        views.align(witness);
        Ok(())
    }

    /// A reader that includes all of the scope's writes that were acknowledged before.
    pub(crate) async fn reader(
        &self,
        store: Store,
        scope: ScopeId,
        deadline: Instant,
    ) -> Result<Box<dyn StoreReader>, Error> {
        Ok(match self.service.reader(store, scope, Consistency::Linearizable, deadline).await? {
            AnyReader::Values(reader) => Box::new(reader),
            AnyReader::Cache(reader) => Box::new(reader),
        })
    }
}
