//! Brings back the keys of a tenant's past that are absent now, and changes no other. It is a [kind of restore](crate::restore::Kind::Missing).
//!
//! 1. The leader [walks](crate::compare::walk::Walk) the past in the order of its keys, and looks each up in the present. One [`Merge`] has the next absent keys.
//! 2. The state machine stores each that is still absent, and the next key of the walk, in one transaction. Any later attempt goes on from
//!    there, and so does a later job with the same order. So no key returns twice, although clients may have deleted it again.
//! 3. A collection that takes several steps grows under a *staging* name, and the last step renames it.
//!
//! The order of fields here is the format of the log and of a row.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Difference, Job, Keys};
use crate::{ids::ScopeId, kv::Key, libraries, moves::Item, space::Space};

/// Follows the name of a collection while it is staged.
pub(crate) const STAGED_SUFFIX: &[u8] = b"\xffinsid-restore";
/// So many of the keys that exist and differ are named.
pub(crate) const DIFFERING_MAX: usize = 1_000;

/// The keys that are wanted.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// Their database. `None` for all durable ones.
    pub database: Option<u8>,
    /// The start of their names.
    pub prefix: Vec<u8>,
}

/// What a job is asked for, besides its [order](crate::restore::Order).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The keys.
    pub selection: Selection,
    /// Whether an earlier run of the same order is forgotten.
    pub again: bool,
}

/// A scope's newest request, and its newest run, which a dry run leaves alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    pub(crate) scope: ScopeId,
    /// The request of the scope's job.
    pub request: Request,
    pub(crate) run: Option<Run>,
}

/// How far the jobs with one order have come.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Run {
    /// The first and the newest of these jobs.
    pub(crate) jobs: (u64, u64),
    /// The index of the past, and the selection.
    pub(crate) order: (u64, Selection),
    /// The stored key at which the walk goes on. `None` after the last.
    pub(crate) next: Option<Vec<u8>>,
    /// The number of steps of the present attempt.
    pub(crate) steps: u64,
    pub(crate) staged: Option<Key>,
    pub(crate) difference: Difference,
}

/// One step of a walk.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merge {
    /// Whole keys, with their deadlines.
    pub(crate) items: Vec<Item>,
    /// Some members of the collection after those, and whether they are its last.
    pub(crate) part: Option<(Item, bool)>,
    pub(crate) differing: Keys,
    /// As [`Run::next`].
    pub(crate) next: Option<Vec<u8>>,
}

impl Missing {
    /// The run that `job` continues, once it has found its past.
    pub(crate) fn run_of(&self, job: &Job) -> Option<&Run> {
        let is_same =
            |run: &Run| job.past.is_some_and(|past| run.order == (past.point.index, self.request.selection.clone()));
        self.run.as_ref().filter(|run| run.jobs.1 == job.id() || (is_same(run) && !self.request.again))
    }

    /// Whether `job` goes on where an earlier one has ended.
    pub fn is_resumed(&self, job: &Job) -> bool {
        self.run_of(job).is_some_and(|run| run.jobs.0 != job.id())
    }
}

impl Selection {
    pub(crate) fn covers(&self, stored: &[u8]) -> bool {
        if stored == libraries::key().stored() {
            return *self == Self::default();
        }
        let (space, name) = Space::split(stored);
        self.database.is_none_or(|number| number == space.and_then(Space::number).unwrap_or(0))
            && name.starts_with(&self.prefix)
            && !name.ends_with(STAGED_SUFFIX)
    }
}

impl Merge {
    /// Whether the walk ends with it.
    pub fn is_last(&self) -> bool {
        self.next.is_none()
    }
}

macro_rules! opaque {
    ($($type:ident),*) => {$(
        impl fmt::Debug for $type {
            /// Prints no key, because tenants' data must not reach a log.
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($type)).finish_non_exhaustive()
            }
        }
    )*};
}

opaque!(Selection, Run, Merge);
