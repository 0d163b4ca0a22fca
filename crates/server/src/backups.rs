//! Backups of the Value Store, while the node serves.
//!
//! 1. [`service::backups`] streams a backup from one snapshot of the store, with limits on its time and disk use.
//! 2. A client downloads that stream over HTTP, or the [`schedule`] requests it when a backup is due.
//! 3. The schedule writes the backup to its [`destination`]: a [`directory`] or a [`bucket`].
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
