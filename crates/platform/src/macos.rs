//! The calls to macOS. `linux.rs` says what each is for, and this file says what differs.

#![cfg_attr(target_os = "linux", allow(unreachable_pub, reason = "only the tests use this side on Linux"))]

use std::{
    fs::{self, File},
    io,
    os::unix::{
        fs::{FileExt, MetadataExt},
        net::SocketAddr,
    },
    process::{Command, Stdio},
    sync::LazyLock,
    task::Poll,
    time::{Duration, Instant},
};

use rustix::time::ClockId;
use tokio::{io::Interest, net::unix::pipe};

use crate::Usage;

/// The system's name, as `uname` prints it.
pub const NAME: &str = "Darwin";

/// `OPEN_MAX`, which setrlimit(2) names as a limit that macOS accepts.
const OPEN_MAX: u64 = 10_240;

/// How late Tokio's timer may fire on an idle machine.
const TIMER_SLACK: Duration = Duration::from_millis(2);

const SHELLS: [&str; 9] = ["bash", "csh", "dash", "fish", "ksh", "nu", "sh", "tcsh", "zsh"];

/// The inode that the executable's path had at the start.
static EXECUTABLE: LazyLock<Option<u64>> = LazyLock::new(executable_inode);

/// Fills `out` from `offset`. macOS has no read that fails instead of waiting for the disk, so this blocks.
pub fn poll_read_exact_at(file: &File, out: &mut [u8], offset: u64) -> io::Result<Poll<()>> {
    file.read_exact_at(out, offset).map(Poll::Ready)
}

/// Fails as `Unsupported`. macOS has no `O_DIRECT`.
pub fn reopen_direct(_: &File) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Extends the file to at least `len`. APFS copies on write, so reserved space would not keep a write from failing.
pub fn allocate(file: &File, len: u64) -> io::Result<()> {
    // rustix has a `fallocate` for macOS, but it cuts off a longer file.
    if file.metadata()?.len() < len { file.set_len(len) } else { Ok(()) }
}

