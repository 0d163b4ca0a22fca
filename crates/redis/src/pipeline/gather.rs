//! Collects consecutive commands that use keys, and executes them together.
//!
//! - Single writes go into the log as one command of independent writes.
//! - Reads alone run on this node. A follower gathers them too, because a write may follow.
//! - Any other mix is one request to the [executor].
//!
//! Commands that need no store, such as `PING` and `MULTI`, are answered at once. Their replies wait in the connection's
//! buffer, and the replies of the gathered commands are inserted between them.

use std::{mem, sync::Arc};

use commands::{Answer, Arena, Command, Load, Part, Step, Views, database_number};
use executor::{
    Error, Failure, PAUSE, Progress, Request, Response, Retry, deadlines::latest_attempt, is_failed_condition,
};
use service::journal::shorten_all;
use state::{
    command::{Eviction, Mode, Write},
    ids::Store,
};
use tokio::time::Instant;

use super::{
    Pipeline,
    pop::is_empty_reply,
    record::{Failed, shorten_step},
};

/// The most commands, and the most bytes, that are executed together.
const GATHERED_MAX: usize = 512;
const GATHERED_BYTES_MAX: usize = 256 * 1024;
/// Writes need their steps only for the slow log, so those are shortened if they have more bytes than this.
const KEPT_BYTES_MAX: usize = 16 * 1024;
/// The lists keep their capacity for so many commands between pipelines.
const CAPACITY_MAX: usize = 32;

/// Commands that have no reply yet.
#[derive(Default)]
pub(super) struct Gathered {
    pub(super) arena: Arena,
    steps: Vec<Step>,
    /// For each step, the offset in the connection's buffer at which its reply belongs, and the name of its command.
    places: Vec<(usize, &'static str)>,
    /// The writes of the steps that read nothing, and the answer of each such step.
    writes: Vec<Write>,
    answers: Vec<Answer>,
    reads: usize,
    load: Load,
    bytes: usize,
}

impl Gathered {
    /// Adds a step whose reply belongs at `offset` of the connection's buffer.
    pub(super) fn push(&mut self, name: &'static str, step: Step, load: Load, offset: usize) {
        self.bytes += step.bytes();
        self.load = self.load.max(load);
        self.steps.push(step);
        self.places.push((offset, name));
    }

    pub(super) fn push_read(&mut self, command: &Command<'_>, offset: usize) {
        self.reads += 1;
        self.push_command(command, offset);
    }

    pub(super) fn push_write(&mut self, command: &Command<'_>, bytes_max: usize, offset: usize) -> Result<(), Error> {
        self.answers.push(command.writes(bytes_max, &mut self.writes)?);
        self.push_command(command, offset);
        Ok(())
    }

