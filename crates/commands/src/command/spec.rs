//! One row of the command table: what is known about a command before its arguments are parsed.

use std::ops::Range;

use super::Op;
use crate::{
    arguments::Args,
    error::Error,
    lookups::{Lookups, Touch},
};

/// One row of the command table.
pub struct Spec {
    /// The name in lower case. A subcommand's name includes its parent, as in `client|id`.
    pub name: &'static str,
    /// The number of arguments, including the command's name. A negative number `-n` means at least `n`.
    pub(super) arity: i8,
    pub(super) access: Access,
    /// The flags that `COMMAND INFO` reports besides `readonly` and `write`, separated by spaces.
    pub(super) flags: &'static str,
    pub(super) keys: Keys,
    pub(super) lookups: Lookups,
    pub(super) parse: Parser,
}

/// Parses arguments whose number fits the arity.
pub(super) type Parser = for<'a> fn(Args<'a>) -> Result<Op<'a>, Error>;

type FindKeys = fn(Args<'_>) -> Option<Range<usize>>;

/// What a command does with the tenant's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Nothing. Only these commands take no token of the rate limit.
    Nothing,
    /// It uses the node's scripts or subscriptions, and no database.
    Node,
    /// It publishes a message.
    Publishes,
    /// It watches keys, or runs a script whose commands are checked one by one.
    Indirect,
    Reads,
    Writes,
    /// It writes, by delivering or removing members. So it may exceed a quota a little: see [`state::bounds::grace_bytes`].
    Takes,
}

/// Where a command's keys are among its arguments.
#[derive(Clone, Copy)]
pub(super) struct Keys {
    /// The positions of the first and the last key, and the step between keys. A negative last position counts from the
    /// end. All are 0 if there is no key.
    pub(super) positions: (i8, i8, i8),
    /// The positions of the keys that a command writes, if it writes any. The others are only read.
    written: (usize, usize),
    /// Finds the positions of further keys, which depend on the arguments.
    movable: Option<FindKeys>,
    movable_step: usize,
}

impl Keys {
    /// The first argument counts the pairs of a key and a value that follow it.
    pub(super) const COUNTED_PAIRS: Self = Self {
        movable_step: 2,
        ..Self::at(0, 0, 0).and(|args| Some(2..2 + 2 * counted::<1>(args)?.len()).filter(|keys| keys.end <= args.len()))
    };

    pub(super) const fn at(first: i8, last: i8, step: i8) -> Self {
        Self { positions: (first, last, step), written: (0, usize::MAX), movable: None, movable_step: 1 }
    }

    pub(super) const fn writing(self, first: usize, last: usize) -> Self {
        Self { written: (first, last), ..self }
    }

    pub(super) const fn and(self, movable: FindKeys) -> Self {
        Self { movable: Some(movable), ..self }
    }
}

/// The keys that follow their number, which is at `AT`.
pub(super) fn counted<const AT: usize>(args: Args<'_>) -> Option<Range<usize>> {
    let count = usize::try_from(resp::integer::parse(args[AT])?).ok().filter(|count| *count < args.len() - AT)?;
    Some(AT + 1..AT + 1 + count)
}

impl Spec {
    /// A command that writes, and whose sources count as hits and misses.
    pub(super) const fn counted(mut self) -> Self {
        self.lookups.are_counted = true;
        self
    }

    /// A command that reads, and has neither hits nor misses.
    pub(super) const fn uncounted(mut self) -> Self {
        self.lookups.are_counted = false;
        self
    }

    pub(super) const fn touching(mut self, touch: Touch) -> Self {
        self.lookups.touch = touch;
        self
    }

    /// Whether the command takes a token of the rate limit.
    pub fn is_rate_limited(&self) -> bool {
        self.access != Access::Nothing
    }

    /// Whether the command's effect depends on the selected database.
    pub fn uses_database(&self) -> bool {
        matches!(self.access, Access::Indirect | Access::Reads | Access::Writes | Access::Takes)
    }

    /// Whether the command names keys among its arguments.
    pub fn names_keys(&self) -> bool {
        self.keys.positions.0 > 0 || self.keys.movable.is_some()
    }

    /// Whether the command reads keys and writes none.
    pub fn is_readonly(&self) -> bool {
        self.access == Access::Reads
    }

    /// Whether the command itself writes keys or publishes.
    pub(crate) fn writes(&self) -> bool {
        matches!(self.access, Access::Writes | Access::Takes | Access::Publishes)
    }

    /// The keys among the arguments, and whether the command itself writes each.
    pub(super) fn keys<'a>(&self, args: Args<'a>) -> impl Iterator<Item = (&'a [u8], bool)> + use<'a> {
        let (Keys { positions: (first, last, step), written, movable, movable_step }, writes) =
            (self.keys, self.writes());
        let end = usize::try_from(last).unwrap_or_else(|_| args.len() - usize::from(last.unsigned_abs())) + 1;
        let fixed = (usize::from(first.unsigned_abs().max(1))..end).step_by(step.unsigned_abs().max(1).into());
        let positions = fixed.chain(movable.and_then(|find| find(args)).unwrap_or_default().step_by(movable_step));
        positions.map(move |at| (args[at], writes && (written.0..=written.1).contains(&at)))
    }

    /// The keys and channels that need a right before the command runs, and whether each is written. The empty key stands for all.
    pub(super) fn guarded<'a>(&self, args: Args<'a>) -> impl Iterator<Item = (&'a [u8], bool)> {
        let unnamed = match self.access {
            Access::Publishes => Some(args[1]),
            Access::Writes if !self.names_keys() => Some(&b""[..]),
            _ => None,
        };
        // The keys of a script, and the sources of a command that stores its result in the first key, are checked when they are used.
        let checks_reads = !self.flags.contains("no_mandatory_keys") && self.keys.written != (1, 1);
        unnamed
            .map(|key| (key, true))
            .into_iter()
            .chain(self.keys(args).filter(move |(_, is_written)| *is_written || checks_reads))
    }
}
