//! Sends the portions of a [trim](commands::trimming) that is too large for one transaction.

use commands::{Arguments, Load, Outcome, Part, Trimmed};
use consensus::deadline::Delay;
use executor::{Error, Policy, Time};

use super::Pipeline;

impl Pipeline<'_> {
    pub(super) async fn trim(&mut self, args: &Arguments) -> Result<(), Error> {
        let mut trimmed: Option<Trimmed> = None;
        loop {
            let request = self.request(Part::Trim(args.clone(), trimmed.unwrap_or_default()), Load::Light);
            self.context.next_turn();
            let policy = Policy { time: Time::More(Delay::Step), ..self.policy() };
            let response = match self.submit(&mut self.steps(request.with_extra_time(), policy), policy).await {
                Err(error) if trimmed.is_some() => return Err(Error::of_trim(&error.cause(), error.refusal())),
                response => response?,
            };
            let (ended, reply) = response.first();
            match ended.outcome {
                Outcome::Continue(so_far) => trimmed = Some(so_far),
                Outcome::Error if trimmed.is_some() => {
                    return Err(Error::of_trim(String::from_utf8_lossy(&reply[1..]).trim_end(), ended.refusal));
                }
                Outcome::Reply | Outcome::Error | Outcome::Discarded | Outcome::WouldBlock => {
                    self.take_reply(ended, reply);
                    self.take_rest(response);
                    return Ok(());
                }
            }
        }
    }
}
