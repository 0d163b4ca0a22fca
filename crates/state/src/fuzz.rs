//! Fuzz harnesses. Each checks properties that a decoder must keep for any input, beyond not panicking.
//!
//! 1. A [`Target`] is one harness: `check` panics if a property is violated, and `seeds` are valid inputs of every
//!    kind.
//! 2. `fuzz/` at the root of the repository runs the targets under a coverage-guided fuzzer.
//! 3. The test suite calls [`Target::run_short`], which runs the checked-in corpus and a fixed number of deterministic
//!    mutations. The corpus comes from [`Target::write_seeds`], plus inputs that long fuzzing runs have found.
//!
//! This module has the harnesses of this crate. Other crates have their own.

mod command;
mod layout;
mod mutate;
mod snapshot;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use self::mutate::Mutator;
pub use self::{
    command::{COMMAND, check_growth},
    layout::LAYOUT,
    snapshot::SNAPSHOT,
};

/// One harness.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The name of the target, of its corpus directory, and of its program in `fuzz/`.
    pub name: &'static str,
    /// Runs one input, and panics if a property is violated.
    pub check: fn(&[u8]),
    /// Returns the initial corpus.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

impl Target {
    /// Checks every file of the target's corpus in `corpora`, and `mutations` deterministic mutations of them.
    ///
    /// # Panics
    /// If a check fails, or the corpus lacks one of the seeds.
    pub fn run_short(&self, corpora: &Path, mutations: u64) {
        let dir = corpora.join(self.name);
        let corpus = read(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
        for seed in (self.seeds)() {
            assert!(corpus.contains(&seed), "{} lacks a seed: run `just fuzz-seeds`", dir.display());
        }
        for input in &corpus {
            (self.check)(input);
        }
        let mut mutator = Mutator::new(self.name, corpus);
        for _ in 0..mutations {
            (self.check)(&mutator.next());
        }
    }

    /// Writes the seeds into the target's corpus in `corpora`.
    ///
    /// # Errors
    /// If a directory or file cannot be written.
    pub fn write_seeds(&self, corpora: &Path) -> io::Result<()> {
        let dir = corpora.join(self.name);
        fs::create_dir_all(&dir)?;
        for (number, seed) in (self.seeds)().into_iter().enumerate() {
            fs::write(dir.join(format!("seed-{number:02}")), seed)?;
        }
        Ok(())
    }
}

/// The files of a corpus, in the order of their names.
fn read(dir: &Path) -> io::Result<Vec<Vec<u8>>> {
    let mut paths: Vec<PathBuf> = fs::read_dir(dir)?.map(|file| Ok(file?.path())).collect::<io::Result<_>>()?;
    paths.sort();
    paths.into_iter().map(fs::read).collect()
}

/// The path of the repository's fuzz corpora, given a crate's manifest directory.
pub fn corpora(manifest_dir: &str) -> PathBuf {
    Path::new(manifest_dir).join("../../fuzz/corpus")
}

/// Consumes bytes from a fuzz input. Fixed-size reads are padded with zeros when the input runs out.
pub struct Taker<'a>(pub &'a [u8]);

impl<'a> Taker<'a> {
    /// One byte.
    pub fn byte(&mut self) -> u8 {
        self.array::<1>()[0]
    }

    /// Takes `N` bytes, padded with zeros.
    pub fn array<const N: usize>(&mut self) -> [u8; N] {
        let taken = self.bytes(N);
        let mut out = [0; N];
        out[..taken.len()].copy_from_slice(taken);
        out
    }

    /// Takes up to `count` bytes.
    pub fn bytes(&mut self, count: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(count.min(self.0.len()));
        self.0 = rest;
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Few enough mutations to finish in a second or two.
    const MUTATIONS: u64 = 10_000;

    fn run(target: Target) {
        target.run_short(&corpora(env!("CARGO_MANIFEST_DIR")), MUTATIONS);
    }

    #[test]
    fn commands() {
        run(COMMAND);
    }

    #[test]
    fn layouts() {
        run(LAYOUT);
    }

    #[test]
    fn snapshots() {
        run(SNAPSHOT);
    }

    #[test]
    #[ignore = "writes the corpus: `just fuzz-seeds`"]
    fn write_seeds() {
        for target in [COMMAND, LAYOUT, SNAPSHOT] {
            target.write_seeds(&corpora(env!("CARGO_MANIFEST_DIR"))).expect("the corpus can be written");
        }
    }
}
