//! A tenant's databases: the numbers that `SELECT` takes, and the store of each.
//!
//! A number changes its store, or is taken away, only while it is empty. The two stores are two logs, so that takes three steps:
//!
//! 1. [`Admin::FenceDatabases`](crate::command::Admin::FenceDatabases) closes the number. Nodes refuse its commands, and the fences
//!    of both stores refuse the writes that were on their way.
//! 2. The proposer reads that it is empty.
//! 3. The new [`Layout`] opens it again. It is refused unless each number that it changes has stayed closed.

use serde::{Deserialize, Serialize};

use crate::{ids::Store, space::Space};

/// The most databases of a tenant.
pub const DATABASES_MAX: u8 = crate::space::NUMBERED as u8;

/// How many databases a tenant has, and which are in the Cache. The order of the fields is the format of the log and of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    pub(crate) count: u8,
    pub(crate) in_cache: Numbers,
}

/// A set of database numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Numbers(pub(crate) u16);

/// A tenant's databases, as its API key shows them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Databases {
    /// The layout that the tenant was created with, or that an admin has chosen.
    pub chosen: Option<Layout>,
    /// The numbers that are closed for a change.
    pub closed: Numbers,
    /// How often numbers were closed here. It is the control index of the tenant's writes to the Value Store.
    pub epoch: u64,
}

/// One database in one store. It is a byte in the peers' format, where 0 and 1 are the home spaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Database(u8);

/// Why a database that was selected cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// It is closed for a change.
    Closed,
    /// Its number leads elsewhere, or nowhere.
    Changed,
}

impl Numbers {
    /// Whether the set has this number.
    pub fn contains(self, number: u8) -> bool {
        number < DATABASES_MAX && self.0 >> number & 1 == 1
    }

    /// The numbers, in order.
    pub fn iter(self) -> impl Iterator<Item = u8> {
        (0..DATABASES_MAX).filter(move |number| self.contains(*number))
    }

    /// Whether the set has no number.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl FromIterator<u8> for Numbers {
    /// Leaves out the numbers that no tenant can have.
    fn from_iter<I: IntoIterator<Item = u8>>(numbers: I) -> Self {
        Self(numbers.into_iter().filter(|number| *number < DATABASES_MAX).fold(0, |all, number| all | 1 << number))
    }
}

impl Default for Layout {
    /// The layout of a tenant whose record has none: database 0 in the Value Store, and database 1 in the Cache.
    fn default() -> Self {
        Self { count: 2, in_cache: Numbers(1 << 1) }
    }
}

impl Layout {
    /// So many databases. `None` unless they are 1 to [`DATABASES_MAX`], and include those `in_cache`.
    pub fn new(count: u8, in_cache: Numbers) -> Option<Self> {
        ((1..=DATABASES_MAX).contains(&count) && in_cache.iter().all(|number| number < count))
            .then_some(Self { count, in_cache })
    }

    /// The number of databases.
    pub fn count(self) -> u8 {
        self.count
    }

    /// Those in the Cache.
    pub fn in_cache(self) -> Numbers {
        self.in_cache
    }

    /// The database that a number leads to.
    #[inline]
    pub fn get(self, number: u8) -> Option<Database> {
        let store = if self.in_cache.contains(number) { Store::Cache } else { Store::Values };
        (number < self.count.min(DATABASES_MAX)).then(|| Database::new(store, number))
    }

    /// All databases, in the order of their numbers.
    pub fn iter(self) -> impl Iterator<Item = Database> {
        (0..self.count).filter_map(move |number| self.get(number))
    }

    /// The numbers that lead elsewhere in `new`, or nowhere.
    pub fn changed_by(self, new: Self) -> Numbers {
        (0..self.count).filter(|number| self.get(*number) != new.get(*number)).collect()
    }
}

impl Databases {
    /// The layout that is in force.
    #[inline]
    pub fn layout(&self) -> Layout {
        self.chosen.unwrap_or_default()
    }

    /// The database that a client selects by this number.
    pub fn select(&self, number: u8) -> Option<Database> {
        self.layout().get(number)
    }

    /// The home space of a store, whether or not a number leads there.
    pub fn home(&self, store: Store) -> Database {
        // An earlier release knows no such flag, and no chosen layout either.
        Database(Database::home(store).0 | if self.chosen.is_some() { Database::BY_ROUTE } else { 0 })
    }

    /// Checks that a database that was selected earlier may be used now.
    ///
    /// # Errors
    /// If its number is closed, or leads elsewhere.
    #[inline]
    pub fn admit(&self, database: Database) -> Result<(), Missing> {
        if (self.chosen.is_none() && self.closed.is_empty() && database.0 <= 1) || database.0 & Database::BY_ROUTE != 0
        {
            return Ok(());
        }
        match self.layout().get(database.number()) {
            now if now != Some(database) => Err(Missing::Changed),
            _ if self.closed.contains(database.number()) => Err(Missing::Closed),
            _ => Ok(()),
        }
    }
}

impl Database {
    /// The flag of a number in the other store than the one that it has by default.
    const OTHER_STORE: u8 = 0x10;
    /// The flag of a home space that a route has named, and no number.
    const BY_ROUTE: u8 = 0x20;

    /// This number in this store. It must be below [`DATABASES_MAX`].
    #[inline]
    pub fn new(store: Store, number: u8) -> Self {
        Self(number | if (store == Store::Cache) == (number == 1) { 0 } else { Self::OTHER_STORE })
    }

    /// Database 0 in the Value Store, or database 1 in the Cache.
    pub fn home(store: Store) -> Self {
        Self(u8::from(store == Store::Cache))
    }

    /// The database of a space.
    pub fn of(store: Store, space: Space) -> Self {
        space.number().map_or(Self::home(store), |number| Self::new(store, number))
    }

    /// The number by which clients name it.
    #[inline]
    pub fn number(self) -> u8 {
        self.0 % DATABASES_MAX
    }

    /// The store that holds it.
    #[inline]
    pub fn store(self) -> Store {
        if (self.number() == 1) == (self.0 & Self::OTHER_STORE == 0) { Store::Cache } else { Store::Values }
    }

    /// Its keys in that store.
    #[inline]
    pub fn space(self) -> Space {
        if self.0 & !Self::BY_ROUTE <= 1 { Space::HOME } else { Space::numbered(self.number()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_has_a_space_of_its_own_in_each_store() {
        for (store, number) in
            [Store::Values, Store::Cache].into_iter().flat_map(|store| (0..DATABASES_MAX).map(move |n| (store, n)))
        {
            let database = Database::new(store, number);
            assert_eq!((database.store(), database.number()), (store, number));
            assert_eq!(Database::of(store, database.space()), database);
            assert_eq!(database.space() == Space::HOME, number == store as u8);
        }
    }

    #[test]
    fn a_route_keeps_its_store_when_the_numbers_change() {
        let databases = Databases { chosen: Layout::new(3, Numbers::from_iter([0])), ..Databases::default() };
        for store in [Store::Values, Store::Cache] {
            let (route, selected) = (databases.home(store), Database::home(store));
            assert_eq!((route.store(), route.space(), databases.admit(route)), (store, Space::HOME, Ok(())));
            assert_eq!(databases.admit(selected), Err(Missing::Changed));
        }
    }
}
