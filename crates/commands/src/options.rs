//! The cursor with which commands read their options.

use crate::{arguments::Args, error::Error};

/// Longer than the name of any option.
const NAME_BYTES_MAX: usize = 16;

/// A cursor over options, each of which is a name and its values. A missing value is a syntax error.
#[derive(Default)]
pub(crate) struct Options<'a> {
    /// The present option's name, as the client sent it.
    pub(crate) given: &'a [u8],
    /// The arguments that have not been read.
    pub(crate) rest: Args<'a>,
    upper: [u8; NAME_BYTES_MAX],
}

impl<'a> Options<'a> {
    pub(crate) fn new(rest: Args<'a>) -> Self {
        Self { rest, ..Self::default() }
    }

    /// Moves to the next option, and returns whether there is one.
    pub(crate) fn advance(&mut self) -> bool {
        let Some(given) = self.rest.split_off_first() else { return false };
        self.given = given;
        self.upper.iter_mut().zip(*given).for_each(|(upper, byte)| *upper = byte.to_ascii_uppercase());
        true
    }

    /// The present option's name in upper case, to match on.
    pub(crate) fn name(&self) -> &[u8] {
        &self.upper[..self.given.len().min(NAME_BYTES_MAX)]
    }

    /// Whether the option has this many values, for commands that have another error for a missing one.
    pub(crate) fn has(&self, count: usize) -> bool {
        self.rest.len() >= count
    }

    pub(crate) fn value(&mut self) -> Result<&'a [u8], Error> {
        self.rest.split_off_first().copied().ok_or(Error::SYNTAX)
    }

    pub(crate) fn values(&mut self, count: usize) -> Result<Args<'a>, Error> {
        self.rest.split_off(..count).ok_or(Error::SYNTAX)
    }
}
