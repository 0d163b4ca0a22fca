//! Collects consecutive commands that are single writes, and submits them as one command of independent writes.

use std::sync::Arc;

use resp::reply::Writer;
use state::{
    command::{Eviction, Mode, Write},
    outcome::WriteOutcome,
};
use tokio::time::Instant;

use super::{Answer, Error, PAUSE, Pipeline, Plain, is_failed_condition};

/// The most writes, and the most bytes, that are submitted together.
const GATHERED_MAX: usize = 512;
const GATHERED_BYTES_MAX: usize = 256 * 1024;

/// Single writes that go to the store together.
#[derive(Default)]
pub(super) struct Gathered {
    writes: Vec<Write>,
    answers: Vec<Answer>,
    bytes: usize,
}

impl Pipeline<'_> {
    /// Buffers a write until [`Pipeline::settle`]. A full buffer is submitted at once.
    pub(super) async fn gather(&mut self, Plain { write, answer }: Plain) {
        self.gathered.bytes += write.weight_bytes();
        self.gathered.writes.push(write);
        self.gathered.answers.push(answer);
        if self.gathered.writes.len() >= GATHERED_MAX || self.gathered.bytes >= GATHERED_BYTES_MAX {
            self.settle().await;
        }
    }

    /// Sends the gathered writes to the store, and answers each.
    pub(crate) async fn settle(&mut self) {
        if !self.gathered.writes.is_empty() {
            Box::pin(self.write_gathered()).await;
        }
    }

    async fn write_gathered(&mut self) {
        let Gathered { writes, answers, .. } = std::mem::take(&mut self.gathered);
        let total = writes.len();
        let (mut writes, mut answers): (Arc<[Write]>, _) = (writes.into(), answers.into_iter());
        loop {
            let results = match self.write_independent(writes.clone(), answers.len() < total).await {
                Ok(results) => results,
                Err(error) => break answers.for_each(|_| self.refuse(&error)),
            };
            let done = results.len();
            for (result, answer) in results.into_iter().zip(&mut answers) {
                self.answer(answer, result);
            }
            if done >= writes.len() {
                break;
            }
            writes = writes[done..].into();
        }
        self.views.clear();
    }

    /// Returns the results of the first writes: see [`service::Written::results`].
    async fn write_independent(
        &mut self,
        writes: Arc<[Write]>,
        is_rest: bool,
    ) -> Result<Vec<Result<WriteOutcome, service::Error>>, Error> {
        let deadline = self.budget.deadline();
        // Writes that are submitted too late would have an unknown outcome.
        if is_rest && Instant::now() + PAUSE >= deadline {
            return Err(service::Error::Overloaded.into());
        }
        if self.budget.skips_rest() {
            return Err(Error::Skipped);
        }
        Ok(self.write_retrying(writes, Mode::Independent(Eviction::Off), deadline).await?.results)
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
}
