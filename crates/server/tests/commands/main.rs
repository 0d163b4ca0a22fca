//! Tests of `insid` as operators use it: commands, exit codes, start and stop, development clusters, and the
//! documentation's tour.

#![allow(clippy::unwrap_used)]
#![allow(clippy::disallowed_methods, reason = "tests have real threads, and settings of their own")]

mod advice;
mod apply;
mod backup;
mod bucket;
mod collections;
mod compat;
mod configuration;
mod dev_cluster;
mod doctor;
mod feature_flags;
mod first_hour;
mod further_node;
mod history;
mod imports;
mod lifecycle;
mod migrate;
mod minio;
mod mock_bucket;
mod moto;
mod password;
mod recipes;
mod reload;
mod rest;
mod restore;
mod schedule;
mod service;
mod site;
mod skips;
mod tour;
mod version;
mod watch;
mod wrong_clock;

use insidb_harness as harness;
