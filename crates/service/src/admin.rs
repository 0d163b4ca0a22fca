//! Changes to API keys, aliases and limits. A change is acknowledged only when every node enforces it.
//!
//! 1. Commit: the `values` group applies the change. From then on the Value Store rejects writes that the change
//!    forbids.
//! 2. Barrier: wait until every node that may serve requests has applied the change. No node then admits a request
//!    under the old state.
//! 3. Fence: requests admitted earlier may still be on their way to the Cache, whose state machine knows no API keys.
//!    If the change revokes anything, a fence command makes the running cache generation reject those requests. The
//!    fence follows the barrier, so that requests admitted later pass it. Later generations need no fence, because a
//!    request is bound to the generation that was running when it was admitted.
//!
//! A read checks its caller again after it has obtained its view. So a revoked caller never sees data that was written
//! after the change was acknowledged.

use std::time::Duration;

use peer::message::{Ask, Told};
use state::{
    command::{Admin, AdminOnce, Cleanup, Command, Fence, KeyRef, Once, Seed},
    feature::Feature,
    ids::{ScopeId, Store},
    limits::Limit,
    outcome::{Done, Outcome},
    revocation::EndedAliases,
};
use tokio::time::Instant;

use super::{Error, Service, unexpected};

/// The timeout of one attempt to commit a fence in the Cache. The command is then submitted again.
const FENCE_WAIT_MAX: Duration = Duration::from_secs(1);

/// What an admin change may revoke from callers of the Cache. This decides which fence it needs.
enum Takes {
    /// The change revokes nothing, and needs no fence.
    Nothing,
    /// The quota, eviction policy, rights, expiry or secret of this API key changes.
    Part(KeyRef),
    /// An alias is deleted.
    Alias,
    /// The whole scope is deleted.
    Scope,
}

impl Takes {
    fn of(admin: &Admin) -> Self {
        match admin {
            Admin::CreateKey(..) | Admin::SetLabel { .. } | Admin::CreateAlias(..) => Self::Nothing,
            Admin::CreateOperator(..) | Admin::DeleteOperator(_) => Self::Nothing,
            Admin::NoteGrant(..) | Admin::DrawSalt(_) | Admin::SaltPassword { .. } => Self::Nothing,
            Admin::SetLimits(_, limits, _) | Admin::FitQuotas(_, limits)
                if limits.iter().all(|(limit, _)| matches!(limit, Limit::BytesOnDisk | Limit::RatePerSecond)) =>
            {
                Self::Nothing
            }
            Admin::SetLimits(key, ..)
            | Admin::SetRights(key, _)
            | Admin::SetExpiry(key, _)
            | Admin::Suspend(key, _)
            | Admin::FenceDatabases(key, _) => Self::Part(key.clone()),
            Admin::DeclareAlias(alias) | Admin::RenameAlias(_, alias) => Self::Part(KeyRef::Id(alias.owner)),
            Admin::FitQuotas(id, _) | Admin::RotateAlias { owner: id, .. } => Self::Part(KeyRef::Id(*id)),
            Admin::RotateKey { hash, .. } => Self::Part(KeyRef::Hash(*hash)),
            Admin::DeleteAlias { .. } => Self::Alias,
            Admin::DeleteKey(_) => Self::Scope,
        }
    }
}

impl Service {
    /// Applies a change to API keys, aliases or limits, and waits until every node enforces it.
    pub async fn administer(&self, admin: Admin, deadline: Instant) -> Result<(), Error> {
        self.await_level(admin.feature_level(), deadline).await?;
        let takes = Takes::of(&admin);
        let done = self.commit_admin(Command::Admin(admin), deadline).await?;
        self.enforce(takes, &done, deadline).await
    }

    /// As [`Service::administer`], for a change that is built from a seed and applied once per idempotency key. Returns the
    /// seed of the first request if this one repeats it.
    pub async fn administer_once(
        &self,
        once: Once,
        seed: Seed,
        change: impl Fn(Seed) -> Admin,
        deadline: Instant,
    ) -> Result<Option<Seed>, Error> {
        let admin = change(seed);
        self.await_level(admin.feature_level(), deadline).await?;
        let command = Command::AdminOnce(Box::new(AdminOnce { once, seed, admin }));
        let done = self.commit_admin(command, deadline).await?;
        let first = if let Done::Repeated(first) = done { Some(first) } else { None };
        // The first request may have ended before every node enforced its change, so a replay repeats the barrier and
        // the fence.
        self.enforce(Takes::of(&change(first.unwrap_or(seed))), &done, deadline).await?;
        Ok(first)
    }

