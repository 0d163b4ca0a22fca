//! The calls to the operating system that the standard library lacks. No other crate knows which system it runs on.
//!
//! This file has the calls that act the same everywhere. `linux.rs` and `macos.rs` have the others, under the same names.
//! Linux is the system for production, and macOS is for development. `macos.rs` uses only POSIX calls and programs, so
//! the tests run both sides on Linux.
//!
//! Syncs need nothing here. On macOS, `File::sync_data` and `File::sync_all` use `F_FULLFSYNC`, which flushes the drive's cache.

pub mod allocator;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
mod macos;
#[cfg(target_os = "linux")]
mod memory;
pub mod process;
#[cfg(test)]
mod tests;

use std::{io, os::fd::AsFd, path::Path, time::Duration};

use rustix::{
    process::{Resource, Rlimit, getrlimit, setrlimit},
    time::{ClockId, clock_gettime},
};

#[cfg(target_os = "linux")]
pub use self::linux::*;
#[cfg(not(target_os = "linux"))]
pub use self::macos::*;

/// What this process uses. `None` where the system does not tell.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// The processor time of all threads.
    pub processor_seconds: Option<f64>,
    /// The number of threads.
    pub threads: Option<u64>,
    /// The size of the address space.
    pub virtual_bytes: Option<u64>,
    /// The memory in use.
    pub resident_bytes: Option<u64>,
    /// The number of open files and sockets.
    pub open_files: Option<u64>,
}

/// The space of a file system.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    /// The bytes that a user without privileges can still write. A disk quota may allow less.
    pub free_bytes: u64,
    /// The size of the file system.
    pub size_bytes: u64,
}

/// The space of the file system that holds `dir`.
pub fn disk_space(dir: &Path) -> io::Result<DiskSpace> {
    let system = rustix::fs::statvfs(dir)?;
    let bytes = |blocks: u64| blocks.saturating_mul(system.f_frsize);
    Ok(DiskSpace { free_bytes: bytes(system.f_bavail), size_bytes: bytes(system.f_blocks) })
}

/// The processor time of the calling thread so far.
pub fn thread_processor_time() -> Duration {
    read_clock(ClockId::ThreadCPUTime)
}

/// The processor time of this process so far, all threads together.
pub fn processor_time() -> Duration {
    read_clock(ClockId::ProcessCPUTime)
}

fn read_clock(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).expect("the clock counts up from zero")
}

/// The input of a socket that has arrived, and was not read yet.
pub fn unread_bytes(socket: &impl AsFd) -> io::Result<u64> {
    Ok(rustix::io::ioctl_fionread(socket)?)
}

/// The limit on open files that is in force. `None` if there is none.
pub fn open_files_max() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises the limit on open files to the hard limit, or to `ceiling` if that is lower. A refusal leaves the limit as it is.
fn raise_open_files_max_to(ceiling: Option<u64>) {
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum.into_iter().chain(ceiling).min(), ..limit });
}

/// Whether `error` means that this process has reached its limit on open files.
pub fn is_out_of_files(error: &io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::MFILE.raw_os_error())
}

fn count_entries(dir: &str) -> Option<u64> {
    Some(std::fs::read_dir(dir).ok()?.count() as u64)
}

fn parse_uuid(text: &str) -> Option<u128> {
    u128::from_str_radix(&text.trim().replace('-', ""), 16).ok()
}

/// Whether this process runs as root.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}
