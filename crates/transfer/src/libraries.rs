//! Reads the libraries of functions of either side. They belong to no database and have no key, so only a whole copy includes them.

use insidb_client::{Keyspace, Reply, Store};
use resp::cause::Cause;
use serde::Serialize;
use terminal::failure::Failure;

use crate::command::Command;
use crate::remote::Info;
use crate::reply::{array, bytes, cause, complaint};
use crate::retries;

/// What a copy has done with the libraries.
#[derive(Default, Serialize)]
pub(crate) struct Tally {
    pub(crate) loaded: u64,
    pub(crate) refused: u64,
}

impl Tally {
    pub(crate) fn is_empty(&self) -> bool {
        self.loaded + self.refused == 0
    }

    /// Its parts of the last line.
    pub(crate) fn parts(&self, verb: &str) -> impl Iterator<Item = String> {
        let counts = [(self.loaded, "loaded"), (self.refused, "refused")].into_iter().filter(|(count, _)| *count > 0);
        counts.map(move |(count, what)| format!("{count} libraries of functions {verb} {what}"))
    }
}

pub(crate) fn list() -> Command {
    vec!["FUNCTION".into(), "LIST".into(), "WITHCODE".into()]
}

pub(crate) fn load(text: &[u8], replaces: bool) -> Command {
    ["FUNCTION".into(), "LOAD".into()]
        .into_iter()
        .chain(replaces.then(|| "REPLACE".into()))
        .chain([text.into()])
        .collect()
}

/// The texts in the reply to [`list`]. A server without functions has none.
///
/// # Errors
/// A message, if it has refused.
pub(crate) fn texts(reply: &Reply) -> Result<Vec<Vec<u8>>, String> {
    let text = |library| {
        let field = array(library)?.chunks_exact(2).find(|field| bytes(&field[0]) == Some(b"library_code"))?;
        bytes(&field[1]).map(<[u8]>::to_vec)
    };
    let texts = array(reply).and_then(|all| all.iter().map(text).collect());
    texts.or((cause(reply) == Some(Cause::UnknownCommand)).then(Vec::new)).ok_or_else(|| {
        format!("the libraries of functions are not copied, because FUNCTION LIST is refused: {}", complaint(reply))
    })
}

/// The tenant's libraries. Fails if it has some that the API key may not read.
pub(crate) async fn of_tenant<S: Keyspace>(store: &Store<S>) -> Result<Vec<Vec<u8>>, Failure> {
    let reply = retries::read(vec![list()], store).await?.remove(0);
    let refusal = match texts(&reply) {
        Ok(texts) => return Ok(texts),
        Err(refusal) => refusal,
    };
    let info = retries::read(vec![vec!["INFO".into(), "memory".into()]], store).await?.remove(0);
    if Info::of(&info).and_then(|info| info.number("number_of_libraries")) == Some(0) {
        return Ok(Vec::new());
    }
    Err(Failure::refused(refusal, "use an API key with all rights, or export keys alone with --database or a prefix"))
}
