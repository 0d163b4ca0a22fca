//! The calls to Linux.

use std::{
    fs::{self, File},
    io::{self, IoSliceMut},
    os::{
        fd::{AsFd, AsRawFd, OwnedFd},
        linux::net::SocketAddrExt,
        unix::{
            fs::{FileExt, MetadataExt},
            net::SocketAddr,
        },
    },
    path::{Path, PathBuf},
    sync::LazyLock,
    task::Poll,
    time::{Duration, Instant},
};

use rustix::{
    fs::{Advice, FallocateFlags, Mode, OFlags, fadvise, fallocate},
    io::{Errno, ReadWriteFlags, preadv2, retry_on_intr},
    param::{clock_ticks_per_second, page_size},
    process::Signal,
    time::{
        ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
    },
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    net::unix::pipe,
};

use crate::Usage;

/// The system's name, as `uname` prints it.
pub const NAME: &str = "Linux";

/// Zeros are written in pieces of this size where the file system cannot reserve space.
const ZEROS_BYTES: usize = 256 * 1024;

/// The niceness of background threads, which gives them about a tenth of a normal thread's share of a busy CPU. With a
/// smaller share, a persistently busy node would reach its limit of unwritten data before a checkpoint ends.
const BACKGROUND_NICE: i32 = 10;

/// Fills `out` from `offset`. If the data is not in the page cache, this starts the read and returns [`Poll::Pending`].
pub fn poll_read_exact_at(file: &File, out: &mut [u8], offset: u64) -> io::Result<Poll<()>> {
    match preadv2(file, &mut [IoSliceMut::new(out)], offset, ReadWriteFlags::NOWAIT) {
        Ok(bytes) if bytes == out.len() => Ok(Poll::Ready(())),
        Ok(_) | Err(Errno::AGAIN) => Ok(Poll::Pending),
        // Some file systems do not support non-blocking reads. A real error will recur in the blocking read.
        Err(_) => file.read_exact_at(out, offset).map(Poll::Ready),
    }
}

/// Opens a file again, for writes that bypass the page cache. Fails if the file system has none.
pub fn reopen_direct(file: &File) -> io::Result<File> {
    let flags = OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    Ok(rustix::fs::open(format!("/proc/self/fd/{}", file.as_raw_fd()), flags, Mode::empty())?.into())
}

/// Allocates disk space for the first `len` bytes. Keeps the content, and extends the file to at least `len`.
pub fn allocate(file: &File, len: u64) -> io::Result<()> {
    if len == 0 {
        return Ok(());
    }
    match retry_on_intr(|| fallocate(file, FallocateFlags::empty(), 0, len)) {
        // The file system does not support `fallocate`, so allocate the space by writing zeros.
        Err(Errno::OPNOTSUPP) => write_zeros(file, file.metadata()?.len(), len),
        result => Ok(result?),
    }
}

/// Frees the disk space of a range, which reads as zeros afterwards. Fails as `Unsupported` if the file system has no holes.
pub fn punch_hole(file: &File, offset: u64, bytes: u64) -> io::Result<()> {
    Ok(retry_on_intr(|| fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, bytes))?)
}

fn write_zeros(file: &File, from: u64, to: u64) -> io::Result<()> {
    let zeros = vec![0; ZEROS_BYTES];
    let mut at = from;
    while at < to {
        let piece = (to - at).min(ZEROS_BYTES as u64);
        file.write_all_at(&zeros[..piece as usize], at)?;
        at += piece;
    }
    Ok(())
}

/// Evicts the file's clean pages from the page cache.
pub fn drop_cache(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

/// The time since the boot, with suspensions. [`Instant`] leaves them out.
pub fn since_boot() -> Duration {
    crate::read_clock(ClockId::Boottime)
}

/// The UUID that the system generates at each boot. A container sees its host's.
pub fn boot_id() -> Option<u128> {
    crate::parse_uuid(&fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?)
}

/// Lowers the priority of the calling thread for good. Niceness is per thread on Linux.
pub fn lower_thread_priority() -> io::Result<()> {
    Ok(rustix::process::nice(BACKGROUND_NICE).map(drop)?)
}

/// Whether a socket that listens on `[::]` takes IPv4 too.
pub fn has_dual_stack_sockets() -> bool {
    fs::read_to_string("/proc/sys/net/ipv6/bindv6only").is_ok_and(|text| text.trim() == "0")
}

/// The mount points that this process sees.
pub fn mount_points() -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    mounts.lines().filter_map(|line| Some(line.split(' ').nth(4)?.replace("\\040", " ").into())).collect()
}

