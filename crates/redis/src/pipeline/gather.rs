//! Collects consecutive commands that use keys, and executes them together.
//!
//! - Single writes go into the log as one command of independent writes.
//! - Reads alone run on this node. A follower gathers them too, because a write may follow.
//! - Any other mix is one request to the [executor].
//!
//! Commands that need no store, such as `PING` and `MULTI`, are answered at once. Their replies wait in the connection's
//! buffer, and the replies of the gathered commands are inserted between them.

use std::{mem, sync::Arc};

use commands::{Answer, Arguments, Command, Load, Part, Step, Views, database_number};
use executor::{
    Error, Failure, PAUSE, Progress, Request, Response, Retry, deadlines::latest_attempt, is_failed_condition,
};
use state::{
    command::{Eviction, Mode, Write},
    ids::Keyspace,
};
use tokio::time::Instant;

use super::{Pipeline, pop::is_empty_reply};

/// The most commands, and the most bytes, that are executed together.
const GATHERED_MAX: usize = 512;
const GATHERED_BYTES_MAX: usize = 256 * 1024;

/// Commands that have no reply yet.
#[derive(Default)]
pub(super) struct Gathered {
    steps: Vec<Step>,
    /// For each step, the offset in the connection's buffer at which its reply belongs.
    offsets: Vec<usize>,
    /// The writes of the steps that read nothing, and the answer of each such step.
    writes: Vec<Write>,
    answers: Vec<Answer>,
    reads: usize,
    load: Load,
    bytes: usize,
}

impl Gathered {
    /// Adds a step whose reply belongs at `offset` of the connection's buffer.
    pub(super) fn push(&mut self, step: Step, load: Load, offset: usize) {
        self.bytes += step.bytes();
        self.load = self.load.max(load);
        self.steps.push(step);
        self.offsets.push(offset);
    }

    pub(super) fn push_read(&mut self, command: &Command<'_>, offset: usize) {
        self.reads += 1;
        self.push(Step::Single(Part::Command(Arguments::new(command.args))), Load::Light, offset);
    }

    pub(super) fn push_write(&mut self, command: &Command<'_>, bytes_max: usize, offset: usize) -> Result<(), Error> {
        self.answers.push(command.writes(bytes_max, &mut self.writes)?);
        self.push(Step::Single(Part::Command(Arguments::new(command.args))), Load::Light, offset);
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Drops the commands, and returns the offset of the first reply that is missing.
    pub(super) fn abandon(&mut self) -> Option<usize> {
        mem::take(self).offsets.first().copied()
    }
}

/// Restores the order of replies while gathered commands are answered.
pub(super) struct Order {
    offsets: Vec<usize>,
    /// The replies that were buffered after the first gathered command.
    later: Vec<u8>,
    /// How many gathered commands have their reply.
    answered: usize,
    /// Whether the last of them is a blocking pop that has found nothing.
    pop_waits: bool,
}

impl Order {
    fn is_done(&self) -> bool {
        self.answered == self.offsets.len()
    }

    /// Ends the reply of a gathered command, by appending the replies that come before the next one.
    fn advance(&mut self, out: &mut Vec<u8>) {
        if !self.later.is_empty() {
            let position = |step| self.offsets.get(step).map_or(self.later.len(), |offset| offset - self.offsets[0]);
            out.extend_from_slice(&self.later[position(self.answered)..position(self.answered + 1)]);
        }
        self.answered += 1;
    }
}

impl Pipeline<'_> {
    /// Executes the gathered commands if they are as many as may be executed together.
    pub(super) async fn settle_if_full(&mut self) {
        if self.gathered.steps.len() >= GATHERED_MAX || self.gathered.bytes >= GATHERED_BYTES_MAX {
            self.settle().await;
        }
    }

    /// Executes the gathered commands, and answers each. Returns whether the last of them is a blocking pop that has
    /// found nothing, and so has no reply yet.
    pub(crate) async fn settle(&mut self) -> bool {
        !self.gathered.is_empty() && Box::pin(self.settle_gathered()).await
    }

    /// As [`Pipeline::settle`], before a command that runs alone. If the gathered commands took long, their replies are
    /// sent, so that the next command has a new time budget.
    pub(super) async fn settle_earlier(&mut self) {
        if self.gathered.is_empty() {
            return;
        }
        self.settle().await;
        if self.has_replies_due() && !self.budget.skips_rest() {
            Box::pin(self.send_early()).await;
        }
    }

