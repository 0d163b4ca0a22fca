//! The writes of a request that has no connection of its own, as over HTTP.
//!
//! They wait for an election. Their client gets any other obstacle at once, and decides itself when to try again.

use std::{sync::Arc, time::Duration};

use service::{WriteError, Written, admission::callers::KnownCaller};
use state::{
    command::{Mode, Write},
    ids::Store,
};
use timing::LEADER_WAIT_MAX;
use tokio::time::Instant;

use crate::{
    Context, Executor,
    error::Error,
    request::Plain,
    submit::{Attempt, Attempted, Client, Operation, Patience, Policy, Time},
};

/// The sender of one request.
pub struct Requester<'a> {
    /// It is checked again, and replaced if its limits or rights have changed.
    pub caller: &'a mut Arc<KnownCaller>,
    /// The context of the request.
    pub context: Context,
    /// Whether it can be redirected to the leader.
    pub follows_redirects: bool,
}

/// The writes, and until when they wait for a leader.
struct Single<'a>(&'a Arc<Executor>, Plain, Instant);

impl Executor {
    /// Applies writes in their tenant's next batch.
    ///
    /// # Errors
    /// Nothing was written, unless the error is [`service::Error::OutcomeUnknown`].
    pub async fn write(
        self: &Arc<Self>,
        mut requester: Requester<'_>,
        store: Store,
        (writes, mode): (Arc<[Write]>, Mode),
    ) -> Result<Written, WriteError> {
        let mut single = Single(self, Plain::new(writes, mode), fair::now() + LEADER_WAIT_MAX);
        let policy = Policy { store, time: Time::Usual, patience: Patience::None };
        self.submit(&mut single, policy, &mut requester).await.map_err(Error::into_service)?
    }
}

impl Single<'_> {
    fn check_caller(&self, caller: &mut Arc<KnownCaller>) -> Result<(), service::Error> {
        let epoch = caller.caller.entity.databases.epoch;
        self.0.service.callers.renew(caller)?;
        // The keys were built for the databases that the caller had before.
        if caller.caller.entity.databases.epoch == epoch { Ok(()) } else { Err(service::Error::Fenced) }
    }
}

impl Operation<Requester<'_>> for Single<'_> {
    type Reply = Result<Written, WriteError>;

    async fn attempt(&mut self, client: &mut Requester<'_>, attempt: &mut Attempt) -> Attempted<Self::Reply> {
        if let Err(error) = self.check_caller(client.caller) {
            return Ok(Some(Err(error.into())));
        }
        let (Self(executor, plain, leaderless_until), store) = (self, attempt.policy.store);
        let redirected = client.follows_redirects.then(|| executor.service.check_redirect(store));
        let written = match redirected.transpose() {
            Ok(_) => executor.commit_plain((store, plain.clone()), client, attempt).await,
            Err(error) => Err(error.into()),
        };
        match written {
            Err(WriteError { error: error @ service::Error::NoLeader, .. }) if fair::now() < *leaderless_until => {
                Err(error.into())
            }
            written => Ok(Some(written)),
        }
    }
}

impl Client for Requester<'_> {
    fn context(&mut self) -> &mut Context {
        &mut self.context
    }

    fn caller(&mut self) -> Result<&mut Arc<KnownCaller>, Error> {
        Ok(self.caller)
    }

    async fn send_replies(&mut self) {}

    /// It has no patience.
    async fn wait(&mut self, _: Duration, _: bool) -> bool {
        false
    }
}
