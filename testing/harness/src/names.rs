//! Host names for real nodes. A preloaded `getaddrinfo` reads them from a file, so that a test can make lookups fail or
//! take long.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

/// A node's host name.
pub fn name_of(number: usize) -> String {
    format!("db{number}")
}

/// The names that the nodes of one cluster can look up.
pub struct Names {
    library: PathBuf,
    file: PathBuf,
}

impl Names {
    /// Nodes 0 to `count` - 1, all at the loopback address.
    pub fn new(dir: &Path, count: usize) -> Self {
        let names = Self { library: dir.join("names.so"), file: dir.join("names") };
        crate::preload::compile(include_str!("names.c"), &names.library);
        names.resolve(count, Duration::ZERO);
        names
    }

    /// Makes the names of the first `count` nodes resolve, each after `delay`.
    pub fn resolve(&self, count: usize, delay: Duration) {
        let known: String = (0..count).map(|number| format!("{} 127.0.0.1\n", name_of(number))).collect();
        let new = self.file.with_extension("new");
        std::fs::write(&new, format!("{}\n{known}", delay.as_millis())).unwrap();
        std::fs::rename(&new, &self.file).unwrap();
    }

    /// Makes `name` the only name that resolves.
    pub fn resolve_only(&self, name: &str) {
        std::fs::write(&self.file, format!("0\n{name} 127.0.0.1\n")).unwrap();
    }

    /// The variables that make a process use this resolver.
    pub fn variables(&self) -> [(&str, &str); 2] {
        [("LD_PRELOAD", self.library.to_str().unwrap()), ("NAMES", self.file.to_str().unwrap())]
    }

    /// Makes a node use this resolver.
    pub fn serve(&self, node: &mut Command) {
        node.envs(self.variables());
    }
}
