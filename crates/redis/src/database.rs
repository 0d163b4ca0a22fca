//! Redis clients know the two stores as databases 0 and 1.

use state::ids::Keyspace;

/// The number by which clients select a store.
pub(super) fn database_number(keyspace: Keyspace) -> u8 {
    match keyspace {
        Keyspace::Values => 0,
        Keyspace::Cache => 1,
    }
}