    /// As [`Pipeline::settle_earlier`], before a command that must be skipped after a failure.
    pub(super) async fn await_earlier(&mut self) -> Result<(), Error> {
        self.settle_earlier().await;
        if self.budget.skips_rest() { Err(Error::Skipped) } else { Ok(()) }
    }

    async fn settle_gathered(&mut self) -> bool {
        let Gathered { steps, offsets, writes, answers, reads, load, .. } = mem::take(&mut self.gathered);
        let mut order = Order { later: self.out.split_off(offsets[0]), offsets, answered: 0, pop_waits: false };
        let is_watching: Vec<usize> = (0..steps.len()).filter(|at| steps[*at].is_watching()).collect();
        let done = if answers.len() == steps.len() && writes.len() == steps.len() {
            drop(steps);
            self.settle_writes(writes.into(), &answers, &mut order).await
        } else if let ([_], [answer]) = (&steps[..], &answers[..]) {
            Box::pin(self.settle_atomic(writes.into(), *answer, &mut order)).await
        } else if reads == steps.len() {
            Box::pin(self.settle_reads(&steps, &mut order)).await
        } else if self.outlasts(&steps, load) {
            Box::pin(self.settle_outlasting(steps.into(), load, &mut order)).await
        } else {
            Box::pin(self.settle_steps(steps.into(), load, None, &mut order)).await
        };
        let Err(mut error) = done else { return order.pop_waits };
        while !order.is_done() {
            self.refuse_for(is_watching.binary_search(&order.answered).is_ok(), &error);
            order.advance(&mut self.out);
            // An unknown outcome concerns the later commands too, because they were submitted with this one.
            if error.ends_pipeline() && !error.is_outcome_unknown() {
                error = Error::Skipped;
            }
        }
        false
    }

    /// Sends the replies so far if they are due, and checks that the next gathered command may still be executed.
    async fn prepare_next(&mut self, order: &Order) -> Result<(), Error> {
        if order.answered > 0 && self.has_replies_due() {
            Box::pin(self.send_early()).await;
        }
        if self.budget.skips_rest() { Err(Error::Skipped) } else { Ok(()) }
    }

    async fn settle_writes(
        &mut self,
        mut writes: Arc<[Write]>,
        answers: &[Answer],
        order: &mut Order,
    ) -> Result<(), Error> {
        loop {
            self.prepare_next(order).await?;
            let (mode, deadline) = (Mode::Independent(Eviction::Off), self.budget.deadline());
            // Writes that are submitted too late would have an unknown outcome.
            if Instant::now() + PAUSE >= deadline {
                return Err(service::Error::Overloaded.into());
            }
            // The results may cover only the first writes: see `service::Written::results`.
            let results = self.write(writes.clone(), mode, deadline).await?.results;
            let done = results.len();
            for result in results {
                let answer = answers[order.answered];
                match result {
                    Ok(outcome) => answer.write(outcome.sum.or(Some(outcome.changed.into())), &mut self.reply()),
                    Err(error) if is_failed_condition(&error) => answer.write(None, &mut self.reply()),
                    Err(error) => self.refuse(&error.into()),
                }
                order.advance(&mut self.out);
            }
            if order.is_done() {
                return Ok(());
            }
            writes = writes[done..].into();
        }
    }

    /// Executes the only gathered command, which has several writes.
    async fn settle_atomic(&mut self, writes: Arc<[Write]>, answer: Answer, order: &mut Order) -> Result<(), Error> {
        self.prepare_next(order).await?;
        let count = self.delete_at_once(writes).await;
        self.budget.end_command();
        answer.write(Some(count?), &mut self.reply());
        order.advance(&mut self.out);
        Ok(())
    }

    async fn settle_reads(&mut self, steps: &[Step], order: &mut Order) -> Result<(), Error> {
        for step in steps {
            self.prepare_next(order).await?;
            let Step::Single(Part::Command(args)) = step else { unreachable!("a read is a single command") };
            if let Err(error) = self.read(&Command::parse(&args.split())?).await {
                self.refuse(&error);
            }
            order.advance(&mut self.out);
        }
        Ok(())
    }

