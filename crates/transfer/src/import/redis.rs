//! Reads the databases of a running Redis or Valkey. It sends only commands that read.
//!
//! 1. `SCAN` names the keys of a database, and [`copy`] brings each page of them over.
//! 2. A listing of the tenant's keys then finds those that the source lacks.
//!
//! The [`survey`] reports what such a scan can miss. A Redis Cluster is read shard by shard ([`shards`]).

mod budget;
mod copy;
mod digest;
mod keys;
mod shards;
mod source;
mod survey;
mod walk;

pub(super) use self::source::{Mode, Origin, Source};
