//! Executes the commands of an HTTP request that has an idempotency key.
//!
//! Each command becomes a step of the executor, which records its reply or returns the recorded one. That includes the
//! commands that this node refuses, because an earlier attempt may have executed them. An error that is not recorded
//! ends the whole request, and the client repeats it.

use std::mem;

use commands::{Args, Command, Load, Op, Outcome, Part, Step, connection::Local};
use executor::{Client, Error, Progress};
use state::command::Once;

use super::{Parsed, Pipeline, delete::fits_one_entry};
use crate::{
    link::FULL,
    recorder::UNKNOWN,
    session::{CHANGES_FUNCTIONS, Queue},
};

/// A command that is ready to be executed.
enum Planned<'a> {
    Part(Part),
    /// A delete that is too large for a transaction. `None` deletes all keys.
    Bulk(Bulk<'a>),
}

#[derive(Clone, Copy)]
enum Bulk<'a> {
    Delete(Args<'a>),
    Flush,
    FlushAll,
}

impl Pipeline<'_> {
    /// Executes commands in order, or as one transaction.
    ///
    /// # Errors
    /// Why the request has ended early. After any progress this is an unknown outcome.
    pub(crate) async fn execute_once(
        &mut self,
        commands: Vec<Parsed<'_>>,
        is_atomic: bool,
        once: Once,
    ) -> Result<(), Error> {
        let (mut plan, mut load) = (Vec::with_capacity(commands.len()), Load::Light);
        let mut transaction = is_atomic.then(Queue::default);
        for command in &commands {
            self.recorder.count_command(&self.session);
            self.recorder.name = UNKNOWN;
            command.iter().for_each(|command| self.recorder.begin_command(&self.session, command));
            let (name, args) = (self.recorder.name, command.as_ref().map_or(&[][..], |command| command.args));
            let error = match self.plan(command, transaction.as_mut(), plan.is_empty()).await {
                Ok(planned) => {
                    load = load.max(command.as_ref().map_or(Load::Light, Command::load));
                    plan.push((name, planned));
                    self.recorder.record_call(&self.session, args);
                    continue;
                }
                Err(Error::RateLimited) if !plan.is_empty() && !is_atomic => Error::RateLimited,
                Err(Error::Command(error)) if error.fails_alone() => error.into(),
                Err(error) => {
                    self.refused(&error);
                    self.recorder.record_call(&self.session, args);
                    return Err(error);
                }
            };
            if is_atomic || commands.len() == 1 {
                // No attempt executes anything.
                self.refuse(&error);
                self.recorder.record_call(&self.session, args);
                return Ok(());
            }
            plan.push((name, Planned::Part(self.refused(&error))));
            self.recorder.record_call(&self.session, args);
        }
        self.context.restart();
        let mut progress = Progress { once, position: 0, records_reads: true };
        let steps = if is_atomic { 1 } else { plan.len() };
        match self.execute_plan(plan, is_atomic, load, &mut progress).await {
            // The request ends in order, so that the executed commands keep their replies.
            Err(Error::Command(error)) if error == FULL => {
                (progress.position as usize..steps).for_each(|_| self.refuse(&FULL.into()));
                Ok(())
            }
            Err(_) if progress.position > 0 => Err(service::Error::OutcomeUnknown.into()),
            done => done,
        }
    }

    async fn plan<'c>(
        &mut self,
        command: &Parsed<'c>,
        transaction: Option<&mut Queue>,
        is_first: bool,
    ) -> Result<Planned<'c>, Error> {
        let (command, is_atomic) = (command.as_ref().map_err(Clone::clone)?, transaction.is_some());
        command.check_rights(&self.session.caller()?.caller.rights)?;
        self.session.check_database(command)?;
        // It would take effect now, before the planned commands.
        if matches!(command.op, Op::Local(Local::Function(manage)) if manage.changes()) && (is_atomic || !is_first) {
            return Err(CHANGES_FUNCTIONS.into());
        }
        if let Some(queue) = transaction {
            queue.count(
                command,
                (&self.redis.service, self.session.capacity(&self.redis.service)),
                self.session.caller.as_deref(),
            )?;
        }
        if is_atomic || command.spec.is_rate_limited() {
            self.admit().await?;
        }
        Ok(match command.op {
            Op::Delete(names) if !is_atomic && !fits_one_entry(names) => Planned::Bulk(Bulk::Delete(names)),
            Op::Flush if !is_atomic && !self.may_flush_in_transaction()? => Planned::Bulk(Bulk::Flush),
            Op::FlushAll if !is_atomic => Planned::Bulk(Bulk::FlushAll),
            _ => Planned::Part(match self.part_or_reply(command).await {
                Err(Error::Command(error)) if error.spares_transaction() || (error.fails_alone() && !is_atomic) => {
                    self.refused(&error.into())
                }
                part => part?,
            }),
        })
    }

    fn refused(&mut self, error: &Error) -> Part {
        self.recorder.count_error(&self.session, error.to_text().as_bytes(), error.refusal());
        error.to_part()
    }

    async fn execute_plan(
        &mut self,
        plan: Vec<(&'static str, Planned<'_>)>,
        is_atomic: bool,
        load: Load,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        let single = |(name, part)| (name, Step::Single(part));
        let mut parts = Vec::with_capacity(plan.len());
        for (name, planned) in plan {
            match planned {
                Planned::Part(part) => parts.push((name, part)),
                Planned::Bulk(bulk) => {
                    self.settle_recorded(mem::take(&mut parts).into_iter().map(single).collect(), load, progress)
                        .await?;
                    self.recorder.name = name;
                    self.delete_once(bulk, progress).await?;
                    self.recorder.record_outcome(
                        &self.session,
                        0,
                        if let Bulk::Delete(names) = bulk { names } else { &[] },
                    );
                }
            }
        }
        let steps = match is_atomic {
            true => {
                self.recorder.name = "exec";
                self.recorder.record_call(&self.session, &[]);
                vec![(
                    "exec",
                    Step::Exec { parts: parts.into_iter().map(|(_, part)| part).collect(), watched: Vec::new() },
                )]
            }
            false => parts.into_iter().map(single).collect(),
        };
        self.settle_recorded(steps, load, progress).await.map(drop)
    }

    /// Records a step without a reply first. Only the attempt that has done so goes on, and deletes. A repeat is told that
    /// the delete may be unfinished.
    async fn delete_once(&mut self, bulk: Bulk<'_>, progress: &mut Progress) -> Result<(), Error> {
        self.send_replies().await;
        let begin = vec![(self.recorder.name, Step::Single(Part::Answered(Vec::new())))];
        let outcome = self.settle_recorded(begin, Load::Light, progress).await?;
        let deleted = match bulk {
            _ if !matches!(outcome, Some(Outcome::Continue(_))) => return Ok(()),
            Bulk::Delete(names) => self.delete(names).await,
            Bulk::Flush => self.flush().await,
            Bulk::FlushAll => self.flush_all().await,
        };
        match deleted {
            Err(Error::Command(error)) if error.fails_alone() => self.refuse(&error.into()),
            deleted => deleted?,
        }
        self.send_replies().await;
        Ok(())
    }
}
