//! The engines, over a disk in memory that crashes, fails and fills up; and that disk itself.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod backlog;
mod corruption;
mod faulty_disk;
mod import;
mod measure;
mod model;
mod prefetch;
mod promises;
mod reclaim;
mod removed_ranges;
mod replaced_files;
mod space;
mod suite;
mod upgrade;
