//! Collects consecutive commands that use keys, and executes them together.
//!
//! - Reads alone run on this node. A follower gathers them too, because a write may follow.
//! - Anything else is one request to the [executor].
//!
//! Commands that need no store, such as `PING`, `MULTI` and `SELECT`, are answered at once. Their replies wait in the connection's
//! buffer, and the replies of the gathered commands are inserted between them.

use std::{collections::BTreeMap, mem, sync::Arc};

use commands::{
    Arena, Arguments, Command, Database, Load, Outcome, Part, Step,
    script::{Digest, Source},
};
use executor::{Class, Client, Ended, Error, Policy, Progress, Request, Response, Steps};
use service::{journal::shorten_all, stats::Refusal};
use tokio::time::Instant;

use super::{Pipeline, order::Order};

/// The most commands, and the most bytes, that are executed together.
const GATHERED_MAX: usize = 512;
const GATHERED_BYTES_MAX: usize = 256 * 1024;
/// The lists keep their capacity for so many commands between pipelines.
const CAPACITY_MAX: usize = 32;

/// Commands that have no reply yet.
#[derive(Default)]
pub(super) struct Gathered {
    pub(super) arena: Arena,
    steps: Vec<Step>,
    spare: Spare,
    /// For each step, the offset in the connection's buffer at which its reply belongs, and the name of its command.
    places: Vec<(usize, &'static str)>,
    /// The databases of the steps before the last `SELECT`.
    databases: Vec<Database>,
    /// The scripts that the cluster lacks.
    pub(super) scripts: BTreeMap<Digest, Source>,
    /// The number of steps that only read, and of those that are [blind](Step::is_blind).
    reads: usize,
    blind_writes: usize,
    load: Load,
    bytes: usize,
    pace: fair::Pace,
}

impl Gathered {
    /// Adds a step whose reply belongs at `offset` of the connection's buffer.
    fn push(&mut self, name: &'static str, step: Step, load: Load, offset: usize) {
        self.bytes += step.bytes();
        self.load = self.load.max(load);
        self.steps.push(step);
        self.places.push((offset, name));
    }

    pub(super) fn push_read(&mut self, command: &Command<'_>, offset: usize) {
        self.reads += 1;
        self.push_command(command, offset);
    }

    pub(super) fn push_write(&mut self, command: &Command<'_>, offset: usize) {
        self.blind_writes += 1;
        self.push_command(command, offset);
    }

    fn push_command(&mut self, command: &Command<'_>, offset: usize) {
        let step = Step::Single(Part::Command(self.arena.copy(command.args)));
        self.push(command.spec.name, step, Load::Light, offset);
    }

    pub(super) fn push_script(&mut self, source: &Source) {
        if source.add_to(&mut self.scripts) {
            self.bytes += source.as_ref().len();
        }
    }

    /// Counts the work of gathering the last command, and returns the time.
    pub(super) fn pace(&mut self) -> Instant {
        self.pace.count(self.steps.last().map_or(0, Step::bytes));
        fair::now()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Drops the commands, and returns the offset of the first reply that is missing.
    pub(super) fn abandon(&mut self) -> Option<usize> {
        mem::take(self).places.first().map(|(offset, _)| *offset)
    }
}

/// The allocation of the last request, if that had one step.
#[derive(Default)]
struct Spare(Option<Arc<[Step]>>);

impl Spare {
    /// Moves the steps into one allocation.
    fn share(&mut self, steps: &mut Vec<Step>) -> Arc<[Step]> {
        if let [step] = &mut steps[..]
            && let Some(mut shared) = self.0.take()
            && let Some([only]) = Arc::get_mut(&mut shared)
        {
            mem::swap(step, only);
            steps.clear();
            return shared;
        }
        let shared = steps.drain(..).collect();
        steps.shrink_to(CAPACITY_MAX);
        shared
    }

    fn keep(&mut self, mut steps: Arc<[Step]>) {
        if let Some([only]) = Arc::get_mut(&mut steps) {
            *only = Step::Single(Part::Command(Arguments::default()));
            self.0 = Some(steps);
        }
    }
}

fn emptied<T>(mut list: Vec<T>) -> Vec<T> {
    list.clear();
    list.shrink_to(CAPACITY_MAX);
    list
}

impl<'a> Pipeline<'a> {
    /// Gathers a step of the current command for the executor.
    pub(super) fn gather(&mut self, step: Step, load: Load) {
        self.gathered.push(self.recorder.name, step, load, self.replies.bytes.len());
    }