/// Fails as `Unsupported`, because the call would need `unsafe`.
pub fn punch_hole(_: &File, _: u64, _: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Does nothing. macOS has no call on a file that evicts its pages.
pub fn drop_cache(_: &File) -> io::Result<()> {
    Ok(())
}

/// The time since the boot. On macOS the monotonic clock counts suspensions, and [`Instant`] uses another clock.
pub fn since_boot() -> Duration {
    crate::read_clock(ClockId::Monotonic)
}

/// The UUID that the system generates at each boot.
pub fn boot_id() -> Option<u128> {
    crate::parse_uuid(&sysctl("kern.bootsessionuuid")?)
}

/// Does nothing. Niceness would apply to the whole process.
pub fn lower_thread_priority() -> io::Result<()> {
    Ok(())
}

/// Raises the limit on open files as far as the system allows. The hard limit is usually infinite, but the kernel has its own.
pub fn raise_open_files_max() {
    let of_kernel = sysctl("kern.maxfilesperproc").and_then(|files| files.parse().ok());
    crate::raise_open_files_max_to(Some(of_kernel.unwrap_or(OPEN_MAX)));
}

/// What this process uses. Threads and memory are left out, because only Mach calls report them.
pub fn usage() -> Usage {
    let processor_seconds = Some(crate::processor_time().as_secs_f64());
    Usage { processor_seconds, open_files: crate::count_entries("/dev/fd"), ..Usage::default() }
}

/// The machine's memory.
#[cfg(not(target_os = "linux"))]
pub fn memory_bytes() -> Option<u64> {
    sysctl("hw.memsize")?.parse().ok()
}

/// A process has all of the machine's memory.
#[cfg(not(target_os = "linux"))]
pub fn has_memory_limit() -> bool {
    false
}

/// Only the image asks, and it runs on Linux.
#[cfg(not(target_os = "linux"))]
pub fn has_dual_stack_sockets() -> bool {
    false
}

/// Only the image asks, and it runs on Linux.
#[cfg(not(target_os = "linux"))]
pub fn mount_points() -> Vec<std::path::PathBuf> {
    Vec::new()
}

/// POSIX does not tell the kind of a file system.
#[cfg(not(target_os = "linux"))]
pub fn is_in_memory(_: &std::path::Path) -> bool {
    false
}

/// POSIX has no quick call for this.
#[cfg(not(target_os = "linux"))]
pub fn resident_bytes() -> Option<usize> {
    None
}

/// POSIX has no such limit.
///
/// # Errors
/// Never.
#[cfg(not(target_os = "linux"))]
pub fn limit_unsent_bytes(_: &impl std::os::fd::AsFd, _: u32) -> io::Result<()> {
    Ok(())
}

/// Gives a TCP socket a receive buffer of this size.
///
/// # Errors
/// If the connection has ended.
#[cfg(not(target_os = "linux"))]
pub fn fix_receive_buffer(socket: &impl std::os::fd::AsFd, bytes: u32) -> io::Result<()> {
    socket2::SockRef::from(socket).set_recv_buffer_size(bytes as usize)
}

/// As [`thread_times`].
#[cfg(not(target_os = "linux"))]
pub fn thread_waiting_time() -> Option<Duration> {
    None
}

/// The system does not tell how long threads wait for a processor.
#[cfg(not(target_os = "linux"))]
pub fn thread_times() -> Vec<(u64, [Duration; 2])> {
    Vec::new()
}

/// Prepares [`is_executable_replaced`] when the process starts.
pub fn note_executable() {
    LazyLock::force(&EXECUTABLE);
}

/// Whether the executable's path no longer names the file that it named at the start.
pub fn is_executable_replaced() -> bool {
    *EXECUTABLE != executable_inode()
}

fn executable_inode() -> Option<u64> {
    Some(std::env::current_exe().and_then(fs::metadata).ok()?.ino())
}

/// The name of this process, if it is a shell that was given no script and no command.
pub fn interactive_shell(process: u32) -> Option<String> {
    let line = output("/bin/ps", &["-ww", "-o", "args=", "-p", &process.to_string()])?;
    let mut words = line.split_whitespace();
    // The name of a login shell begins with a dash.
    let name = words.next()?.rsplit(['/', '-']).next()?;
    (SHELLS.contains(&name) && words.all(|word| word.starts_with('-'))).then(|| name.to_owned())
}

/// The processes that `ps` lists, without `ps` itself.
pub fn processes() -> io::Result<Vec<(u32, u32)>> {
    let ps = Command::new("/bin/ps").args(["-A", "-opid=", "-oppid=", "-ostat="]).stdout(Stdio::piped()).spawn()?;
    let (own_id, output) = (ps.id(), ps.wait_with_output()?);
    let process = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        [id, parent, state] if !state.starts_with('Z') => Some((id.parse().ok()?, parent.parse().ok()?)),
        _ => None,
    };
    Ok(String::from_utf8_lossy(&output.stdout).lines().filter_map(process).filter(|(id, _)| *id != own_id).collect())
}

/// Does nothing: on macOS, `launchd` gets all orphans.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(())
}

/// Does nothing: on macOS, the first argument is the name.
pub fn rename_process(_: &str) {}

/// The address of a Unix socket. macOS has no abstract names.
pub fn socket_address(name: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_pathname(name)
}

/// Waits until the pipe has no reader. kqueue reports that as the end of writing, and not as an error.
pub async fn reader_gone(pipe: &pipe::Sender) -> io::Result<()> {
    while !pipe.ready(Interest::WRITABLE).await?.is_write_closed() {
        // Clears the readiness, so that the next wait lasts until the next event.
        let _ = pipe.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
    }
    Ok(())
}

/// A timer that is more precise than Tokio's, which rounds to milliseconds. A blocking thread sleeps for the last of them.
pub struct Alarm(());

impl Alarm {
    /// Creates the timer. This never fails on macOS.
    pub fn new() -> io::Result<Self> {
        Ok(Self(()))
    }

    /// Waits until `at`. Returns immediately if `at` has passed.
    pub async fn until(&self, at: Instant) {
        let left = move || at.saturating_duration_since(Instant::now());
        if left() > TIMER_SLACK {
            tokio::time::sleep_until((at - TIMER_SLACK).into()).await;
        }
        if !left().is_zero() {
            #[expect(clippy::disallowed_methods, reason = "the time is the condition")]
            let sleep = tokio::task::spawn_blocking(move || std::thread::sleep(left()));
            // An error means that the runtime shuts down.
            let _ = sleep.await;
        }
    }
}

/// Reads a kernel variable with the program, because the call would need `unsafe`.
fn sysctl(name: &str) -> Option<String> {
    output("/usr/sbin/sysctl", &["-n", name])
}

fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
