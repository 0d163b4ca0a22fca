//! Imports and exports: copies a tenant's keys from and to files and Redis servers.
//!
//! | function | arguments | copies |
//! | --- | --- | --- |
//! | [`import()`] | [`Import`] | a file or a Redis server into a store |
//! | [`export()`] | [`Export`] | a store to standard output, or into a Redis server |
//! | [`Extractor`] | [`Printer`] | the entries of a backup to standard output |
//!
//! Every source yields *records*, which are the lines of an export. `records` reads and prints them, `members` reads them from
//! a server, and `entry` turns them into writes. No module imports one that imports it, not even its parent.

mod command;
mod deadlines;
mod entry;
mod export;
mod extract;
mod import;
mod libraries;
mod listing;
mod members;
mod records;
mod remote;
mod reply;
mod retries;
mod routes;
mod server;

pub use self::{
    export::{Export, export},
    extract::Extractor,
    import::{Import, import},
    records::{Printer, print_failure},
};
