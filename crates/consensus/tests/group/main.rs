//! Tests of Raft groups over an in-process wire. Every acknowledged write must reach all members, despite faults of
//! links, disks and members.

#![allow(clippy::unwrap_used, missing_docs)]

mod confirmed_voters;
mod durable;
mod holds;
mod late_messages;
mod links;
#[path = "../logs/mod.rs"]
mod logs;
mod long_entries;
mod members;
mod membership;
mod opening;
mod pace;
mod reads;
mod reapply;
mod room;
mod single;
mod tail;
mod watchdog;
mod writes;
