//! Collects consecutive commands that use keys, and executes them together.
//!
//! - Single writes go into the log as one command of independent writes.
//! - Reads alone run on this node. A follower gathers them too, because a write may follow.
//! - Any other mix is one request to the [executor](crate::executor).
//!
//! Commands that need no store, such as `PING` and `MULTI`, are answered at once. Their replies wait in the connection's
//! buffer, and the replies of the gathered commands are inserted between them.

use std::{mem, sync::Arc};

use resp::reply::Writer;
use state::{
    command::{Eviction, Mode, Write},
    ids::Keyspace,
    outcome::WriteOutcome,
};
use tokio::time::{Instant, sleep};

use super::{Answer, Command, Error, Handler, Load, PAUSE, Pipeline, Plain, is_failed_condition};
use crate::{
    database::database_number,
    executor::{Failure, Part, Request, Response, Step},
};

/// The most commands, and the most bytes, that are executed together.
const GATHERED_MAX: usize = 512;
const GATHERED_BYTES_MAX: usize = 256 * 1024;

/// What a gathered command does.
pub(super) enum Kind {
    /// It only reads.
    Read,
    /// It is this single write.
    Write(Plain),
    /// Anything else.
    Other(Load),
}

/// Commands that have no reply yet.
#[derive(Default)]
pub(super) struct Gathered {
    steps: Vec<Step>,
    /// For each step, the offset in the connection's buffer at which its reply belongs.
    offsets: Vec<usize>,
    /// The steps that are single writes, as such.
    writes: Vec<Write>,
    answers: Vec<Answer>,
    reads: usize,
    load: Load,
    bytes: usize,
}

impl Gathered {
    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Drops the commands, and returns the offset of the first reply that is missing.
    pub(super) fn abandon(&mut self) -> Option<usize> {
        mem::take(self).offsets.first().copied()
    }
}

/// Restores the order of replies while gathered commands are answered.
struct Order {
    offsets: Vec<usize>,
    /// The replies that were buffered after the first gathered command.
    later: Vec<u8>,
    /// How many gathered commands have their reply.
    answered: usize,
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
    /// Buffers a command until [`Pipeline::settle`]. A full buffer is executed at once.
    pub(super) async fn gather(&mut self, step: Step, kind: Kind) {
        let gathered = &mut self.gathered;
        gathered.bytes += step.bytes();
        gathered.steps.push(step);
        gathered.offsets.push(self.out.len());
        match kind {
            Kind::Read => gathered.reads += 1,
            Kind::Write(Plain { write, answer }) => {
                gathered.writes.push(write);
                gathered.answers.push(answer);
            }
            Kind::Other(load) => gathered.load = gathered.load.max(load),
        }
        if gathered.steps.len() >= GATHERED_MAX || gathered.bytes >= GATHERED_BYTES_MAX {
            self.settle().await;
        }
    }

