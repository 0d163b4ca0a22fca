//! Tests of the logs in isolation, mainly of the disk log's guarantees under disk faults.

#![allow(clippy::unwrap_used, clippy::print_stdout, missing_docs)]

mod appends;
mod copy_on_write;
mod corruption;
mod damage;
mod files;
mod full_disk;
#[path = "../logs/mod.rs"]
mod logs;
mod model;
mod overlap;
mod segments;
mod speed;
mod suite;
