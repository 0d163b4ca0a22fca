//! The numbered databases of Redis, and the stores that hold them.

use serde::{Deserialize, Serialize};
use state::ids::Store;

use crate::{
    arguments::integer,
    error::{Error, ErrorKind},
};

/// A database, as `SELECT` names it. Its number is part of the peers' format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Database(u8);

impl Database {
    /// Parses the number of a database.
    pub(crate) fn parse(number: &[u8]) -> Result<Self, Error> {
        match integer(number)? {
            number @ 0..2 => Ok(Self(number as u8)),
            // Redis has 16 databases.
            number => Err(Error::new(
                if (2..16).contains(&number) { ErrorKind::Unsupported } else { ErrorKind::Invalid },
                "DB index is out of range: the databases are 0 (the Value Store) and 1 (the Cache). \
                 A further application takes a further API key",
            )),
        }
    }

    /// The database that a store holds.
    pub fn of(store: Store) -> Self {
        Self(u8::from(store == Store::Cache))
    }

    /// The store that holds the database.
    pub fn store(self) -> Store {
        if self.0 == 0 { Store::Values } else { Store::Cache }
    }

    /// The number by which clients name it.
    pub fn number(self) -> u8 {
        self.0
    }
}
