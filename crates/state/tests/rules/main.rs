//! Tests of the state machine's public interface: transcripts, a reference model, and snapshots, on every engine and
//! both stores.

#![allow(clippy::unwrap_used)]

mod bounds;
mod changes;
mod collections;
mod deadlines;
mod encoding;
mod engine;
mod eviction;
mod fields;
mod grouping;
mod host;
mod links;
mod long_values;
mod model;
mod moves;
mod opening;
mod precheck;
mod producers;
mod random;
mod receipts;
mod released;
mod released_tenants;
mod restores;
mod scripts;
mod shared_scripts;
mod snapshots;
mod spaces;
mod words;
