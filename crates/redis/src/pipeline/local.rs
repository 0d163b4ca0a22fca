//! The commands on the connection's own state, and on its node's scripts and subscribers.

use std::future::ready;

use commands::{Load, Part, Step, connection::Local};
use executor::{Attempt, Error, Policy, Time};
use pubsub::Question;
use resp::reply::{Sink, Writer};
use state::ids::Store;

use super::Pipeline;
use crate::{
    inspect::{Inspector, fields},
    session::Watch,
};

impl Pipeline<'_> {
    pub(super) async fn local(&mut self, local: Local<'_>) -> Result<(), Error> {
        let session = &mut self.session;
        let reply: &mut dyn Sink = &mut Writer::new(&mut self.replies.bytes, session.version);
        match local {
            Local::Id => reply.count(session.connection.id),
            Local::Info => {
                self.recorder.publish_status(session);
                reply.verbatim(&(fields(&session.connection.describe(), Some(session)) + "\n"));
            }
            Local::GetName => reply.optional(Some(session.name.as_bytes()).filter(|name| !name.is_empty())),
            Local::SetName(name) => set(&mut session.name, name, reply),
            Local::SetLibraryName(name) => {
                session.library.set_name(name);
                reply.ok();
            }
            Local::SetLibraryVersion(version) => set(&mut session.library.version, version, reply),
            Local::NoTouch(is_on) => {
                // The gathered commands came before it.
                self.await_earlier().await?;
                self.session.is_no_touch = is_on;
                self.reply().simple("OK");
            }
            Local::GetRedirect => reply.integer(session.redirect()),
            Local::TrackingInfo => session.describe_tracking(reply),
            Local::SyncedCopies => {
                self.await_earlier().await?;
                let is_durable = !self.session.has_used_cache && self.session.database.store() == Store::Values;
                let copies = if is_durable { self.redis.service.quorum(Store::Values) as i64 } else { 0 };
                self.reply().array(2);
                [copies.min(1), 0.max(copies - 1)].into_iter().for_each(|count| self.reply().integer(count));
            }
            // After `MULTI` this has no effect, because `EXEC` has taken the watched keys.
            Local::Unwatch => {
                session.watched = Watch::default();
                reply.ok();
            }
            Local::ScriptsExist(digests) => self.scripts_exist(digests).await?,
            Local::FlushScripts => self.flush_scripts().await?,
            Local::Function(manage) => self.function(manage).await?,
            Local::LoadScript(text) => match self.load_script(text).await? {
                reply if self.gathered.scripts.is_empty() => self.replies.bytes.extend(reply),
                reply => {
                    self.gather(Step::Single(Part::Answered(reply)), Load::Light);
                    self.settle_if_full().await;
                }
            },
            Local::Inspect(inspect) => {
                let start = self.prepare_report().await?;
                self.recorder.flush(&self.session);
                self.recorder.publish_status(&self.session);
                Inspector(&self.redis.service, &self.session).run(inspect, &mut self.replies).await?;
                self.replies.reserve(start, &self.redis.service, &self.session)?;
            }
            Local::Census(topic, args) => {
                let (start, caller) = (self.prepare_report().await?, self.session.caller()?);
                let question = Question::new(topic, args, caller.scope(), &caller.caller.rights)?;
                let answers = match self.session.is_cluster_client() {
                    true => vec![question.answer(&self.redis.executor.hubs).await],
                    false => self.redis.executor.census(&question).await,
                };
                question.reply(answers, &mut self.reply())?;
                self.replies.reserve(start, &self.redis.service, &self.session)?;
            }
        }
        Ok(())
    }

    /// Channels and arguments are data, so a report on them needs the lease that proves the caller's rights. Returns where its reply
    /// will begin.
    pub(super) async fn prepare_report(&mut self) -> Result<usize, Error> {
        self.await_earlier().await?;
        let (callers, mut caller) = (&self.redis.service.callers, self.session.caller()?.clone());
        let policy = Policy { time: Time::None, ..self.policy() };
        self.submit(&mut |_: &Attempt| ready(callers.renew(&mut caller)), policy).await?;
        self.session.caller = Some(caller);
        Ok(self.replies.bytes.len())
    }
}

fn set(field: &mut String, text: &str, reply: &mut dyn Sink) {
    text.clone_into(field);
    reply.ok();
}
