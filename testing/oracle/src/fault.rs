//! Violations in a history.

use std::fmt;

use crate::{
    operation::{Operation, Outcome, Store},
    register::Content,
};

/// A violation, and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The key's store.
    pub store: Store,
    /// The key.
    pub key: String,
    /// The Cache generation that the register belongs to. `None` for the Value Store.
    pub generation: Option<u64>,
    /// The violation.
    pub finding: Finding,
}

/// A violation in one key's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// No order of the operations explains all answers.
    NotLinearizable {
        /// The earliest operation, by return time, whose answer no order can explain.
        first: Box<Operation>,
        /// How many answers came before it; all of these can be explained.
        explained: usize,
        /// The register's content at the furthest point that any order reached, at most one step before that operation.
        holds: Content,
        /// The last few operations that returned before it was called, and some concurrent ones, in call order.
        excerpt: Vec<Operation>,
    },
    /// An older Cache generation answered an operation that was called after a newer generation had already answered.
    OlderGeneration {
        /// The operation that the older generation answered.
        operation: Box<Operation>,
        /// The newest generation that had answered before it was called.
        newest: u64,
    },
    /// An answer of the Cache without a generation, or one of the Value Store with one.
    StrayGeneration {
        /// The operation with that answer.
        operation: Box<Operation>,
    },
    /// The search gave up: too many concurrent operations, or too many with unknown outcome.
    Undecided {
        /// How many operations the register has.
        operations: usize,
    },
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.store, self.key)?;
        if let Some(generation) = self.generation {
            write!(f, " in generation {generation}")?;
        }
        match &self.finding {
            Finding::NotLinearizable { first, explained, holds, excerpt } => {
                writeln!(
                    f,
                    ": not linearizable. {explained} answers can be explained, up to where it holds {holds:?};"
                )?;
                writeln!(f, "not explained: {}", Line(first))?;
                write!(f, "around it:")?;
                excerpt.iter().try_for_each(|operation| write!(f, "\n  {}", Line(operation)))
            }
            Finding::OlderGeneration { operation, newest } => {
                write!(f, ": called after generation {newest} had answered: {}", Line(operation))
            }
            Finding::StrayGeneration { operation } => {
                write!(f, ": a generation is missing or too much: {}", Line(operation))
            }
            Finding::Undecided { operations } => write!(f, ": cannot tell, of {operations} operations"),
        }
    }
}

impl std::error::Error for Fault {}

/// An operation on a line of its own.
struct Line<'a>(&'a Operation);

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Operation { request, called_ns, outcome, .. } = self.0;
        match outcome {
            Outcome::Known { returned_ns, answer, .. } => {
                write!(f, "{called_ns}..{returned_ns} {request:?} -> {answer:?}")
            }
            Outcome::Unknown => write!(f, "{called_ns}.. {request:?} -> unknown"),
            Outcome::Refused => write!(f, "{called_ns}.. {request:?} -> refused"),
        }
    }
}