    /// Executes steps of a request with an idempotency key, and advances its progress.
    pub(super) async fn settle_recorded(
        &mut self,
        steps: Vec<Step>,
        load: Load,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        if steps.is_empty() {
            return Ok(());
        }
        let mut order = Order { offsets: vec![0; steps.len()], later: Vec::new(), answered: 0, pop_waits: false };
        let done = self.settle_steps(steps.into(), load, Some(*progress), &mut order).await;
        progress.position += order.answered as u32;
        done
    }

    /// Executes the steps that have no reply yet.
    pub(super) async fn settle_steps(
        &mut self,
        steps: Arc<[Step]>,
        load: Load,
        progress: Option<Progress>,
        order: &mut Order,
    ) -> Result<(), Error> {
        self.views.clear();
        let mut all = Request::new(steps, self.session.database, self.session.version, load);
        // Messages alone go through the Cache's log, which waits for no disk.
        if progress.is_none() && all.steps.iter().all(|step| matches!(step, Step::Single(Part::Publish(..)))) {
            all.store = Keyspace::Cache;
        }
        let (mut request, mut retry) = (all.clone(), Retry::default());
        if order.answered > 0 {
            request.steps = all.steps[order.answered..].into();
        }
        loop {
            self.prepare_next(order).await?;
            let (caller, deadline) = (self.caller()?.clone(), self.budget.deadline());
            let log = usize::from(database_number(request.store));
            request.progress =
                progress.map(|first| Progress { position: first.position + order.answered as u32, ..first });
            request.published_before = self.session.published[1 - log];
            let response = self.redis.executor.execute(request.clone(), caller, deadline).await;
            self.session.published[log] = response.published.unwrap_or(self.session.published[log]);
            let (done, failure, exhausted) = (response.ends.len(), response.failure, response.exhausted);
            self.take_replies(response, &all.steps, order).await;
            if order.is_done() {
                return Ok(());
            }
            let rest = &all.steps[order.answered..];
            if done > 0 {
                retry = Retry::default();
                // Whatever ended this request early may end the next one too, so that one is not much longer.
                request = Request { steps: rest[..rest.len().min(4 * done)].into(), ..all.clone() };
            }
            let until = latest_attempt(load, self.retry_deadline(request.store));
            match failure {
                None => {}
                Some(Failure::OtherStore) if done > 0 || Instant::now() + PAUSE < until => {
                    request = Request { steps: rest[..1].into(), store: Views::other(request.store), ..request };
                }
                Some(Failure::NeedsTime) if !request.has_extra_time => {
                    request = Request { steps: rest[..1].into(), ..request.with_extra_time() };
                    // This also starts a new time budget.
                    self.send_early().await;
                }
                // The replies so far may be sent, which starts a new time budget.
                Some(failure) if done > 0 && Error::from(failure).is_transient() => {}
                Some(failure) => {
                    let error = exhausted.map_or(failure.into(), |share| service::Error::Exhausted(share).into());
                    retry.after(error, until).await?;
                }
            }
        }
    }

    async fn take_replies(&mut self, response: Response, steps: &[Step], order: &mut Order) {
        let mut start = 0;
        for end in &response.ends {
            let reply = &response.replies[mem::replace(&mut start, *end)..*end];
            self.hang_up_for_relay(reply, &response);
            order.pop_waits = matches!(steps[order.answered], Step::Single(Part::Pop(..))) && is_empty_reply(reply);
            if let ([], Step::Single(Part::Command(args))) = (reply, &steps[order.answered]) {
                Box::pin(self.trim(args)).await;
            } else if !order.pop_waits {
                self.out.extend_from_slice(reply);
            }
            order.advance(&mut self.out);
        }
        self.count_response(response);
    }

    /// Takes over all of a response but its replies.
    pub(super) fn count_response(&mut self, response: Response) {
        let Response { selected, errors, hits, misses, reserved, .. } = response;
        errors.into_iter().for_each(|refusal| self.count_error(refusal));
        self.unread.extend(reserved);
        self.session.database = selected.unwrap_or(self.session.database);
        self.session.meter.pending.hits += hits;
        self.session.meter.pending.misses += misses;
    }
}
