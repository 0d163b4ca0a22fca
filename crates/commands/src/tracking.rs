//! The options of `CLIENT TRACKING`, and the record of what a script has read.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    arguments::{Args, choice, integer},
    error::Error,
    options::Options,
};

/// The most prefixes of a connection.
const PREFIXES_MAX: usize = 1_000;

/// The options of `CLIENT TRACKING ON`.
#[derive(Clone, Default)]
pub struct Tracking {
    /// Which keys are tracked.
    pub mode: Mode,
    /// In [`Mode::Broadcast`], the prefixes of those keys. None begins with another.
    pub prefixes: BTreeSet<Arc<[u8]>>,
    /// The connection that gets the invalidations, if it is not this one.
    pub redirect: Option<u64>,
    /// Whether the connection's own writes invalidate nothing.
    pub no_loop: bool,
}

/// The keys that a connection tracks.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// All that it reads.
    #[default]
    All,
    /// Those that it reads after `CLIENT CACHING YES`.
    OptIn,
    /// Those that it reads, except after `CLIENT CACHING NO`.
    OptOut,
    /// All with one of its prefixes, read or not.
    Broadcast,
}

/// `CLIENT TRACKING <ON | OFF> [REDIRECT client-id] [PREFIX prefix ...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]`
pub(crate) fn parse(args: Args<'_>) -> Result<Option<Box<Tracking>>, Error> {
    let (mut tracking, mut options) = (Tracking::default(), Options::new(&args[3..]));
    let (mut prefixes, [mut broadcasts, mut opts_in, mut opts_out]) = (Vec::new(), [false; 3]);
    while options.advance() {
        match options.name() {
            b"REDIRECT" if options.has(1) && tracking.redirect.is_some() => {
                return Err(Error::text("A client can only redirect to a single other client"));
            }
            b"REDIRECT" => tracking.redirect = Some(integer(options.value()?)?.cast_unsigned()),
            b"PREFIX" => prefixes.push(options.value()?),
            b"BCAST" => broadcasts = true,
            b"OPTIN" => opts_in = true,
            b"OPTOUT" => opts_out = true,
            b"NOLOOP" => tracking.no_loop = true,
            _ => return Err(Error::SYNTAX),
        }
    }
    if !choice(args[2], [("ON", true), ("OFF", false)]).ok_or(Error::SYNTAX)? {
        return Ok(None);
    }
    tracking.mode = match (broadcasts, opts_in, opts_out) {
        (false, ..) if !prefixes.is_empty() => {
            return Err(Error::text("PREFIX option requires BCAST mode to be enabled"));
        }
        (true, false, false) => Mode::Broadcast,
        (true, ..) => return Err(Error::text("OPTIN and OPTOUT are not compatible with BCAST")),
        (false, true, true) => return Err(Error::text("You can't use both OPTIN and OPTOUT")),
        (false, true, false) => Mode::OptIn,
        (false, false, true) => Mode::OptOut,
        (false, false, false) => Mode::All,
    };
    check_count(prefixes.len())?;
    for prefix in prefixes {
        if let Some(earlier) = tracking.overlap(prefix) {
            return Err(overlapping(earlier, "another provided", prefix));
        }
        tracking.prefixes.insert(prefix.into());
    }
    Ok(Some(Box::new(tracking)))
}

impl Tracking {
    /// Completes the options with those that the connection has so far, whose prefixes stay.
    ///
    /// # Errors
    /// If tracking must be turned off in between.
    pub fn follow(&mut self, earlier: Option<&Self>) -> Result<(), Error> {
        let switch = |modes| {
            Err(Error::invalid(format!(
                "You can't switch {modes} before disabling tracking for this client, and then re-enabling it with a \
                 different mode."
            )))
        };
        match (earlier.map(|it| it.mode), self.mode) {
            (Some(was), is) if (was == Mode::Broadcast) != (is == Mode::Broadcast) => {
                return switch("BCAST mode on/off");
            }
            (Some(Mode::OptIn), Mode::OptOut) | (Some(Mode::OptOut), Mode::OptIn) => {
                return switch("OPTIN/OPTOUT mode");
            }
            _ => {}
        }
        let existing = |prefix| Some(overlapping(prefix, "an existing", earlier?.overlap(prefix)?));
        if let Some(error) = self.prefixes.iter().find_map(|prefix| existing(prefix)) {
            return Err(error);
        }
        if self.mode == Mode::Broadcast && self.prefixes.is_empty() {
            self.prefixes.insert(Arc::default());
        } else {
            self.prefixes.extend(earlier.iter().flat_map(|it| it.prefixes.iter().cloned()));
        }
        check_count(self.prefixes.len())
    }

    /// The prefix that a key begins with.
    pub fn prefix_of(&self, key: &[u8]) -> Option<&[u8]> {
        let last = self.prefixes.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()?;
        key.starts_with(last).then_some(last)
    }

    /// A prefix that begins with this one, or with which this one begins.
    fn overlap(&self, prefix: &[u8]) -> Option<&[u8]> {
        let next = self.prefixes.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded)).next();
        next.map(|next| &**next).filter(|next| next.starts_with(prefix)).or_else(|| self.prefix_of(prefix))
    }
}

fn check_count(prefixes: usize) -> Result<(), Error> {
    let too_many = || Error::invalid(format!("a connection tracks at most {PREFIXES_MAX} prefixes: use shorter ones"));
    if prefixes <= PREFIXES_MAX { Ok(()) } else { Err(too_many()) }
}

fn overlapping(prefix: &[u8], which: &str, other: &[u8]) -> Error {
    let [prefix, other] = [prefix, other].map(|text| String::from_utf8_lossy(&text[..text.len().min(128)]));
    Error::invalid(format!(
        "Prefix '{prefix}' overlaps with {which} prefix '{other}'. Prefixes for a single client must not overlap."
    ))
}

/// The keys that the read-only commands of a transaction have named, and whether a later command may have written each.
#[derive(Default, Serialize, Deserialize)]
pub struct Reads(pub BTreeMap<Vec<u8>, bool>);

impl Reads {
    #[cold]
    pub(crate) fn record<'a>(&mut self, keys: impl Iterator<Item = (&'a [u8], bool)>, only_reads: bool) {
        for (key, is_written) in keys {
            match self.0.get_mut(key) {
                Some(is_outdated) => *is_outdated |= is_written,
                None if only_reads => _ = self.0.insert(key.to_vec(), false),
                None => {}
            }
        }
    }
}
