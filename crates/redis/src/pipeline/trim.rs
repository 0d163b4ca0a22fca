//! Sends the portions of a [trim](commands::trimming) that is too large for one transaction.

use std::sync::Arc;

use commands::{Arguments, Load, Part, Step, Trimmed};
use executor::{Error, Failure, Request, Response, Retry};
use tokio::time::Instant;

use super::{Pipeline, delete::STEP_TIME_MAX};

impl Pipeline<'_> {
    pub(super) async fn trim(&mut self, args: &Arguments) {
        let mut trimmed = None;
        let cause = loop {
            match self.trim_portion(args, trimmed.unwrap_or_default()).await {
                Ok(response) if trimmed.is_some() && !response.errors.is_empty() => {
                    let text = String::from_utf8_lossy(&response.replies[1..]);
                    break commands::Error::invalid(text.trim_start_matches("ERR ").trim_end().to_owned()).into();
                }
                Ok(response) => {
                    trimmed = Trimmed::of_reply(&response.replies);
                    if trimmed.is_none() {
                        self.out.extend_from_slice(&response.replies);
                        return self.count_response(response);
                    }
                }
                Err(error) => break error,
            }
        };
        self.refuse(&if trimmed.is_some() { Error::TrimUnfinished(Box::new(cause)) } else { cause });
    }

    async fn trim_portion(&mut self, args: &Arguments, trimmed: Trimmed) -> Result<Response, Error> {
        let step = Step::Single(Part::Trim(args.clone(), trimmed));
        let request =
            Request::new(Arc::new([step]), self.session.database, self.session.version, Load::Light).with_extra_time();
        let (deadline, mut retry) = (Instant::now() + STEP_TIME_MAX, Retry::default());
        loop {
            let response = self.redis.executor.execute(request.clone(), self.caller()?.clone(), deadline).await;
            match response.failure {
                None => return Ok(response),
                Some(Failure::Contended) => retry.after(Failure::Overloaded.into(), deadline).await?,
                Some(failure) => retry.after(failure.into(), deadline).await?,
            }
        }
    }
}
