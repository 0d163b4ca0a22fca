//! The salts of passwords. They need feature level 11, and their order of fields is the format of the log and of a row.

use serde::{Deserialize, Serialize};

/// The random salt of one cluster's passwords. A restored cluster keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Salt(pub [u8; 16]);

/// The salts that a cluster knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Salts {
    /// The salt of the passwords that work. It is drawn when it is first needed, and never changes.
    pub own: Option<Salt>,
    /// The salts under which tenants have brought revoked passwords from other clusters.
    pub foreign: Vec<Salt>,
}

impl Salts {
    /// All of them, the cluster's own first.
    pub fn iter(&self) -> impl Iterator<Item = Salt> + '_ {
        self.own.into_iter().chain(self.foreign.iter().copied())
    }

    /// The same, with those of `others` that are new.
    pub(crate) fn with(mut self, others: impl IntoIterator<Item = Salt>) -> Self {
        for salt in others {
            if !self.iter().any(|known| known == salt) {
                self.foreign.push(salt);
            }
        }
        self
    }
}
