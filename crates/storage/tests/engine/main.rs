//! Tests of the engines on an in-memory disk that crashes, fails and fills up, and of that disk itself.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod backlog;
mod corruption;
mod faulty_disk;
mod import;
mod long_keys;
mod measure;
mod model;
mod prefetch;
mod promises;
mod reclaim;
mod removed_ranges;
mod replaced_files;
mod small_volume;
mod space;
mod suite;
mod upgrade;
