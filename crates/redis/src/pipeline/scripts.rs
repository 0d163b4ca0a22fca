//! Finds a script's source in this node's cache, or compiles it and adds it there.

use std::sync::Arc;

use consensus::env;
use lua::Digest;
use resp::reply::Writer;

use super::{Args, Error, Load, Pipeline};
use crate::commands::script::{self, Invocation, Named, Source};

impl Pipeline<'_> {
    /// Prepares an `EVAL` or `EVALSHA`, so that any node can run it.
    pub(super) async fn invocation(&mut self, args: Args<'_>) -> Result<Invocation, Error> {
        let (named, invoke) = script::parse(args)?;
        let source = match named {
            Named::Digest(digest) => self.redis.scripts.find(self.scope()?, digest).ok_or(Error::NO_SCRIPT)?,
            Named::Text(text) => self.source(text).await?,
        };
        Ok(invoke(source))
    }

    /// `SCRIPT LOAD`
    pub(super) async fn load_script(&mut self, args: Args<'_>) -> Result<(), Error> {
        let digest = self.source(args[2]).await?.digest();
        Writer::new(&mut self.out, self.session.version).bytes(digest.to_string().as_bytes());
        Ok(())
    }

    async fn source(&mut self, text: &[u8]) -> Result<Source, Error> {
        script::check_length(text)?;
        let (scope, digest) = (self.scope()?, Digest::of(text));
        if let Some(source) = self.redis.scripts.find(scope, digest) {
            return Ok(source);
        }
        let (redis, deadline) = (Arc::clone(self.redis), self.budget.deadline());
        let source = Source::new(digest, text.into());
        let permit = Box::pin(redis.permit(Load::Script, scope, deadline)).await?;
        let compile = move || {
            let _permit = permit;
            script::compile(&redis, scope, &source, deadline).map(|()| source)
        };
        env::blocking(&*self.redis.service.env, compile).await
    }
}
