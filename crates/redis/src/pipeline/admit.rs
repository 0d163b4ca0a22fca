//! Admits a command that uses keys: it takes a slot among the requests in flight, and a token of the rate limit.

use consensus::env::boottime_ns;
use executor::{Attempt, Attempted, Error, Operation, Policy};
use service::ledger::{Reservation, Resource};
use timing::RETRY_PAUSE;
use tokio::time::{Instant, sleep};

use super::Pipeline;

/// Waits for both while the pipeline has time for that. Only a patient command waits longer, and only for a slot.
struct Admission;

impl Operation<Pipeline<'_>> for Admission {
    type Reply = ();

    async fn attempt(&mut self, pipeline: &mut Pipeline<'_>, _: &mut Attempt) -> Attempted<()> {
        match pipeline.try_admit() {
            Err(_) if pipeline.budget.admits(RETRY_PAUSE) => sleep(RETRY_PAUSE).await,
            admitted => return admitted.map(Some),
        }
        fair::edit_lap(|lap| lap.explain_idle(0, u64::MAX));
        Ok(None)
    }
}

impl Pipeline<'_> {
    pub(crate) async fn admit(&mut self) -> Result<(), Error> {
        self.check_goes_on()?;
        if !fair::may_begin(fair::Turn::Overdue) {
            return Err(service::Error::Exhausted(Resource::ProcessorTime).into());
        }
        if self.slot.is_none() {
            // Check the address once per batch of received commands: a reload may have changed the permitted networks.
            self.session.check_address(&self.redis.service)?;
        }
        if self.try_admit().is_ok() {
            return Ok(());
        }
        self.settle().await;
        self.check_goes_on()?;
        Box::pin(self.submit(&mut Admission, Policy { deadline: Instant::now(), ..self.policy() })).await
    }

    fn try_admit(&mut self) -> Result<(), Error> {
        let (service, caller) = (&self.redis.service, self.session.caller()?);
        if self.slot.is_none() {
            let mut slot = Reservation::new(&service.in_flight.slots, caller.scope_in_flight().cloned());
            slot.add(1)?;
            self.slot = Some(slot);
        }
        service.addresses.take(self.session.client, self.session.class())?;
        Ok(caller.take_token(boottime_ns(&*service.env))?)
    }
}
