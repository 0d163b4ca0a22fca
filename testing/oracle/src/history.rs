//! Splits a history of many keys into registers.
//!
//! Each generation of the Cache starts empty, so a key has one register per generation. An operation with unknown
//! outcome may belong to any generation that had not been replaced when it was called. Once a newer generation has
//! answered, an older one must not apply later operations.

use std::{collections::BTreeMap, io::BufRead};

use crate::{
    fault::{Fault, Finding},
    operation::{Operation, Outcome, ReadError, Store},
    search::{self, Sent},
};

/// The operations that clients recorded on a cluster whose stores began empty.
#[derive(Clone, Debug, Default)]
pub struct History {
    operations: Vec<Operation>,
    /// The pipeline of each operation, named by the index of its first operation.
    pipelines: Vec<usize>,
}

/// Which register: store, key, and generation of the Cache.
type Register<'a> = (Store, &'a str, Option<u64>);

impl History {
    /// Adds an operation. The order does not matter.
    pub fn push(&mut self, operation: Operation) {
        self.push_pipeline([operation]);
    }

    /// Adds operations that were sent together, and that must take effect in this order. The check enforces that order
    /// among the answered operations of each key.
    ///
    /// # Panics
    /// If their call times differ.
    pub fn push_pipeline(&mut self, operations: impl IntoIterator<Item = Operation>) {
        let first = self.operations.len();
        self.operations.extend(operations);
        self.pipelines.resize(self.operations.len(), first);
        let is_one_call = self.operations[first..].windows(2).all(|pair| pair[0].called_ns == pair[1].called_ns);
        assert!(is_one_call, "the operations of a pipeline have one call time");
    }

    /// All operations, in the order in which they were added.
    #[must_use]
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// Reads lines that [`Operation::write_line`] wrote. Unknown fields are ignored, so a line may carry extra data.
    ///
    /// # Errors
    /// If a line cannot be read or is not a valid operation.
    pub fn read(from: impl BufRead) -> Result<Self, ReadError> {
        let operation = |(n, text): (usize, std::io::Result<String>)| {
            let line = n + 1;
            let text = text.map_err(|source| ReadError::Io { line, source })?;
            serde_json::from_str(&text).map_err(|source| ReadError::Json { line, source })
        };
        let operations: Vec<_> = from.lines().enumerate().map(operation).collect::<Result<_, _>>()?;
        Ok(Self { pipelines: (0..operations.len()).collect(), operations })
    }

    /// Checks that each key's history is linearizable (per generation, in the Cache), and that no older generation
    /// answered after a newer one.
    ///
    /// # Errors
    /// The first answer with a stale, missing or stray generation. Otherwise the first register that is not
    /// linearizable or that the search cannot decide, in the order of stores, keys and generations.
    pub fn check(&self) -> Result<(), Fault> {
        self.check_generations()?;
        for ((store, key, generation), operations) in self.registers() {
            if let Err(finding) = search::check(&operations) {
                return Err(Fault { store, key: key.to_owned(), generation, finding });
            }
        }
        Ok(())
    }

    fn check_generations(&self) -> Result<(), Fault> {
        let replaced = Replaced::new(&self.operations);
        for operation in &self.operations {
            let Outcome::Known { generation, .. } = operation.outcome else { continue };
            let newest = replaced.newest_before(operation.called_ns);
            let boxed = || Box::new(operation.clone());
            let finding = match (operation.store, generation) {
                (Store::Values, None) => continue,
                (Store::Cache, Some(generation)) if generation >= newest => continue,
                (Store::Cache, Some(_)) => Finding::OlderGeneration { operation: boxed(), newest },
                (Store::Values, Some(_)) | (Store::Cache, None) => Finding::StrayGeneration { operation: boxed() },
            };
            return Err(Fault { store: operation.store, key: operation.key.clone(), generation, finding });
        }
        Ok(())
    }

    /// The operations that were answered or may have taken effect, by register. A key of the Cache without any answered
    /// operation needs no check.
    fn registers(&self) -> BTreeMap<Register<'_>, Vec<Sent<'_>>> {
        let mut registers: BTreeMap<Register<'_>, Vec<Sent<'_>>> = BTreeMap::new();
        let all =
            || self.operations.iter().zip(&self.pipelines).map(|(operation, &pipeline)| Sent { operation, pipeline });
        for sent @ Sent { operation, .. } in all() {
            if let Outcome::Known { generation, .. } = operation.outcome {
                registers.entry((operation.store, &operation.key, generation)).or_default().push(sent);
            }
        }
        let replaced = Replaced::new(&self.operations);
        for sent @ Sent { operation, .. } in all().filter(|it| it.operation.outcome == Outcome::Unknown) {
            let oldest = match operation.store {
                Store::Values => None,
                Store::Cache => Some(replaced.newest_before(operation.called_ns)),
            };
            let of_key =
                (operation.store, operation.key.as_str(), oldest)..=(operation.store, &operation.key, Some(u64::MAX));
            registers.range_mut(of_key).for_each(|(_, register)| register.push(sent));
        }
        registers
    }
}

/// The return times of the Cache's answers in ascending order, each with the newest generation that had answered by
/// then.
struct Replaced(Vec<(u64, u64)>);

impl Replaced {
    fn new(operations: &[Operation]) -> Self {
        let mut answers: Vec<(u64, u64)> = operations
            .iter()
            .filter_map(|operation| match operation.outcome {
                Outcome::Known { returned_ns, generation, .. } => Some((returned_ns, generation?)),
                Outcome::Unknown | Outcome::Refused => None,
            })
            .collect();
        answers.sort_unstable();
        let mut newest = 0;
        for (_, generation) in &mut answers {
            newest = newest.max(*generation);
            *generation = newest;
        }
        Self(answers)
    }

    /// The newest generation that had answered before `moment_ns`, or 0 if none had.
    fn newest_before(&self, moment_ns: u64) -> u64 {
        let before = self.0.partition_point(|(returned_ns, _)| *returned_ns < moment_ns);
        before.checked_sub(1).map_or(0, |last| self.0[last].1)
    }
}
