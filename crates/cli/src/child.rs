//! The commands that `insic lock` and `insic watch` run.

use std::process::ExitStatus;

use tokio::process::Child;

/// Sends SIGTERM to the command.
pub(crate) fn end(child: &Child) {
    let id = child.id().and_then(|id| i32::try_from(id).ok()).and_then(rustix::process::Pid::from_raw);
    if let Some(id) = id {
        // An error means that the process has already exited.
        let _ = rustix::process::kill_process(id, rustix::process::Signal::TERM);
    }
}

/// The exit code as a shell reports it: 128 plus the signal's number for a killed process.
pub(crate) fn exit_code(status: ExitStatus) -> i32 {
    use std::os::unix::process::ExitStatusExt;
    status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(1)
}
