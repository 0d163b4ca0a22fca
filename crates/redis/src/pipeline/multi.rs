//! `MULTI`, `DISCARD` and `EXEC`: turns the queued commands into one step for the executor.

use resp::reply::Writer;

use super::{Args, Command, Error, Handler, Load, Pipeline, Reservation, gather::Kind};
use crate::{
    commands::transactions::{self, Queue, Queued},
    executor::{Part, Step},
    session::Watched,
};

impl Pipeline<'_> {
    pub(super) fn multi(&mut self) -> Result<(), Error> {
        if self.queue.is_some() {
            return Err(Error::invalid("MULTI calls can not be nested".to_owned()));
        }
        self.queue = Some(Queue::default());
        Ok(())
    }

    pub(super) fn discard(&mut self) -> Result<(), Error> {
        self.queue.as_ref().ok_or_else(|| Error::invalid("DISCARD without MULTI".to_owned()))?;
        self.end_transaction();
        Ok(())
    }

    /// Queues a command after `MULTI`.
    pub(super) fn enqueue(&mut self, command: &'static Command, args: Args<'_>) -> Result<(), Error> {
        let (service, caller) = (&self.redis.service, self.session.caller.as_ref());
        let scope_in_flight = || caller.and_then(|known| known.scope_in_flight().cloned());
        let reserve = || Reservation::new(&service.in_flight.body_bytes, scope_in_flight());
        let queue = self.queue.get_or_insert_default();
        transactions::enqueue(queue, command, args, 3 * service.bounds.value_bytes_max, reserve)?;
        Writer::new(&mut self.out, self.session.version).simple("QUEUED");
        Ok(())
    }

    /// Discards the queued commands and ends the watch.
    pub(super) fn end_transaction(&mut self) {
        self.queue = None;
        self.session.watched.clear();
    }

    /// Makes `EXEC` fail, because a command could not be queued.
    pub(super) fn spoil_queue(&mut self) {
        if let Some(queue) = &mut self.queue {
            queue.is_spoilt = true;
        }
    }

    pub(super) async fn exec(&mut self) -> Result<(), Error> {
        let (mut queue, watched) = transactions::take(&mut self.queue, &mut self.session)?;
        let (commands, is_watching) = (std::mem::take(&mut queue.commands), !watched.is_empty());
        if let Err(error) = self.gather_exec(commands, watched).await {
            self.settle().await;
            self.refuse_for(is_watching, &error);
        }
        Ok(())
    }

    async fn gather_exec(&mut self, commands: Vec<Queued>, watched: Vec<Watched>) -> Result<(), Error> {
        self.admit().await?;
        let load = commands.iter().map(|queued| queued.command.load()).max().unwrap_or_default();
        if !commands.iter().any(|queued| queued.command.concerns_connection()) {
            let parts = self.parts(commands).await?;
            self.gather(Step::Exec { parts, watched }, Kind::Other(load)).await;
            return Ok(());
        }
        // The connection's next commands may depend on this transaction, so it is executed now, and alone.
        self.settle_earlier().await;
        let (name, library) = (self.session.name.clone(), self.session.library.clone());
        let parts = self.parts(commands).await;
        // The reply must be the first in the buffer, which may be sent once more before the reply arrives.
        if parts.is_ok() && !self.budget.skips_rest() && (name != self.session.name || library != self.session.library)
        {
            self.send_early().await;
        }
        let start = self.out.len();
        let done = match parts {
            Ok(parts) => {
                self.gather(Step::Exec { parts, watched }, Kind::Other(load)).await;
                self.settle().await;
                Ok(())
            }
            Err(error) => Err(error),
        };
        let was_discarded = matches!(self.out.get(start..), Some([] | [b'-' | b'_', ..] | [b'*', b'-', ..]));
        if was_discarded {
            (self.session.name, self.session.library) = (name, library);
        }
        done
    }

    /// Prepares the commands for another node to execute. Those that need this node are executed now.
    async fn parts(&mut self, commands: Vec<Queued>) -> Result<Vec<Part>, Error> {
        let mut parts = Vec::with_capacity(commands.len());
        for Queued { command, words } in commands {
            let start = self.out.len();
            let part = match command.handler {
                Handler::Script => self.invocation(&words.args()).await.map(Part::Script),
                Handler::Publish => self.publication(&words.args()),
                Handler::Session(_) | Handler::Replicas(_) | Handler::Census(_) | Handler::LoadScript => {
                    let done = Box::pin(self.run_here(command, &words.args())).await;
                    done.map(|()| Part::Answered(self.out.split_off(start)))
                }
                _ => Ok(Part::Command(words)),
            };
            parts.push(match part {
                Err(error @ Error::Invalid(..)) => {
                    let mut reply = Vec::new();
                    error.write(&mut Writer::new(&mut reply, self.session.version));
                    Part::Answered(reply)
                }
                part => part?,
            });
        }
        Ok(parts)
    }
}

impl Command {
    fn load(&self) -> Load {
        match self.handler {
            Handler::Script => Load::Script,
            Handler::Scan(_) | Handler::Flush(_) => Load::Scan,
            _ => Load::Light,
        }
    }

    fn concerns_connection(&self) -> bool {
        matches!(
            self.handler,
            Handler::Session(_) | Handler::Replicas(_) | Handler::Census(_) | Handler::LoadScript | Handler::Select(_)
        )
    }
}
