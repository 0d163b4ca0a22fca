//! A tenant's history, its restores, and scrubs.

use api::history::{BeginRestore, Restore, Restores, Scrub, TenantHistory, WhichHistory, WhichRestore};
use api::path;

use super::{Admin, call, get};
use crate::call::Effect;
use crate::error::Error;

impl Admin {
    /// Returns what can be restored of a tenant, its writes by minute, and its flushes and large deletes.
    ///
    /// # Errors
    /// `restore_refused` if the cluster keeps no history; see [`Error`].
    pub async fn history(&self, which: &WhichHistory) -> Result<TenantHistory, Error> {
        self.client.read_json(&call(Effect::Read, path::HISTORY).json(which)).await
    }

    /// Begins a restore, which the cluster then runs. [`Admin::restores`] shows how far it has come.
    ///
    /// # Errors
    /// `restore_refused` with the reason; see [`Error`].
    pub async fn begin_restore(&self, restore: &BeginRestore) -> Result<Restore, Error> {
        self.client.issue(call(Effect::Write, path::HISTORY_RESTORE).json(restore), self.idempotency_key.clone()).await
    }

    /// Lists the newest restore of each tenant, newest first.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn restores(&self) -> Result<Vec<Restore>, Error> {
        Ok(self.client.read_json::<Restores>(&get(path::HISTORY_RESTORES)).await?.restores)
    }

    /// Cancels a restore, which has then changed nothing. Only the keys that `only_missing` has brought back stay.
    ///
    /// # Errors
    /// `restore_refused` if it is too late; see [`Error`].
    pub async fn cancel_restore(&self, id: u64) -> Result<Restore, Error> {
        let mut which = WhichRestore::default();
        which.id = id;
        // It may be repeated, so it is retried like a read.
        self.client.read_json(&call(Effect::Read, path::HISTORY_CANCEL).json(&which)).await
    }

    /// Asks every node to remove the bytes of deleted tenants from its files. [`Admin::scrub`] shows which nodes are done.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn begin_scrub(&self) -> Result<Scrub, Error> {
        self.client.read_json(&call(Effect::Read, path::CLUSTER_SCRUB)).await
    }

    /// Returns the newest scrub.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn scrub(&self) -> Result<Scrub, Error> {
        self.client.read_json(&get(path::CLUSTER_SCRUB)).await
    }
}