    fn push_command(&mut self, command: &Command<'_>, offset: usize) {
        let step = Step::Single(Part::Command(self.arena.copy(command.args)));
        self.push(command.spec.name, step, Load::Light, offset);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Drops the commands, and returns the offset of the first reply that is missing.
    pub(super) fn abandon(&mut self) -> Option<usize> {
        mem::take(self).places.first().map(|(offset, _)| *offset)
    }
}

/// Moves the items of a list into one allocation.
fn share<T>(list: &mut Vec<T>) -> Arc<[T]> {
    let items = list.drain(..).collect();
    list.shrink_to(CAPACITY_MAX);
    items
}

fn emptied<T>(mut list: Vec<T>) -> Vec<T> {
    list.clear();
    list.shrink_to(CAPACITY_MAX);
    list
}

/// Restores the order of replies while gathered commands are answered.
pub(super) struct Order {
    pub(super) places: Vec<(usize, &'static str)>,
    pub(super) steps: Arc<[Step]>,
    /// The running time and the position of the step that has run longest in the executor.
    pub(super) longest: (u64, usize),
    /// The replies that were buffered after the first gathered command.
    later: Vec<u8>,
    /// How many gathered commands have their reply.
    answered: usize,
    /// Whether the last of them is a blocking pop that has found nothing.
    pop_waits: bool,
}

impl Order {
    fn new(steps: Arc<[Step]>, places: Vec<(usize, &'static str)>, later: Vec<u8>) -> Self {
        Self { places, steps, longest: (0, 0), later, answered: 0, pop_waits: false }
    }

    fn is_done(&self) -> bool {
        self.answered == self.places.len()
    }

    /// Ends the reply of a gathered command, by appending the replies that come before the next one.
    fn advance(&mut self, out: &mut Vec<u8>) {
        if !self.later.is_empty() {
            let position =
                |step: usize| self.places.get(step).map_or(self.later.len(), |(offset, _)| offset - self.places[0].0);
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
        if self.has_replies_due(fair::checkpoint()) && !self.budget.skips_rest() {
            Box::pin(self.send_early()).await;
        }
    }

    /// As [`Pipeline::settle_earlier`], before a command that must be skipped after a failure.
    pub(super) async fn await_earlier(&mut self) -> Result<(), Error> {
        self.settle_earlier().await;
        if self.budget.skips_rest() { Err(Error::Skipped) } else { Ok(()) }
    }

    async fn settle_gathered(&mut self) -> bool {
        let Gathered { arena: _, steps, places, writes, answers, reads, load, bytes } = &mut self.gathered;
        let (places, answers) = (mem::take(places), mem::take(answers));
        let (reads, load, bytes) = (mem::take(reads), mem::take(load), mem::take(bytes));
        let only_writes = answers.len() == steps.len() && writes.len() == steps.len();
        if only_writes && bytes > KEPT_BYTES_MAX {
            steps.iter_mut().for_each(shorten_step);
        }
        let (steps, writes, later) = (share(steps), share(writes), self.out.split_off(places[0].0));
        let mut order = Order::new(steps.clone(), places, later);
        let done = if only_writes {
            self.settle_writes(writes, &answers, &mut order).await
        } else if let ([_], [answer]) = (&steps[..], &answers[..]) {
            Box::pin(self.settle_atomic(writes, *answer, &mut order)).await
        } else if reads == steps.len() {
            Box::pin(self.settle_reads(&steps, &mut order)).await
        } else if self.outlasts(&steps, load) {
            Box::pin(self.settle_outlasting(steps, load, &mut order)).await
        } else {
            Box::pin(self.settle_steps(steps, load, None, &mut order)).await
        };
        if reads < order.steps.len() {
            self.record_batch(&order);
        }
        let pop_waits = done.is_ok() && order.pop_waits;
        done.unwrap_or_else(|error| self.refuse_rest(error, &mut order));
        (self.gathered.places, self.gathered.answers) = (emptied(order.places), emptied(answers));
        pop_waits
    }

    fn refuse_rest(&mut self, mut error: Error, order: &mut Order) {
        while !order.is_done() {
            self.refuse_for(order.steps[order.answered].is_watching(), &error);
            self.advance(order);
            // An unknown outcome concerns the later commands too, because they were submitted with this one.
            if error.ends_pipeline() && !error.is_outcome_unknown() {
                error = Error::Skipped;
            }
        }
    }

    /// Ends the reply of a gathered command.
    fn advance(&mut self, order: &mut Order) {
        self.record_error(order.places[order.answered].1, || {
            order.steps[order.answered].show(|args| shorten_all(args))
        });
        order.advance(&mut self.out);
    }

    /// Sends the replies so far if they are due, and checks that the next gathered command may still be executed.
    async fn prepare_next(&mut self, order: &Order) -> Result<(), Error> {
        if order.answered > 0 && self.has_replies_due(fair::checkpoint()) {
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
                self.advance(order);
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
        self.advance(order);
        Ok(())
    }

    async fn settle_reads(&mut self, steps: &[Step], order: &mut Order) -> Result<(), Error> {
        for step in steps {
            self.prepare_next(order).await?;
            let Step::Single(Part::Command(args)) = step else { unreachable!("a read is a single command") };
            let args = args.split();
            if let Err(error) = self.read(&Command::parse(&args)?).await {
                self.refuse(&error);
            }
            self.record_lap(order.places[order.answered].1, 0, &args[1..], Instant::now());
            self.advance(order);
        }
        Ok(())
    }

    /// Executes steps of a request with an idempotency key, and advances its progress.
    pub(super) async fn settle_recorded(
        &mut self,
        steps: Vec<(&'static str, Step)>,
        load: Load,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        if steps.is_empty() {
            return Ok(());
        }
        let (places, steps): (_, Vec<_>) = steps.into_iter().map(|(name, step)| ((0, name), step)).unzip();
        let mut order = Order::new(steps.into(), places, Vec::new());
        let done = self.settle_steps(order.steps.clone(), load, Some(*progress), &mut order).await;
        self.record_batch(&order);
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
        all.held_bytes = self.session.request_bytes;
        // Messages alone go through the Cache's log, which waits for no disk.
        if progress.is_none() && all.steps.iter().all(|step| matches!(step, Step::Single(Part::Publish(..)))) {
            all.store = Store::Cache;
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
        let (mut start, mut refusals, (running_ns, position)) = (0, response.errors.iter(), response.timing.longest);
        order.longest = order.longest.max((running_ns, order.answered + position));
        for end in &response.ends {
            let reply = &response.replies[mem::replace(&mut start, *end)..*end];
            self.hang_up_for_relay(reply, &response);
            if reply.starts_with(b"-") && !matches!(steps[order.answered], Step::Single(Part::Answered(_))) {
                self.note_error(Failed::new(reply, refusals.next().copied().flatten()));
            }
            order.pop_waits = matches!(steps[order.answered], Step::Single(Part::Pop(..))) && is_empty_reply(reply);
            if let ([], Step::Single(Part::Command(args))) = (reply, &steps[order.answered]) {
                Box::pin(self.trim(args)).await;
            } else if !order.pop_waits {
                self.out.extend_from_slice(reply);
            }
            self.advance(order);
        }
        self.count_response(response);
    }

    /// Takes over all of a response but its replies.
    pub(super) fn count_response(&mut self, response: Response) {
        let Response { selected, errors, hits, misses, reserved, flushed, .. } = response;
        flushed.into_iter().for_each(|store| self.log_flush(store));
        errors.into_iter().for_each(|refusal| self.count_error(refusal));
        self.unread.extend(reserved);
        self.session.database = selected.unwrap_or(self.session.database);
        self.session.meter.pending.hits += hits;
        self.session.meter.pending.misses += misses;
    }
}