/// Whether the file system that holds `dir` is a tmpfs or a ramfs.
pub fn is_in_memory(dir: &Path) -> bool {
    const MAGIC_NUMBERS: [u32; 2] = [0x0102_1994, 0x8584_58f6];
    rustix::fs::statfs(dir).is_ok_and(|system| MAGIC_NUMBERS.contains(&(system.f_type as u32)))
}

/// Raises the limit on open files as far as the system allows.
pub fn raise_open_files_max() {
    crate::raise_open_files_max_to(None);
}

/// What this process uses.
pub fn usage() -> Usage {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // Fields are numbered as in proc_pid_stat(5). Field 2 is the program's name, which may contain spaces.
    let field = |number: usize| stat.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
    let ticks = field(14).zip(field(15)).map(|(user, system)| user + system);
    Usage {
        processor_seconds: ticks.map(|ticks| ticks as f64 / clock_ticks_per_second() as f64),
        threads: field(20),
        virtual_bytes: field(23),
        resident_bytes: field(24).map(|pages| pages * page_size() as u64),
        open_files: crate::count_entries("/proc/self/fd"),
    }
}

/// The memory that this process may use: its cgroup's limit, or else the machine's.
pub fn memory_bytes() -> Option<u64> {
    crate::memory::limit_below("/".as_ref())
}

/// Whether a cgroup gives this process less memory than the machine has.
pub fn has_memory_limit() -> bool {
    memory_bytes() != crate::memory::machine_below("/".as_ref())
}

/// The resident memory of this process. It takes one system call.
pub fn resident_bytes() -> Option<usize> {
    static STATM: LazyLock<io::Result<File>> = LazyLock::new(|| File::open("/proc/self/statm"));
    let mut line = [0; 64];
    let length = STATM.as_ref().ok()?.read_at(&mut line, 0).ok()?;
    Some(str::from_utf8(&line[..length]).ok()?.split(' ').nth(1)?.parse::<usize>().ok()? * page_size())
}

/// Makes a TCP socket take no more data while it has so many bytes that it cannot send yet. The data in flight does not count.
///
/// # Errors
/// If the connection has ended.
pub fn limit_unsent_bytes(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes)
}

/// Gives a TCP socket a receive buffer of this size, as far as `net.core.rmem_max` allows. The kernel no longer grows it.
///
/// # Errors
/// If the connection has ended.
pub fn fix_receive_buffer(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    // Linux doubles the size. Some versions keep the window of the former one.
    socket2::SockRef::from(socket).set_recv_buffer_size(bytes as usize / 2)?;
    Ok(nix::sys::socket::setsockopt(socket, options::WindowClamp, &(bytes as usize))?)
}

mod options {
    use nix::{setsockopt_impl, sockopt_impl};

    sockopt_impl!(WindowClamp, SetOnly, libc::IPPROTO_TCP, libc::TCP_WINDOW_CLAMP, usize);
}

/// How long each thread of this process has run, and how long it has waited for a processor, by its id.
pub fn thread_times() -> Vec<(u64, [Duration; 2])> {
    let read = |task: fs::DirEntry| Some((task.file_name().to_str()?.parse().ok()?, times_of(&task.path())?));
    fs::read_dir("/proc/self/task").into_iter().flatten().flatten().filter_map(read).collect()
}

/// How long the calling thread has waited for a processor.
pub fn thread_waiting_time() -> Option<Duration> {
    times_of(Path::new("/proc/thread-self")).map(|[_, waited]| waited)
}

fn times_of(thread: &Path) -> Option<[Duration; 2]> {
    let stat = fs::read_to_string(thread.join("schedstat")).ok()?;
    let mut times = stat.split(' ').map_while(|ns| ns.parse().ok()).map(Duration::from_nanos);
    Some([times.next()?, times.next()?])
}

