"""Processes that a measurement starts, each of which it also ends: in order when it can, and by the kernel when it cannot.

Nobody else's process is touched: there is no look-up by name here.
"""

import contextlib, ctypes, os, pathlib, shutil, signal, socket, subprocess, time, unittest.mock

ROOT = pathlib.Path(__file__).resolve().parent.parent

# Where the programs of this project are looked for: a release build, unless INSIDB_BENCH_BIN_DIR says otherwise.
BUILT = pathlib.Path(os.environ.get("INSIDB_BENCH_BIN_DIR") or
                     pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "release").resolve()

# What in this environment is about this program, or about clients, and no setting of a node.
NO_SETTINGS = ("INSIDB_BENCH_BIN_DIR", "INSIDB_BENCH_VALKEY", "INSIDB_BENCH_KVROCKS", "INSIDB_URL", "INSIDB_ADMIN_URL", "INSIDB_API_KEY",
               "INSIDB_INSTANCE_SECRET")
# The suites reach the Cache by SELECT 1.
SETTINGS = {"INSIDB_LOG_LEVEL": "warn", "INSIDB_NEW_KEY_CACHE_DATABASES": "1"}
ENVIRONMENT = {name: value for name, value in os.environ.items() if name not in NO_SETTINGS} | SETTINGS

# How to get what is not there.
INSTALL = {"cc": "Debian's package gcc", "mkfs.ext4": "Debian's package e2fsprogs", "node": "Debian's package nodejs",
           "wrk": "Debian's package wrk", "redis-server": "Debian's package redis-server",
           "redis-benchmark": "Debian's package redis-tools", "etcd": "Debian's package etcd-server",
           "insid": "cargo build --release --bin insid", "insic": "cargo build --release --bin insic",
           "bare": "cargo build --release -p insidb-server --example bare"}

LIBC = ctypes.CDLL(None, use_errno=True)
PR_SET_PDEATHSIG = 1


class OutOfTime(Exception):
    """The run has taken as long as it may."""


def program(name):
    """The path of a program, or none when it is not there."""
    ours = {"insid": BUILT / "insid", "insic": BUILT / "insic", "bare": BUILT / "examples" / "bare"}
    variable = {"valkey-server": "INSIDB_BENCH_VALKEY", "kvrocks": "INSIDB_BENCH_KVROCKS"}.get(name)
    if variable and (named := os.environ.get(variable)):
        if not (path := shutil.which(named)):
            raise SystemExit(f"{variable} is {named}, which is not a program: set it to the path of {name}")
        return path
    return shutil.which(str(ours.get(name, name)))


def demand(*names):
    missing = [f"{name}: {INSTALL[name]}" for name in names if not program(name)]
    if missing:
        raise SystemExit("not there, and needed:\n  " + "\n  ".join(missing))


def end_with_parent():
    """Runs in the child: should this program be killed, so is what it started."""
    LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


class Process:
    """A child that serves. What it says on standard error is kept in `log`, for the case that it ends by itself."""

    # What goes before each command: see `run.py --batch`.
    under = ()

    def __init__(self, name, command, log, environment=ENVIRONMENT, stdout=subprocess.DEVNULL):
        self.name, self.log = name, pathlib.Path(log)
        self.begun_by = {"args": [str(word) for word in (*self.under, *command)], "env": environment, "stdout": stdout}
        self.begin()

    def begin(self):
        with open(self.log, "ab") as stderr:
            self.child = subprocess.Popen(stdin=subprocess.DEVNULL, stderr=stderr, text=True, preexec_fn=end_with_parent, **self.begun_by)

    def wait_for(self, what, condition, seconds=60):
        """What the condition answers, as soon as that is true; fails when the process ends or the time has passed."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            if self.child.poll() is not None:
                raise SystemExit(f"{self.name} ended with {self.child.returncode}:\n{self.log.read_text(errors='replace')[-2000:]}")
            if found := condition():
                return found
            time.sleep(0.005)
        raise SystemExit(f"timed out waiting for {what}")

    def cpu_seconds(self):
        """What it and its children that have ended have used so far."""
        fields = pathlib.Path(f"/proc/{self.child.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return sum(int(field) for field in fields[11:15]) / os.sysconf("SC_CLK_TCK")

    def read_bytes(self):
        """What it has had read from a disk so far, and not from the kernel's memory."""
        return self.io("read_bytes")

    def written_bytes(self):
        """What it has had written to a disk so far, in whole pages."""
        return self.io("write_bytes")

    def io(self, field):
        lines = pathlib.Path(f"/proc/{self.child.pid}/io").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(f"{field}:"))

    def resident_bytes(self, field="VmRSS"):
        """Of now, or with `VmHWM` the most since it was started."""
        lines = pathlib.Path(f"/proc/{self.child.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) * 1024 for line in lines if line.startswith(field + ":"))

    def kill(self):
        self.child.kill()
        self.child.wait()

    def stop(self):
        """In order; what takes longer than half a minute is killed."""
        self.child.terminate()
        try:
            self.child.wait(30)
        except subprocess.TimeoutExpired:
            self.kill()


def output(command, seconds, environment=ENVIRONMENT):
    """What a client that ends by itself prints; it may take so many seconds."""
    try:
        done = subprocess.run([str(word) for word in command], capture_output=True, text=True, timeout=seconds,
                              env=environment, preexec_fn=end_with_parent)
    except subprocess.TimeoutExpired:
        raise SystemExit(f"{pathlib.Path(command[0]).name} was not done after {seconds} s") from None
    if done.returncode:
        raise SystemExit(f"{pathlib.Path(command[0]).name} ended with {done.returncode}:\n{(done.stderr or done.stdout)[-2000:]}")
    return done.stdout


def preloading(scratch: pathlib.Path, source: str) -> contextlib.AbstractContextManager:
    """Gives these functions in C to the programs that are started meanwhile, in place of the system's."""
    (scratch / "preload.c").write_text(source)
    output(["cc", "-shared", "-fPIC", scratch / "preload.c", "-o", scratch / "preload.so"], 60)
    return unittest.mock.patch.dict(ENVIRONMENT, LD_PRELOAD=str(scratch / "preload.so"))


def free_port():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return listener.getsockname()[1]


def is_open(port):
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", port)) == 0
