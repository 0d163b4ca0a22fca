//! Admits a command that uses keys: it takes a slot among the requests in flight, and a token of the rate limit.

use std::{io::ErrorKind, pin::pin, time::Duration};

use executor::{Attempt, Attempted, Client, Error, Operation, Patience, Policy, Time};
use fair::Wait;
use service::ledger::{Reservation, Resource};
use timing::{ADMISSION_TIME_MAX, OUTAGE_TIME_MAX, RETRY_PAUSE};
use tokio::time::{Instant, sleep, timeout_at};

use super::Pipeline;

/// Waits for both while the pipeline has time for that. Only a patient or muted command waits longer.
struct Admission;

impl Operation<Pipeline<'_>> for Admission {
    type Reply = ();

    async fn attempt(&mut self, pipeline: &mut Pipeline<'_>, _: &mut Attempt) -> Attempted<()> {
        let cause = match pipeline.try_admit() {
            Err(error) if pipeline.context.admits(RETRY_PAUSE) => match error {
                Error::RateLimited => Wait::RateLimit,
                // The leader hands out the shares of the rate limit.
                Error::Service(service::Error::NoLeader) => Wait::Leader,
                _ => Wait::Overload,
            },
            admitted => return admitted.map(Some),
        };
        let began = Instant::now();
        sleep(RETRY_PAUSE).await;
        pipeline.note_wait(cause, began);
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
        match self.session.patience() {
            Patience::Tenant(patience) if !self.session.is_http => Box::pin(self.admit_patiently(patience)).await,
            // The client would not hear of a refusal, and has no reply to time out on.
            _ if self.replies.is_muted() => Box::pin(self.admit_patiently(OUTAGE_TIME_MAX)).await,
            _ => Box::pin(self.await_admission()).await,
        }
    }

    async fn await_admission(&mut self) -> Result<(), Error> {
        self.submit(&mut Admission, Policy { time: Time::None, ..self.policy() }).await
    }

    /// Waits for a token and for a slot. The command keeps only the rest of its patience.
    async fn admit_patiently(&mut self, patience: Duration) -> Result<(), Error> {
        self.link.is_slowed = true;
        // Its latency is counted when its own reply is sent.
        let uncounted = self.recorder.traffic.commands.min(1);
        self.recorder.traffic.commands -= uncounted;
        self.send_replies().await;
        self.recorder.traffic.commands += uncounted;
        self.check_goes_on()?;

        let until = self.context.patient_since() + patience.max(ADMISSION_TIME_MAX);
        while !self.await_token(until).await? {
            match self.await_admission().await {
                Ok(()) => break,
                // It has a slot now.
                Err(Error::RateLimited) => {}
                Err(error) => return Err(error),
            }
        }
        self.context.renew();
        Ok(())
    }

    /// Waits for the rate limit, in turn with the tenant's other connections. Returns false if the command lacks a slot.
    async fn await_token(&mut self, until: Instant) -> Result<bool, Error> {
        match self.try_admit() {
            Err(Error::RateLimited) => self.release(),
            admitted => return Ok(admitted.is_ok()),
        }
        let (meter, signal) = (self.session.caller()?.meter.clone(), self.redis.service.stream_signal());
        let in_turn = async {
            let _turn = self.unless_abandoned(meter.redis.token_queue.lock()).await?;
            while !*signal.borrow() {
                // The limit may have been raised.
                self.redis.executor.check_caller(self.caller()?)?;
                match self.try_admit() {
                    Err(Error::RateLimited) => self.unless_abandoned(sleep(RETRY_PAUSE)).await?,
                    admitted => return Ok(admitted.is_ok()),
                }
            }
            Err(Error::RateLimited)
        };
        let began = Instant::now();
        let admitted = timeout_at(until, in_turn).await.unwrap_or(Err(Error::RateLimited));
        self.note_wait(Wait::RateLimit, began);
        // A later command that got a token would leave a hole in the pipeline.
        admitted.inspect_err(|_| self.context.skip_rest())
    }

    /// Ends a wait if the client of a lone command resets its connection. Any other client may have sent its writes without
    /// reading the replies, so they are kept.
    async fn unless_abandoned<F: Future>(&mut self, wait: F) -> Result<F::Output, Error> {
        let mut wait = pin!(wait);
        tokio::select! {
            biased;
            read = self.link.read_early(), if self.is_lone && !self.replies.is_muted() => match read {
                Err(error) if error.kind() == ErrorKind::ConnectionReset => return Err(self.lose_link(error)),
                Ok(()) | Err(_) => self.is_lone = false,
            },
            output = &mut wait => return Ok(output),
        }
        Ok(wait.await)
    }

    /// Tells the slow log and the statistics of a wait that ends now.
    pub(crate) fn note_wait(&self, cause: Wait, began: Instant) {
        fair::edit_lap(|lap| lap.explain_idle(0, u64::MAX));
        if let Ok(caller) = self.session.caller() {
            caller.meter.note_wait(cause, began.elapsed());
        }
    }

    fn try_admit(&mut self) -> Result<(), Error> {
        let (service, caller) = (&self.redis.service, self.session.caller()?);
        if self.slot.is_none() {
            let mut slot = Reservation::new(&service.in_flight.slots, caller.scope_in_flight().cloned());
            slot.add(1)?;
            self.slot = Some(slot);
        }
        service.addresses.take(self.session.client, self.session.class())?;
        Ok(service.callers.take_token(caller)?)
    }
}
