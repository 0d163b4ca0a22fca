//! The commands that `insic lock` and `insic watch` run.

use std::process::ExitStatus;

use tokio::process::Child;

/// Sends SIGTERM to the command.
pub(crate) fn end(child: &Child) {
    if let Some(id) = child.id() {
        // An error means that the process has already exited.
        let _ = platform::terminate(id);
    }
}

/// The exit code as a shell reports it: 128 plus the signal's number for a killed process.
pub(crate) fn exit_code(status: ExitStatus) -> i32 {
    use std::os::unix::process::ExitStatusExt;
    status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(1)
}
