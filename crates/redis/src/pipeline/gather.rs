//! Commands that are single writes: they wait for each other, and go to the store together.

use resp::reply::Writer;
use state::{command::Write, outcome::WriteOutcome};
use tokio::time::{Instant, sleep};

use super::{Answer, Error, PAUSE, Pipeline, Plain, Target, is_unmet};

/// Single writes that are gathered, and their bytes.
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
    /// Keeps a write until [`Pipeline::settle`].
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
        let mut answered = 0;
        while answered < writes.len() {
            // Writes that are submitted too late would have an unknown outcome.
            let is_late = answered > 0 && Instant::now() + PAUSE >= self.patience.deadline();
            let written = if is_late {
                Err(service::Error::Overloaded.into())
            } else {
                self.write_each(&writes[answered..]).await
            };
            match written {
                Ok(outcomes) => {
                    for outcome in outcomes {
                        self.answer(answers[answered], outcome);
                        answered += 1;
                    }
                }
                Err(error) => {
                    answers[answered..].iter().for_each(|_| self.refuse(&error));
                    break;
                }
            }
        }
        self.views.clear();
    }

    async fn write_each(&mut self, writes: &[Write]) -> Result<Vec<Result<WriteOutcome, service::Error>>, Error> {
        loop {
            if self.patience.refuses_rest() {
                return Err(Error::Skipped);
            }
            let deadline = self.patience.deadline();
            let caller = self.session.caller.as_mut().ok_or(Error::NoAuth)?;
            let mut target = Target { service: &self.redis.service, caller, keyspace: self.session.database, deadline };
            match target.write_each(writes).await {
                Err(error) if error.may_pass() && Instant::now() + PAUSE < deadline => sleep(PAUSE).await,
                done => return done,
            }
        }
    }

    fn answer(&mut self, answer: Answer, outcome: Result<WriteOutcome, service::Error>) {
        let (is_done, sum) = match outcome {
            Ok(outcome) => (outcome.changed || answer != Answer::Changed, outcome.sum),
            Err(error) if is_unmet(&error) => (false, None),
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
