//! Prepares a change of a tenant's databases, in the first two of the [three steps](state::databases).

use state::{
    api_keys::Entity,
    command::{Admin, KeyRef},
    databases::{Layout, Numbers},
};
use tokio::time::Instant;

use super::{Consistency, Error, Service};

/// Why a tenant cannot get a layout.
pub enum Unchanged {
    /// The database with this number has so many keys.
    NotEmpty(u8, u64),
    /// Another change has come between the steps.
    Overtaken,
}

impl Service {
    /// Closes the databases that `new` changes, and checks that they are empty. Returns the epoch that the layout must name.
    pub async fn vacate(
        &self,
        entity: &Entity,
        new: Layout,
        deadline: Instant,
    ) -> Result<Result<u64, Unchanged>, Error> {
        let (key, changed) = (KeyRef::Id(entity.id), entity.databases.layout().changed_by(new));
        if changed.is_empty() {
            return Ok(Ok(entity.databases.epoch));
        }
        // A database that is in use is not closed at all.
        if let Some(used) = self.first_used(entity, changed, deadline).await? {
            return Ok(Err(used));
        }
        self.administer(Admin::FenceDatabases(key.clone(), changed), deadline).await?;
        let fenced = self.entity(&key, deadline).await?;
        if (fenced.databases.chosen, fenced.databases.closed) != (entity.databases.chosen, changed) {
            return Ok(Err(Unchanged::Overtaken));
        }
        let Some(used) = self.first_used(entity, changed, deadline).await? else {
            return Ok(Ok(fenced.databases.epoch));
        };
        self.administer(Admin::FenceDatabases(key, Numbers::default()), deadline).await?;
        Ok(Err(used))
    }

    /// The first of these databases that has keys.
    pub async fn first_used(
        &self,
        entity: &Entity,
        numbers: Numbers,
        deadline: Instant,
    ) -> Result<Option<Unchanged>, Error> {
        for database in numbers.iter().filter_map(|number| entity.databases.select(number)) {
            let reader = self.reader(database.store(), entity.scope, Consistency::Linearizable, deadline).await?;
            let keys = reader.usage_in(entity.scope, database.space())?.keys;
            if keys > 0 {
                return Ok(Some(Unchanged::NotEmpty(database.number(), keys)));
            }
        }
        Ok(None)
    }
}
