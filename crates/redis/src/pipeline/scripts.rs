//! Finds the scripts that commands name, and executes `SCRIPT`.

use std::{cell::RefCell, sync::atomic::Ordering::Relaxed};

use commands::{
    Args, ErrorKind, Host, Load, Work,
    script::{Digest, Named, Source, permit},
};
use executor::{Attempt, Attempted, Error, Found, Operation, Patience, Policy, deadlines};
use resp::reply::Writer;
use service::Consistency;
use state::{api_keys::Caller, ids::Store};
use timing::OUTAGE_TIME_MAX;

use super::Pipeline;

struct FlushScripts;

impl Operation<Pipeline<'_>> for FlushScripts {
    type Reply = ();

    async fn attempt(&mut self, pipeline: &mut Pipeline<'_>, attempt: &mut Attempt) -> Attempted<()> {
        // A second flush only makes clients load their scripts again.
        attempt.only_reads();
        // The lease of a node that has just failed must run out.
        Ok(Some(
            pipeline
                .redis
                .service
                .flush_scripts(pipeline.session.caller()?.scope(), attempt.deadline + OUTAGE_TIME_MAX)
                .await?,
        ))
    }
}

impl Pipeline<'_> {
    /// Finds a script, or compiles it. One that the cluster lacks is stored with the gathered commands.
    pub(super) async fn source(&mut self, script: Named<'_>) -> Result<Source, Error> {
        permit(&self.session.caller()?.caller.entity)?;
        let (executor, scope, digest) = (&self.redis.executor, self.session.caller()?.scope(), script.digest()?);
        let mut found = executor.find_script(scope, digest)?;
        if matches!((&found, script), (Found::Nothing(_), Named::Digest(_)) | (Found::Cached(_), _)) {
            Box::pin(self.await_scripts()).await?;
            found = executor.find_script(scope, digest)?;
        }
        let source = match found {
            Found::Stored(source) => return Ok(source),
            Found::Cached(source) => source,
            Found::Nothing(flushes) => {
                Box::pin(self.with_memory(|it| it.compile(script.new_source(digest)?, flushes))).await?
            }
        };
        self.gathered.push_script(&source);
        Ok(source)
    }

    fn compile(&self, source: Source, flushes: u64) -> Result<Source, Error> {
        source.text.flushes.store(flushes, Relaxed);
        let compile =
            |caller: &Caller, work: &Work<'_>| source.compile(&*self.redis.executor, caller.entity.scope, work);
        self.with_compiler(source.is_long(), compile).map(|()| source)
    }

    /// Runs work that may compile Lua, within the bounds of a script.
    pub(super) fn with_compiler<T>(
        &self,
        is_long: bool,
        run: impl FnOnce(&Caller, &Work<'_>) -> Result<T, commands::Error>,
    ) -> Result<T, Error> {
        let (known, held) = (self.session.caller()?, RefCell::default());
        let allowance = self.redis.executor.allowance(known, &held, self.session.request_bytes);
        let patience = if let Patience::Tenant(patience) = self.session.patience() { Some(patience) } else { None };
        let mut work = deadlines::work(self.context.deadline() + patience.unwrap_or_default(), None, &allowance);
        work.patience = patience;
        let run = || run(&known.caller, &work);
        Ok(if is_long { fair::apart(run) } else { run() }?)
    }

    /// Waits until this node has the scripts that any node had acknowledged when the commands arrived.
    async fn await_scripts(&mut self) -> Result<(), Error> {
        if !self.has_all_scripts {
            self.await_values().await?;
            self.has_all_scripts = true;
        }
        Ok(())
    }

    /// Waits until this node's replica of the Value Store has all that is acknowledged now.
    pub(super) async fn await_values(&mut self) -> Result<(), Error> {
        let (service, scope) = (&self.redis.service, self.session.caller()?.scope());
        let policy = Policy { store: Store::Values, patience: self.patience_of(&[], Load::Script), ..self.policy() };
        let mut view =
            |attempt: &Attempt| service.reader(Store::Values, scope, Consistency::Linearizable, attempt.deadline);
        self.submit(&mut view, policy).await.map(drop)
    }

    /// The reply to `SCRIPT LOAD`. It must wait for the gathered scripts.
    pub(super) async fn load_script(&mut self, text: &[u8]) -> Result<Vec<u8>, Error> {
        let mut source = self.source(Named::Text(text)).await?;
        let (digest, mut reply) = (source.digest(), Vec::new());
        if self.redis.executor.must_load(self.session.caller()?.scope(), digest)? {
            source.is_loaded = true;
            self.gathered.push_script(&source);
        }
        Writer::new(&mut reply, self.session.version).bytes(digest.to_string().as_bytes());
        Ok(reply)
    }

    /// `SCRIPT EXISTS`. A script that only this node has does not count, so that its client loads it for all.
    pub(super) async fn scripts_exist(&mut self, digests: Args<'_>) -> Result<(), Error> {
        let mut found = self.known_scripts(digests)?;
        if found.contains(&false) {
            self.await_scripts().await?;
            found = self.known_scripts(digests)?;
        }
        self.reply().array(found.len());
        fair::paced(found).for_each(|exists| self.reply().integer(exists.into()));
        Ok(())
    }

    fn known_scripts(&self, digests: Args<'_>) -> Result<Vec<bool>, Error> {
        let scope = self.session.caller()?.scope();
        let is_known = |digest| {
            Ok(self.gathered.scripts.contains_key(&digest)
                || matches!(self.redis.executor.find_script(scope, digest)?, Found::Stored(_)))
        };
        fair::paced(digests).map(|text| Digest::parse(text).map_or(Ok(false), is_known)).collect()
    }

    /// `SCRIPT FLUSH`
    pub(super) async fn flush_scripts(&mut self) -> Result<(), Error> {
        let caller = &self.session.caller()?.caller;
        // All aliases of an API key share its scripts.
        if caller.rights != caller.entity.rights {
            let text = "an alias with fewer rights than its API key cannot flush the scripts";
            return Err(commands::Error::new(ErrorKind::NotPermitted, text).into());
        }
        self.await_earlier().await?;
        self.gathered.scripts.clear();
        self.submit(&mut FlushScripts, Policy { store: Store::Values, ..self.policy() }).await?;
        self.context.restart();
        self.redis.executor.caches().forget_scripts(self.session.caller()?.scope());
        self.reply().simple("OK");
        Ok(())
    }
}