    /// Executes the gathered commands, and answers each.
    pub(crate) async fn settle(&mut self) {
        if !self.gathered.is_empty() {
            Box::pin(self.settle_gathered()).await;
        }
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

    async fn settle_gathered(&mut self) {
        let Gathered { steps, offsets, writes, answers, reads, load, .. } = mem::take(&mut self.gathered);
        let mut order = Order { later: self.out.split_off(offsets[0]), offsets, answered: 0 };
        let is_watching: Vec<usize> = (0..steps.len()).filter(|at| steps[*at].is_watching()).collect();
        let done = if writes.len() == steps.len() {
            drop(steps);
            self.settle_writes(writes.into(), &answers, &mut order).await
        } else if reads == steps.len() || is_lone_delete(&steps) {
            Box::pin(self.settle_here(&steps, &mut order)).await
        } else {
            Box::pin(self.settle_steps(steps.into(), load, &mut order)).await
        };
        let Err(mut error) = done else { return };
        while !order.is_done() {
            self.refuse_for(is_watching.binary_search(&order.answered).is_ok(), &error);
            order.advance(&mut self.out);
            // An unknown outcome concerns the later commands too, because they were submitted with this one.
            if error.ends_pipeline() && !error.is_outcome_unknown() {
                error = Error::Skipped;
            }
        }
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
        self.views.clear();
        loop {
            self.prepare_next(order).await?;
            let (mode, deadline) = (Mode::Independent(Eviction::Off), self.budget.deadline());
            // Writes that are submitted too late would have an unknown outcome.
            if order.answered > 0 && Instant::now() + PAUSE >= deadline {
                return Err(service::Error::Overloaded.into());
            }
            // The results may cover only the first writes: see `service::Written::results`.
            let results = self.write_retrying(writes.clone(), mode, deadline).await?.results;
            let done = results.len();
            for result in results {
                self.answer(answers[order.answered], result);
                order.advance(&mut self.out);
            }
            if order.is_done() {
                return Ok(());
            }
            writes = writes[done..].into();
        }
    }

    fn answer(&mut self, answer: Answer, outcome: Result<WriteOutcome, service::Error>) {
        let (is_done, sum) = match outcome {
            Ok(outcome) => (outcome.changed || answer != Answer::Changed, outcome.sum),
            Err(error) if is_failed_condition(&error) => (false, None),
            Err(error) => return self.refuse(&error.into()),
        };
        let mut reply = Writer::new(&mut self.out, self.session.version);
        match answer {
            Answer::OkOrNull if is_done => reply.simple("OK"),
            Answer::OkOrNull => reply.null(),
            Answer::OneOrZero | Answer::Changed => reply.integer(i64::from(is_done)),
            Answer::Sum => reply.integer(sum.unwrap_or_default()),
        }
    }

    /// Executes commands that need no turn, one by one.
    async fn settle_here(&mut self, steps: &[Step], order: &mut Order) -> Result<(), Error> {
        for step in steps {
            self.prepare_next(order).await?;
            let Step::Single(Part::Command(words)) = step else { unreachable!("only single commands run here") };
            let args = words.args();
            if let Err(error) = self.run_here(Command::find(&args)?, &args).await {
                self.refuse(&error);
            }
            self.budget.end_command();
            order.advance(&mut self.out);
        }
        Ok(())
    }

    async fn settle_steps(&mut self, steps: Arc<[Step]>, load: Load, order: &mut Order) -> Result<(), Error> {
        self.views.clear();
        let (database, version) = (self.session.database, self.session.version);
        // Messages alone go through the Cache's log, which waits for no disk.
        let only_publishes = steps.iter().all(|step| matches!(step, Step::Single(Part::Publish { .. })));
        let store = if only_publishes { Keyspace::Cache } else { database };
        let all = Request { steps, database, store, version, load, has_extra_time: false, published_before: 0 };
        let (mut request, mut outage) = (all.clone(), None);
        loop {
            self.prepare_next(order).await?;
            let (caller, deadline) = (self.session.caller.clone().ok_or(Error::NoAuth)?, self.budget.deadline());
            let log = usize::from(database_number(request.store));
            request.published_before = self.session.published[1 - log];
            let response = self.redis.execute(request.clone(), caller, deadline).await;
            self.session.published[log] = response.published.unwrap_or(self.session.published[log]);
            let (done, failure) = (response.ends.len(), response.failure);
            self.take_replies(response, order);
            if order.is_done() {
                return Ok(());
            }
            let rest = &all.steps[order.answered..];
            if done > 0 {
                outage = None;
                // Whatever ended this request early may end the next one too, so that one is not much longer.
                request = Request { steps: rest[..rest.len().min(4 * done)].into(), ..all.clone() };
            }
            let has_time = Instant::now() + PAUSE < load.latest_attempt(deadline);
            match failure {
                None => {}
                Some(Failure::OtherStore) if has_time || done > 0 => {
                    let store = if request.store == Keyspace::Values { Keyspace::Cache } else { Keyspace::Values };
                    request = Request { steps: rest[..1].into(), store, ..request };
                }
                Some(Failure::NeedsTime) if !request.has_extra_time => {
                    let load = load.max(Load::Scan);
                    request = Request { steps: rest[..1].into(), load, has_extra_time: true, ..request };
                    // This also starts a new time budget.
                    self.send_early().await;
                }
                Some(failure) if Error::from(failure).is_transient() && (has_time || done > 0) => {
                    outage = Some(failure).filter(|failure| *failure != Failure::Overloaded).or(outage);
                    sleep(PAUSE).await;
                }
                // If the time was spent without a leader, that is why the last try came too late.
                Some(failure @ (Failure::Overloaded | Failure::Contended)) => {
                    return Err(outage.unwrap_or(failure).into());
                }
                Some(failure) => return Err(failure.into()),
            }
        }
    }

    fn take_replies(&mut self, response: Response, order: &mut Order) {
        let mut start = 0;
        for end in &response.ends {
            self.out.extend_from_slice(&response.replies[start..*end]);
            order.advance(&mut self.out);
            self.last_reply_bytes = if order.is_done() { end - start } else { 0 };
            start = *end;
        }
        self.count_response(response);
    }

    /// Takes over all of a response but its replies.
    pub(super) fn count_response(&mut self, response: Response) {
        let Response { selected, errors, hits, misses, reserved, replies: _, ends: _, failure: _, published: _ } =
            response;
        errors.into_iter().for_each(|refusal| self.count_error(refusal));
        self.unread.extend(reserved);
        self.session.database = selected.unwrap_or(self.session.database);
        self.session.meter.pending.hits += hits;
        self.session.meter.pending.misses += misses;
    }
}

/// Whether the only step is a `DEL` or `UNLINK`, which reads nothing first.
fn is_lone_delete(steps: &[Step]) -> bool {
    let [Step::Single(Part::Command(words))] = steps else { return false };
    Command::find(&words.args()).is_ok_and(|command| matches!(command.handler, Handler::Delete(_)))
}
