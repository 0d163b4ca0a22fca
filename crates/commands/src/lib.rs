//! The Redis commands: what each of them does to a snapshot of the data. This crate has no socket, task or cluster.
//!
//! 1. [`Command::parse`] finds a command's row in the table (`command/table.rs`). The row's parser turns the arguments
//!    into a typed [`Op`], which borrows them.
//! 2. The command knows its keys, and so its rights, and its [`Route`]: a read, a write that reads nothing, or the
//!    executor.
//! 3. [`Command::run`] reads [`Views`] through a [`Transaction`], which buffers its writes. It writes its reply into a
//!    [`Sink`](resp::reply::Sink). A [`Step`] is one transaction: a command, a script, or the commands of an `EXEC`.
//! 4. [`Work`] counts and bounds all that a transaction does.
//! 5. A finished transaction joins a [`WriteBatch`], which becomes one conditional command of the state machine.
//!
//! A command that lacks something, such as a view, ends with an [`Abort`], and its caller runs it again. So a command
//! changes state only through its transaction. All else that it needs from its node is in the trait [`Host`].
//!
//! A parser has its syntax above it, and reads options with the cursor in `options.rs`.
//! To add a command, give the `Op` of its type's module a variant, a parser and an arm in `run`, and add a row to the
//! table. To add a type, write such a module, and add its variants to `command.rs`.

pub use resp::glob;

pub use state::databases::Database;

pub use self::{
    arguments::{Arena, ArgList, Args, Arguments, Packer},
    blocking::BlockingPop,
    command::{Command, Load, Op, Route, Spec},
    database::select,
    error::{Abort, Done, Error, ErrorKind},
    host::{Caches, DatabaseFigures, Figures, Host, QueueName, Ticket, Waiter},
    keys::deletes,
    libraries::Libraries,
    portion::Trimmed,
    seen::Seen,
    server::info::info,
    step::{Outcome, Part, Step, Watched, trimming},
    transaction::{Answer, Capacity, Context, Effects, Sizes, Transaction, WriteBatch},
    views::{Snapshot, StoreReader, Views},
    work::{Allowance, BULK_KEYS_MIN, Work, delete_time},
};

mod algebra;
mod arguments;
mod blocking;
pub mod channels;
pub mod client_library;
pub mod cluster;
mod collection;
mod command;
pub mod connection;
mod cursors;
mod database;
mod decimal;
mod error;
mod fair_cache;
pub mod function;
mod geo;
mod hashes;
mod host;
mod hyperloglog;
pub mod inspect;
mod keys;
mod libraries;
mod lists;
mod lookups;
mod members;
pub mod notifications;
mod options;
mod portion;
pub mod script;
mod seen;
mod server;
mod sets;
mod sort;
mod sorted_sets;
mod source;
mod step;
mod streams;
mod strings;
#[cfg(feature = "testing")]
pub mod testing;
mod time;
pub mod tracking;
mod transaction;
mod validity;
mod views;
mod work;
