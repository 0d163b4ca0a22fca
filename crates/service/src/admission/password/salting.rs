//! Brings every password that works under its cluster's salt.
//!
//! A stored hash cannot be salted without its password. So a node salts those that its clients or its environment have presented: an
//! unsalted one as soon as the cluster has feature level 11, and that of a leaving tenant with the salt of the move's target.

use std::{sync::Arc, time::Duration};

use consensus::env::{self, random_bytes};
use state::{
    Fault,
    command::Admin,
    feature::Feature,
    ids::{ApiKeyHash, ApiKeyId},
    query::Reader,
    salts::Salt,
    tenant::Tenant,
};
use storage::View;
use tokio::time::{Instant, sleep};

use super::{Keys, Passwords, salted};
use crate::{Error, Service, admission::callers::hash_api_key};

const RETRY: Duration = Duration::from_secs(1);
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(10);

impl Passwords {
    /// Notes the tenant of a password's hash, for [`Passwords::salted_since`].
    pub(crate) fn note_holder(&self, hash: ApiKeyHash, tenant: ApiKeyId) {
        self.holders.lock().insert(hash, tenant);
    }

    /// The new hash of a password that this node has admitted before it was salted. So its open connections go on.
    pub(crate) fn salted_since(
        &self,
        hash: &ApiKeyHash,
        state: &Reader<impl View>,
    ) -> Result<Option<ApiKeyHash>, Fault> {
        let holder = self.holders.lock().get(hash).copied();
        match holder {
            // A password that has ended in any other way is spent.
            Some(tenant) if !state.is_hash_used(hash)? => state.salted(tenant),
            _ => Ok(None),
        }
    }

    /// The password that has a key with this hash, by its fast hash, if this node has seen it.
    fn seen_with(&self, hash: &ApiKeyHash) -> Option<(ApiKeyHash, Keys)> {
        let all = self.keys.lock();
        let found = all.iter().find(|(_, keys)| keys.iter().any(|key| hash_api_key(key) == *hash));
        found.map(|(text_hash, keys)| (*text_hash, keys.clone()))
    }
}

impl Service {
    /// The cluster's salt, which is drawn now if there is none. `None` while an upgrade is unfinished.
    pub async fn salt(&self, deadline: Instant) -> Result<Option<Salt>, Error> {
        if let salt @ Some(_) = self.values().local().salts()?.own {
            return Ok(salt);
        }
        match self.administer(Admin::DrawSalt(Salt(random_bytes(&*self.env))), deadline).await {
            Err(Error::UpgradeUnfinished(_)) => return Ok(None),
            drawn => drawn?,
        }
        Ok(self.values().read(deadline).await?.salts()?.own)
    }

    /// The key of a password that this node has seen, under a salt. It never waits behind guesses.
    pub(super) async fn key_under(&self, (text_hash, keys): (ApiKeyHash, &Keys), salt: Salt) -> Arc<str> {
        if let Some(key) = keys.under(salt) {
            return key.clone();
        }
        let unsalted = keys.unsalted.clone();
        let key = env::background(&*self.env, move || Arc::<str>::from(salted(&unsalted, salt))).await;
        self.callers.passwords.keys.lock().entry(text_hash).and_modify(|keys| keys.add(salt, key.clone()));
        key
    }

    /// Salts the unsalted passwords that clients use, for as long as the node runs.
    pub async fn keep_passwords_salted(&self) {
        loop {
            self.callers.passwords.met_unsalted.notified().await;
            while !Feature::Credentials.is_in(self.peer_service().level()) || self.salt_passwords().await.is_err() {
                sleep(RETRY).await;
            }
        }
    }

    /// Salts the unsalted passwords that this node has seen. The cluster must have feature level 11.
    pub async fn salt_passwords(&self) -> Result<(), Error> {
        let seen = self.callers.passwords.keys.lock().clone();
        for (text_hash, keys) in seen {
            let from = hash_api_key(&keys.unsalted);
            if !from.is_of_password() || self.callers.identify(&keys.unsalted).is_none() {
                continue;
            }
            let deadline = Instant::now() + COMMIT_WAIT_MAX;
            let Some(salt) = self.salt(deadline).await? else { return Ok(()) };
            let to = hash_api_key(&self.key_under((text_hash, &keys), salt).await);
            if self.values().local().caller(&from)?.is_some() {
                match self.administer(Admin::SaltPassword { from, to }, deadline).await {
                    // Another node has been faster, or another tenant has had the same password.
                    Err(Error::Refused { .. }) => {}
                    salted => salted?,
                }
            }
        }
        Ok(())
    }

    /// Gives a leaving tenant's passwords the hashes that they have at a target with this salt. Returns false if this node has not seen the
    /// present one. One in its grace period then stops working.
    pub async fn salt_for_target(&self, tenant: &mut Tenant, salt: Option<Salt>) -> Result<bool, Error> {
        let own = self.values().local().salts()?.own;
        for from in Vec::from_iter(tenant.secrets().filter(|hash| hash.is_of_password() && salt != own)) {
            let key = match (self.callers.passwords.seen_with(&from), salt) {
                (Some((text_hash, keys)), Some(salt)) => self.key_under((text_hash, &keys), salt).await,
                (Some((_, keys)), None) => keys.unsalted,
                // Without a salt here the hash has none, and the target salts it at the first login.
                (None, _) if from == tenant.hash && own.is_some() => return Ok(false),
                (None, _) => continue,
            };
            tenant.rehash(from, hash_api_key(&key));
        }
        Ok(true)
    }

    /// Whether an arriving tenant's unsalted password is that of another tenant here, as far as this node has seen.
    pub fn is_password_taken(&self, tenant: &Tenant) -> bool {
        let keys = self.callers.passwords.seen_with(&tenant.hash);
        keys.is_some_and(|(_, keys)| {
            keys.iter().filter_map(|key| self.callers.identify(key)).any(|it| it.caller.id != tenant.id)
        })
    }
}
