//! The Rust SDK of InsiDB.
//!
//! Build a [`Client`] with [`Client::builder`]. [`Client::values`] and [`Client::cache`] return the two stores, and
//! [`Client::admin`] the administration API.
//!
//! A call takes these steps:
//! 1. A method of [`Store`], [`Client`] or [`Admin`] builds the request, and marks it as a read or a write (`call`).
//! 2. `transport` sends it to a node. If no answer arrives, it determines whether the request can have reached the node.
//! 3. `refusal` reads an error response, which becomes an [`Error`].
//! 4. `retry` decides whether to try again and how long to wait. The next try goes to the next node.
//! 5. The method parses the body and returns it in an [`Answer`], with the revision and the Cache's generation.
//!
//! A write to a store carries an idempotency key, so the cluster recognizes a retry and applies the write once. So do
//! [`Store::pipeline`] and [`Store::transaction`]. There are two exceptions: a Cache that is lost also loses its
//! idempotency keys, and `Store::clear` is retried like a read.
//! A write that may have been applied when its tries run out ends with [`Error::OutcomeUnknown`].
//!
//! [`Store::watch`] streams the changes of some keys, and [`Store::mirror`] keeps a local copy of them.
//!
//! ```no_run
//! # async fn example() -> Result<(), insidb_client::Error> {
//! let client = insidb_client::Client::builder().url("http://127.0.0.1:8080").key("insi_…").build()?;
//! client.values().set("greeting", "hello").await?;
//! assert_eq!(client.values().get("greeting").await?.value.as_deref(), Some("hello"));
//! # Ok(())
//! # }
//! ```

mod admin;
mod answer;
mod backup;
mod batch;
mod builder;
mod call;
mod client;
mod commands;
mod cursor;
mod entry;
mod error;
mod failures;
mod lock;
mod mirror;
mod once;
mod options;
mod refusal;
mod retry;
mod store;
mod tls;
mod transport;
mod watch;
mod writes;

pub use admin::{Admin, ApiKey};
pub use answer::Answer;
pub use api::{
    access, account, activity, code::Code, findings, history, labels, limits, many, moves, operating, request,
    response, stats, write::BatchWrite,
};
pub use backup::Backup;
pub use batch::{Batch, Outcome, Unmet};
pub use builder::Builder;
pub use client::Client;
pub use commands::Reply;
pub use cursor::Cursor;
pub use entry::Entry;
pub use error::{ConfigError, Error};
pub use lock::Lock;
pub use mirror::{Mirror, MirrorEntry, MirrorView};
pub use options::{Value, WriteOptions};
pub use refusal::{RateLimit, Refusal, Usage};
pub use store::{Cache, Keyspace, Numbered, Store, Values};
pub use watch::{Change, ChangeKind, Watch, WatchEvent, WatchOptions};
