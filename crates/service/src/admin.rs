//! Changes of API keys, aliases and limits. They are acknowledged when they are in force everywhere.
//!
//! 1. The `values` group applies the change. From there on the Value Store refuses writes that only the former state
//!    permits.
//! 2. The barrier: every node that may serve has applied the change, and admits no request under the former state.
//! 3. The fence: requests that were admitted before may still be on their way to the Cache, whose state knows no keys.
//!    Where the change takes something away, the running generation is told to refuse them. This comes after the
//!    barrier, so that requests admitted later pass. A later generation has no such requests, since each request is
//!    bound to the generation that its node ran when it admitted it.
//!
//! A read checks its caller once more when it has the state that it answers from. So it shows nothing that was written
//! after the acknowledgement.

use std::time::Duration;

use peer::message::{Ask, Told};
use state::{
    api_keys::LimitsPatch,
    command::{Admin, AdminOnce, Cleanup, Command, Fence, KeyRef, Once, Seed},
    ids::{Keyspace, ScopeId},
    outcome::{Done, Outcome},
};
use tokio::time::Instant;

use super::{Error, Service, unexpected};

/// How long the Cache may take to be told before it is told anew.
const FENCE_WAIT_MAX: Duration = Duration::from_secs(1);

/// What a change takes away from callers of the Cache.
enum Takes {
    /// Nothing.
    Nothing,
    /// Room, rights or a secret, from the scope of this key.
    Part(KeyRef),
    /// An alias.
    Alias,
    /// The scope itself.
    Scope,
}

impl Takes {
    fn of(admin: &Admin) -> Self {
        match admin {
            Admin::CreateKey { .. }
            | Admin::CreateAlias { .. }
            | Admin::GrantAlias { .. }
            | Admin::CreateOperator(..)
            | Admin::DeleteOperator(_) => Self::Nothing,
            Admin::SetLimits(_, LimitsPatch { bytes_in_memory: None, .. }) => Self::Nothing,
            Admin::SetLimits(key, LimitsPatch { bytes_in_memory: Some(_), .. }) => Self::Part(key.clone()),
            // What may be evicted now may have to be refused then.
            Admin::SetCachePolicy(key, ..) => Self::Part(key.clone()),
            Admin::SetRights(key, _) | Admin::SetExpiry(key, _) => Self::Part(key.clone()),
            Admin::RotateKey { hash, .. } => Self::Part(KeyRef::Hash(*hash)),
            Admin::DeleteAlias { .. } => Self::Alias,
            Admin::DeleteKey(_) => Self::Scope,
        }
    }
}

impl Service {
    /// A change of keys, aliases or limits.
    pub async fn administer(&self, admin: Admin, deadline: Instant) -> Result<(), Error> {
        self.await_level(admin.feature_level(), deadline).await?;
        let takes = Takes::of(&admin);
        let done = self.commit_admin(Command::Admin(admin), deadline).await?;
        self.enforce(takes, &done, deadline).await
    }

    /// As [`Service::administer`], for a change that is built from a seed and applied once per idempotency key. Returns the
    /// seed of the first request if this one repeats it. The cluster must have the feature level of [`AdminOnce`].
    pub async fn administer_once(
        &self,
        once: Once,
        seed: Seed,
        change: impl Fn(Seed) -> Admin,
        deadline: Instant,
    ) -> Result<Option<Seed>, Error> {
        let command = Command::AdminOnce(Box::new(AdminOnce { once, seed, admin: change(seed) }));
        let done = self.commit_admin(command, deadline).await?;
        let first = if let Done::Repeated(first) = done { Some(first) } else { None };
        // The first request may have ended before its change was in force, so a replay takes steps 2 and 3 too.
        self.enforce(Takes::of(&change(first.unwrap_or(seed))), &done, deadline).await?;
        Ok(first)
    }

    /// Step 1.
    async fn commit_admin(&self, command: Command, deadline: Instant) -> Result<Done, Error> {
        match self.values().submit(command, deadline).await? {
            Outcome::Done(done @ (Done::Accepted | Done::KeyDeleted { .. } | Done::Repeated(_))) => Ok(done),
            Outcome::Refused(rejection) => {
                Err(Error::Refused { rejection, keyspace: Keyspace::Values, revision: None })
            }
            Outcome::Done(
                done @ (Done::Purged { .. }
                | Done::Registered { .. }
                | Done::GenerationBegun { .. }
                | Done::RegistryChanged
                | Done::Expired { .. }
                | Done::Evicted { .. }),
            ) => Err(unexpected(&done)),
            Outcome::Writes(_) => Err(Error::Internal("an admin command was answered as a write".to_owned())),
        }
    }

    /// Steps 2 and 3.
    async fn enforce(&self, takes: Takes, done: &Done, deadline: Instant) -> Result<(), Error> {
        let control_index = self.await_in_force(deadline).await?;
        let scope = match done {
            Done::KeyDeleted { scope } => Some(*scope),
            _ => None,
        };
        let fence = |scope: ScopeId| Command::Fence(Fence { scope, control_index });
        let told = match (takes, scope) {
            (Takes::Nothing, _) | (Takes::Alias | Takes::Scope, None) => None,
            (Takes::Part(key), _) => self.scope_of(&key, deadline).await?.map(fence),
            (Takes::Alias, Some(scope)) => Some(fence(scope)),
            (Takes::Scope, Some(scope)) => Some(Command::Cleanup(Cleanup::CloseScope(scope))),
        };
        match told {
            Some(command) => self.tell_cache(&command, deadline).await,
            None => Ok(()),
        }
    }

    /// Returns when the change is in force on every node that may serve, with the index up to which they all have
    /// applied the log.
    async fn await_in_force(&self, deadline: Instant) -> Result<u64, Error> {
        while Instant::now() < deadline {
            let wait = deadline.saturating_duration_since(Instant::now());
            let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
            match self.cluster.peer_service.ask_leader(Ask::Barrier { wait_ms }, wait).await {
                Told::InForce { index } => return Ok(index),
                // Another leader may know.
                _ => self.values().await_news(deadline).await,
            }
        }
        Err(Error::OutcomeUnknown)
    }

    /// The scope of a key; none when it was deleted meanwhile, which closes the scope.
    async fn scope_of(&self, key: &KeyRef, deadline: Instant) -> Result<Option<ScopeId>, Error> {
        let reader = self.values().read(deadline).await.map_err(|_| Error::OutcomeUnknown)?;
        Ok(reader.entity(key)?.map(|entity| entity.scope))
    }

    /// Has the running generation of the Cache apply a command that may be applied twice. While no generation runs,
    /// there is nobody to tell. The change has been made by then, and only its acknowledgement waits.
    async fn tell_cache(&self, command: &Command, deadline: Instant) -> Result<(), Error> {
        while Instant::now() < deadline {
            let soon = deadline.min(Instant::now() + FENCE_WAIT_MAX);
            if let Some(cache) = self.cache()
                && let Ok(Outcome::Done(_)) = cache.group.submit(command.clone(), soon).await
            {
                return Ok(());
            }
            self.values().await_news(deadline).await;
        }
        Err(Error::OutcomeUnknown)
    }
}
