//! Raft groups over a wire inside the process: what one member acknowledges, all have, whatever happens to links, disks and
//! members.

#![allow(clippy::unwrap_used, missing_docs)]

mod confirmed_voters;
mod durable;
mod late_messages;
mod links;
#[path = "../logs/mod.rs"]
mod logs;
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
