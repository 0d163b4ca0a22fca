//! Maps the two stores to the Redis databases 0 and 1.

use state::ids::Keyspace;

/// The number by which `SELECT` names a store.
pub(super) fn database_number(keyspace: Keyspace) -> u8 {
    match keyspace {
        Keyspace::Values => 0,
        Keyspace::Cache => 1,
    }
}