    /// The aliases that end with a secret that may have leaked: those that the tenant has made itself. Below feature level 11, a
    /// rotation can only end all or none.
    pub async fn aliases_of_leak(&self, key: &KeyRef, deadline: Instant) -> Result<EndedAliases, Error> {
        let state = self.values().read(deadline).await?;
        let aliases = state.entity(key)?.map(|entity| entity.aliases).unwrap_or_default();
        let has_declared =
            aliases.iter().try_fold(false, |found, id| state.is_declared_alias(*id).map(|it| found || it))?;
        Ok(match (state.applied()?.has(Feature::Credentials), has_declared) {
            (true, _) => EndedAliases::Undeclared,
            (false, false) => EndedAliases::All,
            (false, true) => EndedAliases::None,
        })
    }

    /// Commits the change in the `values` group (step 1 in the module's documentation).
    pub(super) async fn commit_admin(&self, command: Command, deadline: Instant) -> Result<Done, Error> {
        match self.values().submit(command, deadline).await? {
            Outcome::Done(done @ (Done::Accepted | Done::KeyDeleted { .. } | Done::Repeated(_))) => Ok(done),
            Outcome::Refused(rejection) => Err(Error::Refused { rejection, store: Store::Values, revision: None }),
            Outcome::Done(done) => Err(unexpected(&done)),
            Outcome::Writes(_) => Err(Error::Internal("an admin command was answered as a write".to_owned())),
        }
    }

    /// Waits for the barrier and then fences the Cache (steps 2 and 3 in the module's documentation).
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

    /// Removes the scripts that a tenant has now, on all nodes.
    ///
    /// # Errors
    /// Some of them may have been removed.
    pub async fn flush_scripts(&self, scope: ScopeId, deadline: Instant) -> Result<(), Error> {
        let reader = self.values().read(deadline).await?;
        let (loaded, others) = (reader.scripts(scope, true)?, reader.scripts(scope, false)?);
        drop(reader);
        let first = (loaded.bytes > 0).then_some(Cleanup::ForgetLoadedScripts { scope, before: loaded.next });
        for step in
            first.into_iter().chain([Cleanup::ForgetScripts { scope, before: others.next }]).map(Command::Cleanup)
        {
            while let Outcome::Done(Done::Purged { done: false, .. }) =
                self.values().submit(step.clone(), deadline).await?
            {}
        }
        self.await_in_force(deadline).await.map(drop)
    }

    /// Waits until every node that may serve requests has applied the change. Returns the log index that all of them
    /// have applied.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] at the deadline.
    pub async fn await_in_force(&self, deadline: Instant) -> Result<u64, Error> {
        while Instant::now() < deadline {
            let wait = deadline.saturating_duration_since(Instant::now());
            let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
            match self.cluster.peer_service.ask_leader(Ask::Barrier { wait_ms }, wait).await {
                Told::InForce { index } => return Ok(index),
                // Retry once the leader has changed: a new leader may be able to confirm.
                _ => self.values().await_leader_change(deadline).await,
            }
        }
        Err(Error::OutcomeUnknown)
    }

    /// The scope of an API key. `None` if the key has been deleted since: that deletion closes the scope, so no fence
    /// is needed.
    async fn scope_of(&self, key: &KeyRef, deadline: Instant) -> Result<Option<ScopeId>, Error> {
        let reader = self.values().read(deadline).await.map_err(|_| Error::OutcomeUnknown)?;
        Ok(reader.entity(key)?.map(|entity| entity.scope))
    }

    /// Commits an idempotent command in the running cache generation, and retries until the deadline. If no generation
    /// is running, this waits for one. The admin change is already committed: only its acknowledgement is delayed.
    pub(super) async fn tell_cache(&self, command: &Command, deadline: Instant) -> Result<(), Error> {
        while Instant::now() < deadline {
            let soon = deadline.min(Instant::now() + FENCE_WAIT_MAX);
            if let Some(cache) = self.cache()
                && let Ok(Outcome::Done(_)) = cache.group.submit(command.clone(), soon).await
            {
                return Ok(());
            }
            self.values().await_leader_change(deadline).await;
        }
        Err(Error::OutcomeUnknown)
    }
}
