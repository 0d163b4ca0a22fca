//! `WATCH` and `EXEC`, which turns the queued commands into one step for the executor.

use std::{collections::BTreeMap, mem};

use commands::{Args, Command, ErrorKind, Outcome, Part, Step, Watched};
use executor::Error;
use service::AbsentKey;

use super::Pipeline;
use crate::session::{Queue, Watch};

impl Pipeline<'_> {
    /// Queues a command after `MULTI`.
    pub(super) async fn enqueue(&mut self, command: &Command<'_>) -> Result<(), Error> {
        let service = &self.redis.service;
        self.with_memory(|it| it.session.reserve_queued(service, command.args))
            .await
            .inspect_err(|_| self.session.spoil_queue())?;
        self.session.enqueue(service, command).map(|()| self.reply().simple("QUEUED"))
    }

    pub(super) async fn watch(&mut self, keys: Args<'_>) -> Result<(), Error> {
        if self.session.queue.is_some() {
            return Err(commands::Error::text("WATCH inside MULTI is not allowed").into());
        }
        self.admit().await?;
        self.await_earlier().await?;
        let keys_max = self.session.capacity(&self.redis.service).keys_max;
        if self.session.watched.keys.len() + keys.len() >= keys_max {
            let text = format!("too many keys: a connection watches fewer than {keys_max}");
            return Err(commands::Error::invalid(text).into());
        }
        let earlier = self.session.watched.keys.iter().map(|old| Watched::bytes(old.key()) + old.feed_bytes());
        let bytes = earlier.chain(keys.iter().copied().map(Watched::bytes)).sum();
        self.hold_watched(bytes)?;
        let mut watched = Vec::new();
        self.read_with(&mut |transaction, _| {
            watched = keys.iter().map(|key| Watched::new(key, transaction)).collect::<Result<_, _>>()?;
            Ok(())
        })
        .await?;
        // Watching a key again keeps the version that the first `WATCH` saw.
        let mut new = BTreeMap::new();
        new.extend(fair::paced(&watched).map(|key| (key.place(), key)));
        fair::paced(&self.session.watched.keys).for_each(|old| _ = new.remove(&old.place()));
        let new = Vec::from_iter(fair::paced(new.into_values()).cloned());
        self.hold_watched(bytes + new.iter().map(Watched::feed_bytes).sum::<usize>())?;
        let scope = self.session.caller()?.scope();
        let Watch { keys, absent, .. } = &mut self.session.watched;
        for watched in fair::paced(new) {
            let (_, store, key) = watched.place();
            // A change that the feed misses meanwhile is concurrent with this command, and counts as earlier.
            if let Some(feed) = watched.is_absent().then(|| self.redis.service.feed(store)).flatten() {
                absent.push((keys.len(), AbsentKey::follow(feed, scope, key.clone())));
            }
            keys.push(watched);
        }
        self.reply().simple("OK");
        Ok(())
    }

    fn hold_watched(&mut self, bytes: usize) -> Result<(), Error> {
        let scope = self.session.scope_in_flight().cloned();
        Ok(self.session.watched.held.resize(&self.redis.service.in_flight.body_bytes, scope.as_ref(), bytes)?)
    }

    /// Returns the watched keys for `EXEC`. A key that was absent and has appeared since is marked, because it may be absent again.
    async fn check_absent(&mut self, Watch { mut keys, absent, .. }: Watch) -> Result<Vec<Watched>, Error> {
        if absent.is_empty() {
            return Ok(keys);
        }
        // A linearizable view means that this node's feed has every acknowledged write.
        self.await_earlier().await?;
        self.read_with(&mut |transaction, _| absent.iter().try_for_each(|(at, _)| keys[*at].require_view(transaction)))
            .await?;
        for (at, key) in fair::paced(absent) {
            if self.redis.service.feed(keys[at].place().1).is_none_or(|feed| key.has_appeared(&feed)) {
                keys[at].mark_changed();
            }
        }
        Ok(keys)
    }

    pub(super) async fn exec(&mut self) -> Result<(), Error> {
        let mut queue = self.session.queue.take().ok_or(commands::Error::text("EXEC without MULTI"))?;
        let mut watched = mem::take(&mut self.session.watched);
        let _held = mem::take(&mut watched.held);
        if queue.is_spoilt {
            let text = "Transaction discarded because of previous errors.";
            return Err(commands::Error::new(ErrorKind::Discarded, text).into());
        }
        let is_watching = !watched.keys.is_empty();
        if let Err(error) = self.gather_exec(&mut queue, watched).await {
            self.settle().await;
            self.gathered.scripts.clear();
            self.refuse_for(is_watching, &error);
        }
        Ok(())
    }

    async fn gather_exec(&mut self, queue: &mut Queue, watched: Watch) -> Result<(), Error> {
        self.admit().await?;
        let watched = self.check_absent(watched).await?;
        let keeps_database = queue.selected.is_none_or(|last| last == self.session.database);
        if keeps_database && !queue.concerns_connection && !queue.is_observed {
            let parts = self.parts(queue).await?;
            self.gather(Step::Exec { parts, watched }, queue.load);
            self.settle_if_full().await;
            return Ok(());
        }
        // The connection's next commands may depend on this transaction, so it is executed now, and alone.
        self.settle_earlier().await;
        let (name, library) = (self.session.name.clone(), self.session.library.clone());
        let outcome = match self.parts(queue).await.map(|parts| Step::Exec { parts, watched }) {
            Ok(step) if queue.is_observed => Ok(self.observe(step, queue.load).await),
            Ok(step) => {
                self.gather(step, queue.load);
                Ok(self.settle().await)
            }
            Err(error) => Err(error),
        };
        if matches!(outcome, Ok(Some(Outcome::Reply))) {
            // A receipt has only the reply.
            self.session.database = queue.selected.unwrap_or(self.session.database);
        } else {
            (self.session.name, self.session.library) = (name, library);
        }
        outcome.map(drop)
    }

    async fn parts(&mut self, queue: &mut Queue) -> Result<Vec<Part>, Error> {
        let commands = mem::take(&mut queue.commands);
        let (mut parts, mut answered_bytes) = (Vec::with_capacity(commands.len()), 0);
        for (args, needs_node) in fair::paced(commands) {
            if !needs_node {
                parts.push(Part::Command(args));
                continue;
            }
            let args = args.split();
            let command = Command::parse(&args)?;
            self.track(&command, queue.is_observed);
            let part = match self.part_or_reply(&command).await {
                Err(Error::Command(error)) if error.spares_transaction() => Error::from(error).to_part(),
                part => part?,
            };
            if let Part::Answered(reply) = &part {
                answered_bytes += reply.len();
                self.hold(&mut queue.held, queue.memory_bytes + answered_bytes)?;
            }
            parts.push(part);
        }
        Ok(parts)
    }
}
