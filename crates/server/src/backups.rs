//! Backups of the Value Store, while the node serves.
//!
//! 1. [`service::backups`] makes a backup of one view, within bounds of time and disk.
//! 2. A client takes it over HTTP, or [`schedule`] does when one is due.
//! 3. The schedule stores it at its [`destination`]: a [`directory`] or a [`bucket`].
//! 4. [`retention`] then deletes old backups.

mod bucket;
mod cause;
mod credentials;
mod destination;
mod directory;
mod retention;
mod retry;
mod schedule;
mod upload;

pub(crate) use self::schedule::Schedule;