    /// Prepares for a `SELECT`. Within one store, the commands before and after it may be executed together.
    pub(super) async fn leave_database(&mut self, next: Database) {
        let (last, Gathered { databases, steps, .. }) = (self.session.database, &mut self.gathered);
        if next == last {
            return;
        }
        if next.store() == last.store() {
            databases.resize(steps.len(), last);
        } else {
            self.settle_earlier().await;
        }
    }

    /// Executes the gathered commands if they are as many as may be executed together.
    pub(super) async fn settle_if_full(&mut self) {
        if self.gathered.steps.len() >= GATHERED_MAX || (self.gathered.bytes >= GATHERED_BYTES_MAX && !self.is_last) {
            self.settle().await;
        }
    }

    /// Executes the gathered commands, and answers each. Returns the outcome of the last, if the executor has run it.
    pub(crate) async fn settle(&mut self) -> Option<Outcome> {
        if self.gathered.is_empty() { None } else { Box::pin(self.settle_gathered()).await }
    }

    /// As [`Pipeline::settle`], before a command that runs alone. If the gathered commands took long, their replies are
    /// sent, so that the next command has a new deadline.
    pub(super) async fn settle_earlier(&mut self) {
        if self.gathered.is_empty() {
            return;
        }
        self.settle().await;
        if self.has_replies_due(fair::checkpoint()) && !self.context.skips_rest() {
            self.send_replies().await;
        }
    }

    /// As [`Pipeline::settle_earlier`], before a command that must be skipped after a failure.
    pub(super) async fn await_earlier(&mut self) -> Result<(), Error> {
        self.settle_earlier().await;
        self.check_goes_on()
    }

    /// As [`Pipeline::settle`], with a large future and without an allocation.
    pub(crate) async fn settle_gathered(&mut self) -> Option<Outcome> {
        if self.gathered.is_empty() {
            return None;
        }
        let Gathered { steps, spare, places, databases, reads, blind_writes, load, bytes, .. } = &mut self.gathered;
        let (places, reads, is_blind) = (mem::take(places), mem::take(reads), mem::take(blind_writes) == steps.len());
        let (load, _) = (mem::take(load), mem::take(bytes));
        let (steps, later) = (spare.share(steps), self.replies.bytes.split_off(places[0].0));
        let (mut order, selected) = (Order::new(steps, places, later), self.session.database);
        if let Some(&first) = databases.first() {
            databases.resize(order.steps.len(), selected);
            (order.databases, self.session.database) = (mem::take(databases), first);
        }
        let done = if reads == order.steps.len() {
            Box::pin(self.settle_reads(&mut order)).await
        } else {
            self.settle_steps((load, is_blind), None, &mut order).await
        };
        if reads < order.steps.len() {
            self.recorder.record_batch(&self.session, &order.places, &order.steps, order.longest);
        }
        let outcome = order.outcome.filter(|_| done.is_ok());
        done.unwrap_or_else(|error| self.refuse_rest(error, &mut order));
        self.session.database = selected;
        self.gathered.places = emptied(order.places);
        self.gathered.spare.keep(order.steps);
        outcome
    }

    fn refuse_rest(&mut self, mut error: Error, order: &mut Order) {
        while !order.is_done() {
            self.refuse_for(order.steps[order.answered].is_watching(), &error);
            self.advance(order);
            // An unknown outcome concerns the later commands too, because they were submitted with this one.
            if error.class().ends_pipeline() && error.class() != Class::Unknown {
                error = Error::Skipped;
            }
        }
    }

    /// Ends the reply of a gathered command, and selects the next one's database.
    fn advance(&mut self, order: &mut Order) {
        self.recorder.record_error(&self.session, order.places[order.answered].1, || {
            order.steps[order.answered].show(|args| shorten_all(args))
        });
        order.advance(&mut self.replies.bytes);
        self.context.next_turn();
        if let Some(next) = order.databases.get(order.answered) {
            self.session.database = *next;
        }
    }

    /// Sends the replies so far if they are due, and checks that the next gathered command may still be executed.
    async fn prepare_next(&mut self, order: &Order) -> Result<(), Error> {
        if order.answered > 0 && self.has_replies_due(fair::checkpoint()) {
            self.send_replies().await;
        }
        self.check_goes_on()
    }

    async fn settle_reads(&mut self, order: &mut Order) -> Result<(), Error> {
        for step in &*order.steps.clone() {
            self.prepare_next(order).await?;
            let Step::Single(Part::Command(args)) = step else { unreachable!("a read is a single command") };
            let args = args.split();
            if let Err(error) = self.read(&Command::parse(&args)?).await {
                self.refuse(&error);
            }
            self.recorder.record_lap(&self.session, order.places[order.answered].1, 0, &args[1..], Instant::now());
            self.advance(order);
        }
        Ok(())
    }

