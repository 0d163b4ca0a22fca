//! The errors that a closed or failed log returns.

use std::io;

/// Returns the error for an operation on a closed log.
pub(super) fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the log is closed")
}

/// Copies an error, because `io::Error` is not `Clone`.
pub(super) fn again(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}