/// Prepares [`is_executable_replaced`] when the process starts. Linux needs no preparation.
pub fn note_executable() {}

/// Whether an installer has replaced the running executable, which leaves it without any hard link.
pub fn is_executable_replaced() -> bool {
    fs::metadata("/proc/self/exe").is_ok_and(|file| file.nlink() == 0)
}

/// The name of this process, if it is an interactive shell.
pub fn interactive_shell(process: u32) -> Option<String> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let field = |name: &str| Some(status.lines().find_map(|line| line.strip_prefix(name))?.trim());
    let signals = |name| u128::from_str_radix(field(name)?, 16).ok();
    let has = |set: u128, signal: Signal| set & (1 << (signal.as_raw() - 1)) != 0;
    let (ignored, caught) = (signals("SigIgn:")?, signals("SigCgt:")?);
    // POSIX has an interactive shell survive both signals. A script with `set -m` also starts jobs, but does not.
    let is_interactive = has(ignored, Signal::TSTP) && has(ignored | caught, Signal::TERM);
    field("Name:").filter(|_| is_interactive).map(str::to_owned)
}

/// The id of each process that has not exited, and that of its parent.
pub fn processes() -> io::Result<Vec<(u32, u32)>> {
    let process = |entry: io::Result<fs::DirEntry>| {
        let id = entry.ok()?.file_name().to_str()?.parse().ok()?;
        // The process's name may have any bytes, and ends at the last parenthesis.
        let stat = fs::read(format!("/proc/{id}/stat")).ok()?;
        let mut fields = str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?.split_whitespace();
        fields.next().filter(|state| *state != "Z")?;
        Some((id, fields.next()?.parse().ok()?))
    };
    Ok(fs::read_dir("/proc")?.filter_map(process).collect())
}

/// Makes this process the parent of each descendant whose own parent exits.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?)
}

/// Sets the name under which `ps` and `killall` know this process, if the system allows it.
pub fn rename_process(name: &str) {
    drop(fs::write("/proc/self/comm", name));
}

/// The address of a Unix socket: a path, or `@` and an abstract name.
pub fn socket_address(name: &str) -> io::Result<SocketAddr> {
    name.strip_prefix('@').map_or_else(|| SocketAddr::from_pathname(name), SocketAddr::from_abstract_name)
}

/// Waits until the pipe has no reader.
pub async fn reader_gone(pipe: &pipe::Sender) -> io::Result<()> {
    pipe.ready(Interest::ERROR).await.map(drop)
}

/// A timer with microsecond precision. Tokio's timer rounds to milliseconds.
pub struct Alarm(AsyncFd<OwnedFd>);

impl Alarm {
    /// Creates the timer. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// If the process is out of file descriptors.
    pub fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        #[expect(deprecated, reason = "unsound for types that lie about their descriptor; the replacement is unsafe")]
        let timer = AsyncFd::new(timer)?;
        Ok(Self(timer))
    }

    /// Waits until `at`. Returns immediately if `at` has passed.
    pub async fn until(&self, at: Instant) {
        let left = at.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return;
        }
        let time = Itimerspec {
            it_interval: Timespec { tv_sec: 0, tv_nsec: 0 },
            it_value: Timespec::try_from(left).unwrap_or(Timespec { tv_sec: i64::MAX, tv_nsec: 0 }),
        };
        timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &time).expect("the timer is open and the time legal");
        loop {
            let mut guard = self.0.readable().await.expect("the runtime outlives what runs on it");
            // Reading clears the expiration, so that it does not end the next wait early.
            if guard.try_io(|timer| Ok(rustix::io::read(timer, &mut [0; 8])?)).is_ok() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn zeros_are_written_where_space_cannot_be_reserved() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"content").unwrap();
        write_zeros(file.as_file(), 7, 300_000).unwrap();
        let content = fs::read(file.path()).unwrap();
        assert_eq!(content.len(), 300_000);
        assert!(content.starts_with(b"content\0") && content[7..].iter().all(|byte| *byte == 0));
    }
}
