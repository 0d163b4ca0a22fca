//! Prepares a command so that any node can run it.

use std::mem;

use commands::{Arguments, Command, Op, Part, connection::Local};
use executor::Error;

use super::Pipeline;

impl Pipeline<'_> {
    /// A script gets its source, and a `PUBLISH` the number of its receivers.
    pub(super) async fn part(&mut self, command: &Command<'_>) -> Result<Part, Error> {
        Ok(match &command.op {
            Op::Eval(eval) => {
                let source = self.source(eval.script).await?;
                Part::Script(eval.invocation(source, &mut self.gathered.arena))
            }
            Op::Publish(publish) => {
                let (scope, is_cluster_client) = (self.session.caller()?.scope(), self.session.is_cluster_client());
                let receivers =
                    self.redis.executor.count_receivers(scope, (publish.kind, publish.channel), is_cluster_client);
                Part::Publish(Arguments::new(command.args), receivers)
            }
            _ => Part::Command(self.gathered.arena.copy(command.args)),
        })
    }

    /// As [`Pipeline::part`], for any command. One that needs this node is executed now.
    pub(super) async fn part_or_reply(&mut self, command: &Command<'_>) -> Result<Part, Error> {
        match &command.op {
            Op::Invalid(error) => return Err(error.clone().into()),
            Op::Local(Local::LoadScript(text)) => return Box::pin(self.load_script(text)).await.map(Part::Answered),
            Op::Local(_) => {}
            op if op.reports_on_node() => {}
            _ => return self.part(command).await,
        }
        // The command may send the buffer while it waits, so the earlier replies stand aside.
        let earlier = mem::take(&mut self.replies.bytes);
        let done = match command.op {
            Op::Local(local) => Box::pin(self.local(local)).await,
            _ => Box::pin(self.read_alone(command)).await,
        };
        let reply = mem::replace(&mut self.replies.bytes, earlier);
        done.map(|()| Part::Answered(reply))
    }
}
