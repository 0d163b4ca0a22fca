//! Signals to other processes, and the exits of children.

use std::{io, os::unix::process::ExitStatusExt, process::ExitStatus};

// In a container, the id of a session or a group whose leader is outside is 0. `rustix` takes that for impossible.
use nix::unistd::{self, getpgrp, getpid, getsid};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, setpgid, wait};
use tokio::signal::unix::SignalKind;

/// SIGKILL.
pub const KILL: SignalKind = SignalKind::from_raw(Signal::KILL.as_raw());

/// The signals with which a terminal suspends a job.
pub const SUSPENDING: [SignalKind; 3] = [
    SignalKind::from_raw(Signal::TSTP.as_raw()),
    SignalKind::from_raw(Signal::TTIN.as_raw()),
    SignalKind::from_raw(Signal::TTOU.as_raw()),
];

fn pid(process: u32) -> Option<Pid> {
    Pid::from_raw(process.try_into().ok()?)
}

/// Sends a signal to a process. Fails if the process has already exited.
pub fn send(process: u32, signal: SignalKind) -> io::Result<()> {
    let (process, signal) =
        pid(process).zip(Signal::from_named_raw(signal.as_raw_value())).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(kill_process(process, signal)?)
}

/// Whether a process is in the session of this one. A daemon is not.
pub fn shares_session(process: u32) -> bool {
    getsid(Some(unistd::Pid::from_raw(process.cast_signed()))) == getsid(None)
}

/// Whether this process leads its process group, as the first command of a shell's job does.
pub fn leads_group() -> bool {
    getpgrp() == getpid()
}

/// Moves this process into a process group of its own.
pub fn leave_group() -> io::Result<()> {
    Ok(setpgid(None, None)?)
}

/// Collects a child that has exited, without waiting for one.
pub fn reap() -> Option<(u32, ExitStatus)> {
    let (child, status) = wait(WaitOptions::NOHANG).ok()??;
    Some((child.as_raw_pid().cast_unsigned(), ExitStatus::from_raw(status.as_raw())))
}
