//! A tenant's libraries at one revision, as a node keeps them for its calls.

use std::{collections::HashMap, sync::Arc};

use lua::Digest;
use state::{
    command::{Condition, Write},
    ids::ScopeId,
    kv::Value,
    libraries::{self, BYTES_MAX, Function, Library},
    query::Reader,
};
use storage::View;

use crate::{
    error::{Error, ErrorKind},
    fair_cache::{FairCache, Weighed},
};

const FUNCTIONS_MAX: usize = 5_000;
/// The memory of a function beside its texts.
const FUNCTION_OVERHEAD_BYTES: usize = 160;

/// A tenant's libraries. Clones share them.
#[derive(Clone, Default)]
pub struct Libraries(Arc<Parsed>);

#[derive(Default)]
struct Parsed {
    /// The revision of their key, if it exists, and its size.
    revision: Option<u64>,
    bytes: usize,
    /// Each with the digest of its text and that revision, under which interpreters keep it and its variables.
    all: Vec<(Digest, Library)>,
    /// The positions of each function's library and of itself, by its name in lower case.
    functions: HashMap<Vec<u8>, (usize, usize)>,
}

impl Libraries {
    /// A tenant's libraries in this view of the Value Store. They are parsed only if `cache` lacks them.
    pub(crate) fn load<V: View>(
        cache: &FairCache<(), Self>,
        scope: ScopeId,
        reader: &Reader<V>,
    ) -> Result<Libraries, Error> {
        let Some(stored) = reader.peek(scope, libraries::key())? else { return Ok(Libraries::default()) };
        let revision = Some(stored.revision());
        if let Some(kept) = cache.get(scope, ()).filter(|kept| kept.0.revision == revision) {
            return Ok(kept);
        }
        let stored = reader.load_value(scope, stored)?;
        let all = libraries::decode(stored.value()).ok_or(Error::new(ErrorKind::Fault, "libraries are damaged"))?;
        let functions = index(&Vec::from_iter(&all))?;
        let digest = |library: &Library| Digest::of(&[&stored.revision().to_le_bytes(), &library.text[..]].concat());
        let all = all.into_iter().map(|library| (digest(&library), library)).collect();
        let parsed = Libraries(Arc::new(Parsed { revision, bytes: stored.value().len(), all, functions }));
        cache.remember(scope, (), parsed.clone());
        Ok(parsed)
    }

    /// The libraries, in the order in which they were loaded.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Library> {
        self.0.all.iter().map(|(_, library)| library)
    }

    pub(crate) fn function_count(&self) -> usize {
        self.0.functions.len()
    }

    /// What they count against the quota, beside their key.
    pub(crate) fn stored_bytes(&self) -> usize {
        self.0.bytes
    }

    /// A function, its library, and the digest under which interpreters keep that.
    pub(crate) fn find(&self, name: &[u8]) -> Option<(&Function, &Library, Digest)> {
        let (library, function) = *self.0.functions.get(&name.to_ascii_lowercase())?;
        let (digest, library) = &self.0.all[library];
        Some((&library.functions[function], library, *digest))
    }

    /// The write that puts others in their place, if they are still the present ones. `None` if there are none, before or after.
    pub(crate) fn replace_by(&self, new: &[&Library]) -> Result<Option<Write>, Error> {
        let (key, condition) =
            (libraries::key().clone(), self.0.revision.map_or(Condition::Absent, Condition::RevisionIs));
        if new.is_empty() {
            return Ok(self.0.revision.map(|_| Write::Delete { key, condition }));
        }
        const FULL: Error = Error::too_large(
            "the libraries of an API key have at most 1 MiB and 5000 functions together: remove one with FUNCTION DELETE",
        );
        if new.iter().map(|library| library.functions.len()).sum::<usize>() > FUNCTIONS_MAX {
            return Err(FULL);
        }
        index(new)?;
        Ok(Some(Write::put(key, Value::new(libraries::encode(new), BYTES_MAX).map_err(|_| FULL)?, condition)))
    }
}

impl Weighed for Libraries {
    fn bytes(&self) -> usize {
        self.0.bytes + FUNCTION_OVERHEAD_BYTES * self.function_count()
    }
}

/// As [`Parsed::functions`].
///
/// # Errors
/// If two functions have the same name.
fn index(all: &[&Library]) -> Result<HashMap<Vec<u8>, (usize, usize)>, Error> {
    let mut positions = HashMap::new();
    for (library, Library { functions, .. }) in all.iter().enumerate() {
        for (function, Function { name, .. }) in functions.iter().enumerate() {
            match positions.insert(name.to_ascii_lowercase().into_bytes(), (library, function)) {
                None => {}
                Some((other, _)) if other == library => {
                    return Err(Error::text("Error registering functions: ERR Function already exists in the library"));
                }
                Some(_) => return Err(Error::invalid(format!("Function {name} already exists"))),
            }
        }
    }
    Ok(positions)
}
