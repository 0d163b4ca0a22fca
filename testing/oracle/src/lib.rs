//! A linearizability checker for the histories that clients of InsiDB record. It uses no InsiDB code, no clock and no
//! threads. The black-box tests, the simulator and the server's tests all use it.
//!
//! 1. The test driver records every [`Operation`]: its store, key, [`Request`], call time and [`Outcome`]. The outcome
//!    is an [`Answer`], unknown, or certainly not applied. [`Operation::write_line`] writes an operation as a line of
//!    JSON.
//! 2. [`History::push`] collects operations, or [`History::read`] reads them back from such lines.
//!    [`History::push_pipeline`] adds operations that overlap in time and still have an order.
//! 3. [`History::check`] splits the history into one register per key and per generation of the Cache (`history.rs`).
//!    For each register it searches for an order of the operations that explains all answers (`search.rs`).
//! 4. The first [`Fault`] names the key, and lists the operations around the first answer that no order explains.
//!
//! [`streams`] is a second checker, for watchers and subscribers. [`jobs`] is a third, for a Redis stream with a
//! consumer group.
//!
//! Linearizability is local (Herlihy and Wing, "Linearizability: a correctness condition for concurrent objects", 1990,
//! theorem 1): a history is linearizable if the history of each key is.
//!
//! The checker handles thousands of operations on one key, hundreds of them with unknown outcome, within a few seconds.
//! Unknown additions of many different amounts slow it down, and can end in [`Finding::Undecided`], because a sum does
//! not reveal which additions were applied. So clients should add only a few distinct amounts, and write values that
//! differ by more than the total of all additions.
//!
//! ```
//! use insidb_oracle::{Answer, History, Operation, Outcome, Request, Store};
//!
//! let get = |called_ns, content| Operation {
//!     store: Store::Values,
//!     key: "tenant/greeting".to_owned(),
//!     request: Request::Get,
//!     called_ns,
//!     outcome: Outcome::Known { returned_ns: called_ns + 5, answer: Answer::Content(content), generation: None },
//! };
//! let unknown = Operation { request: Request::Set(7), outcome: Outcome::Unknown, ..get(0, None) };
//! let mut history = History::default();
//! history.push(unknown);
//! history.push(get(10, Some(7)));
//! assert!(history.check().is_ok());
//! history.push(get(20, None));
//! assert!(history.check().is_err());
//! ```

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod fault;
mod history;
pub mod jobs;
mod operation;
mod register;
mod search;
pub mod streams;

pub use fault::{Fault, Finding};
pub use history::History;
pub use operation::{Operation, Outcome, ReadError, Store};
pub use register::{Answer, Content, Request};
