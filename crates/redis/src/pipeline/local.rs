//! The commands on the connection's own state, and on its node's scripts and subscribers.

use commands::{
    ErrorKind, Host,
    connection::Local,
    script::{Digest, Named},
};
use executor::Error;
use resp::reply::{Sink, Writer};

use super::Pipeline;
use crate::session::Watch;

impl Pipeline<'_> {
    pub(super) async fn local(&mut self, local: Local<'_>) -> Result<(), Error> {
        let caller = &self.caller()?.caller;
        // All aliases of an API key share its scripts.
        if matches!(local, Local::FlushScripts) && caller.rights != caller.entity.rights {
            let text = "an alias with fewer rights than its API key cannot flush the scripts";
            return Err(commands::Error::new(ErrorKind::NotPermitted, text).into());
        }
        let (scope, caches, session) = (self.caller()?.scope(), self.redis.executor.caches(), &mut self.session);
        let reply: &mut dyn Sink = &mut Writer::new(&mut self.out, session.version);
        match local {
            Local::Id => reply.count(session.connection.id),
            Local::Info => self.describe_client(),
            Local::GetName => reply.optional(Some(session.name.as_bytes()).filter(|name| !name.is_empty())),
            Local::SetName(name) => set(&mut session.name, name, reply),
            Local::SetLibraryName(name) => set(&mut session.library.name, name, reply),
            Local::SetLibraryVersion(version) => set(&mut session.library.version, version, reply),
            // After `MULTI` this has no effect, because `EXEC` has taken the watched keys.
            Local::Unwatch => {
                session.watched = Watch::default();
                reply.ok();
            }
            Local::ScriptsExist(digests) => {
                reply.array(digests.len());
                for text in fair::paced(digests) {
                    reply.count(Digest::parse(text).is_some_and(|digest| caches.script(scope, digest).is_some()));
                }
            }
            Local::FlushScripts => {
                caches.forget_scripts(scope);
                reply.ok();
            }
            Local::LoadScript(text) => {
                self.await_earlier().await?;
                let digest = self.source(Named::Text(text))?.digest();
                self.reply().bytes(digest.to_string().as_bytes());
            }
            Local::Inspect(inspect) => {
                self.await_earlier().await?;
                self.inspect(inspect).await?;
            }
            Local::Census(topic, args) => {
                self.await_earlier().await?;
                self.census(topic, args).await?;
            }
        }
        Ok(())
    }
}

fn set(field: &mut String, text: &str, reply: &mut dyn Sink) {
    text.clone_into(field);
    reply.ok();
}
