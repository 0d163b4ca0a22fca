//! One row of the command table: what is known about a command before its arguments are parsed.

use super::Op;
use crate::{arguments::Args, error::Error};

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
    pub(super) parse: Parser,
}

/// Parses arguments whose number fits the arity.
pub(super) type Parser = for<'a> fn(Args<'a>) -> Result<Op<'a>, Error>;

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
}

/// Where a command's keys are among its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Keys {
    /// The positions of the first and the last key, and the step between keys. A negative last position counts from the
    /// end. All are 0 if there is no key.
    pub(super) positions: (i8, i8, i8),
    /// The position of the only key that is written, if the others are only read.
    pub(super) target: Option<u8>,
}

impl Keys {
    pub(super) const fn at(first: i8, last: i8, step: i8) -> Self {
        Self { positions: (first, last, step), target: None }
    }

    pub(super) const fn writing(self, target: u8) -> Self {
        Self { target: Some(target), ..self }
    }
}

impl Spec {
    /// Whether the command takes a token of the rate limit.
    pub fn is_rate_limited(&self) -> bool {
        self.access != Access::Nothing
    }

    /// Whether the command's effect depends on the selected database.
    pub fn uses_database(&self) -> bool {
        matches!(self.access, Access::Indirect | Access::Reads | Access::Writes)
    }

    /// Whether the command names keys among its arguments.
    pub fn names_keys(&self) -> bool {
        self.keys.positions.0 > 0
    }

    /// Whether the command reads keys and writes none.
    pub fn is_readonly(&self) -> bool {
        self.access == Access::Reads
    }

    /// Whether the command itself writes keys or publishes.
    pub(crate) fn writes(&self) -> bool {
        matches!(self.access, Access::Writes | Access::Publishes)
    }

    /// The keys and channels that need a right, and whether each is written. The empty key stands for all keys.
    pub(super) fn keys<'a>(&self, args: Args<'a>) -> impl Iterator<Item = (&'a [u8], bool)> {
        let (Keys { positions: (first, last, step), target }, writes) = (self.keys, self.writes());
        let unnamed = match self.access {
            Access::Publishes => Some(args[1]),
            Access::Writes if first == 0 => Some(&b""[..]),
            _ => None,
        };
        let end = usize::try_from(last).unwrap_or_else(|_| args.len() - usize::from(last.unsigned_abs())) + 1;
        let positions = (usize::from(first.unsigned_abs().max(1))..end).step_by(step.unsigned_abs().max(1).into());
        // The sources of a command that stores its result in the first key are checked when they are read.
        let named = positions.filter(move |at| target != Some(1) || *at == 1);
        let named = named.map(move |at| (args[at], writes && target.is_none_or(|target| at == usize::from(target))));
        unnamed.map(|key| (key, true)).into_iter().chain(named)
    }
}