    /// Executes steps of a request with an idempotency key, and advances its progress. Returns the outcome of the last.
    pub(super) async fn settle_recorded(
        &mut self,
        steps: Vec<(&'static str, Step)>,
        load: Load,
        progress: &mut Progress,
    ) -> Result<Option<Outcome>, Error> {
        if steps.is_empty() {
            return Ok(None);
        }
        let (places, steps): (_, Vec<_>) = steps.into_iter().map(|(name, step)| ((0, name), step)).unzip();
        let mut order = Order::new(steps.into(), places, Vec::new());
        let done = self.settle_steps((load, false), Some(*progress), &mut order).await;
        self.recorder.record_batch(&self.session, &order.places, &order.steps, order.longest);
        progress.position += order.answered as u32;
        done.map(|()| order.outcome)
    }

    /// Has the executor run the steps that have no reply yet.
    async fn settle_steps(
        &mut self,
        (load, is_blind): (Load, bool),
        progress: Option<Progress>,
        order: &mut Order,
    ) -> Result<(), Error> {
        self.views.clear();
        let rest = if order.answered == 0 { order.steps.clone() } else { order.steps[order.answered..].into() };
        let (patience, session) = (self.patience_of(&rest, load), &self.session);
        let mut request = Request::new(rest, session.database, session.version, load);
        (request.progress, request.held_bytes, request.databases) =
            (progress, session.request_bytes, order.databases_left().to_vec());
        if !self.gathered.scripts.is_empty() {
            request.scripts.extend(mem::take(&mut self.gathered.scripts).into_values());
            self.has_all_scripts = false;
        }
        (request.is_blind, request.is_no_touch) = (is_blind, self.session.is_no_touch);
        request.is_observed = self.session.tracked().is_some_and(|tracked| tracked.is_holding());
        let mut steps = Steps::new(&self.redis.executor, request, patience, self.session.published);
        while !order.is_done() {
            self.prepare_next(order).await?;
            let submitted = self.submit(&mut steps, Policy { patience, ..self.policy() }).await;
            self.session.published = steps.published;
            self.session.has_used_cache |= steps.has_changed_store;
            match submitted {
                Ok(response) => self.take_response(response, order).await,
                Err(error) => {
                    self.hang_up_if_leaving(&error, patience).await;
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// A request for one step that is not gathered.
    pub(super) fn request(&self, part: Part, load: Load) -> Request {
        let mut request = Request::new([Step::Single(part)].into(), self.session.database, self.session.version, load);
        request.is_no_touch = self.session.is_no_touch;
        request
    }

    /// Prepares the submission of a request.
    pub(super) fn steps(&self, request: Request, policy: Policy) -> Steps<'a> {
        Steps::new(&self.redis.executor, request, policy.patience, self.session.published)
    }

    async fn take_response(&mut self, response: Response, order: &mut Order) {
        let (running_ns, position) = response.timing.longest;
        order.longest = order.longest.max((running_ns, order.answered + position));
        for (ended, reply) in response.steps() {
            match (ended.outcome, &order.steps[order.answered]) {
                (Outcome::Reply | Outcome::Error | Outcome::Discarded, _) => self.take_reply(ended, reply),
                (Outcome::Continue(_), Step::Single(Part::Command(args))) => {
                    Box::pin(self.trim(args)).await.unwrap_or_else(|error| self.refuse(&error));
                }
                // The command that has gathered the step goes on with it.
                (Outcome::Continue(_) | Outcome::WouldBlock, _) => {}
            }
            order.outcome = Some(ended.outcome);
            self.advance(order);
        }
        self.take_rest(response);
    }

    /// Passes one reply of the executor on.
    pub(super) fn take_reply(&mut self, ended: Ended, reply: &[u8]) {
        if ended.outcome == Outcome::Error {
            // The tenant is moving, and the client's next connection will be relayed.
            if ended.refusal == Some(Refusal::Unavailable) && self.has_relay() {
                self.hang_up();
            }
            self.recorder.count_error(&self.session, reply, ended.refusal);
        }
        self.replies.bytes.extend_from_slice(reply);
    }

    /// Takes over all of a response but its replies.
    pub(super) fn take_rest(&mut self, mut response: Response) {
        response.footprint.take().into_iter().for_each(|footprint| self.session.take_footprint(*footprint));
        response.flushed.into_iter().for_each(|store| self.log_flush(store));
        self.replies.reserved.append(&mut response.reserved);
        self.recorder.traffic.hits += response.hits;
        self.recorder.traffic.misses += response.misses;
        self.context.recycle(response);
    }
}
