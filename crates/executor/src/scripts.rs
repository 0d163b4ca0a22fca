//! A tenant's scripts, which all nodes share through the Value Store.
//!
//! 1. A node looks a script up in its cache, and then in its replica. A cached one needs no lookup until some script is removed.
//! 2. A script that the replica lacks is stored with the first commit of its pipeline, so no reply acknowledges it earlier. That
//!    includes one which newer scripts have pushed out.
//! 3. A flush is acknowledged when every node with a lease has applied it.
//!
//! While the disk is full, a script stays on its node.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use commands::script::{Digest, Source};
use state::{
    command::Mode,
    ids::{ScopeId, Store},
};

use crate::{
    Executor,
    error::Error,
    request::{Plain, Request},
    submit::{Attempt, Client},
};

/// The most bytes of scripts in one commit.
const COMMIT_BYTES_MAX: usize = 1 << 20;

/// What a node knows of a script.
pub enum Found {
    /// It needs no commit.
    Stored(Source),
    /// Only this node has it.
    Cached(Source),
    /// Nothing. A new source must note this count of flushes.
    Nothing(u64),
}

/// Whether a request's new scripts can be in the commit of its steps.
pub(crate) fn share_commit(request: &Request) -> bool {
    request.store == Store::Values && fitting(&request.scripts) == request.scripts.len()
}

/// How many of the first scripts fit into one commit.
fn fitting(scripts: &[Source]) -> usize {
    let mut bytes = 0;
    scripts
        .iter()
        .take_while(|source| {
            bytes += state::bounds::SCRIPT_OVERHEAD_BYTES as usize + source.as_ref().len();
            bytes <= COMMIT_BYTES_MAX
        })
        .count()
}

impl Executor {
    /// Looks a script up on this node, whose replica may lack the newest.
    ///
    /// # Errors
    /// If the store is damaged.
    pub fn find_script(&self, scope: ScopeId, digest: Digest) -> Result<Found, Error> {
        let version = self.service.values().scripts_version() + 1;
        let cached = match self.caches.script(scope, digest) {
            Some(source) if source.text.stored_at.load(Relaxed) == version => {
                return Ok(Found::Stored(source));
            }
            cached => cached,
        };
        let reader = self.service.values().local();
        let flushes = reader.scripts(scope, false)?.flushes;
        let Some((text, _)) = reader.script(scope, &digest.to_string())? else {
            return Ok(cached
                .filter(|source| source.text.flushes.load(Relaxed) == flushes)
                .map_or(Found::Nothing(flushes), Found::Cached));
        };
        let source = cached.unwrap_or_else(|| Source::new(digest, &text));
        source.text.flushes.store(flushes, Relaxed);
        source.text.stored_at.store(version, Relaxed);
        self.caches.add_script(scope, &source);
        Ok(Found::Stored(source))
    }

    /// Whether `SCRIPT LOAD` must store a script among the loaded ones, which no `EVAL` pushes out.
    ///
    /// # Errors
    /// If the store is damaged.
    pub fn must_load(&self, scope: ScopeId, digest: Digest) -> Result<bool, Error> {
        Ok(!matches!(self.service.values().local().script(scope, &digest.to_string())?, Some((_, true))))
    }

    /// Stores scripts in commits of their own, and takes them off the list.
    pub(crate) async fn store_scripts<C: Client>(
        self: &Arc<Self>,
        scripts: &mut Vec<Source>,
        client: &mut C,
        attempt: &Attempt,
    ) -> Result<(), Error> {
        while let count @ 1.. = fitting(scripts) {
            let plain = Plain::new(scripts[..count].iter().map(Source::to_write).collect(), Mode::Plain);
            match self.commit_plain((Store::Values, plain), client, attempt).await.map_err(|it| it.error) {
                Ok(_) | Err(service::Error::DiskFull) => drop(scripts.drain(..count)),
                // No command has run, and a script may be stored twice.
                Err(service::Error::OutcomeUnknown) => return Err(service::Error::NoQuorum.into()),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
