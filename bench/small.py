"""The peak memory of three nodes with a budget of 512 MiB, beside quiet tenants"""

import contextlib
import os
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import admin
from isolation import InitCluster, Row, table
from processes import ENVIRONMENT, Process, output, preloading, program
from report import Table
from resp import Failed
from tenants import MIB, Careless, Quiet, Tenant, encode, exchange, loads, sending

BUDGET_MIB, KEYS, VALUE_BYTES, QUIET_TENANTS, CARELESS_S = 512, 500_000, 10_000, 9, 60
PEAK_MIB_MAX = 0.9 * BUDGET_MIB
CACHED_BYTES, DRIFTING_BYTES = 200, (2_000, 20_000, 300_000, 5_000, 200)
PROCESSORS_64 = """#include <string.h>
int sched_getaffinity(int process, size_t size, void *mask) { memset(mask, 0, size); memset(mask, 255, 8); return 0; }
"""
# While the file exists, each sync under the directory takes 40 ms longer. The log is spared, so the node receives faster than it checkpoints.
SLOW_DISK = """#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>
static int delayed(int call, int descriptor) {
    char link[32], path[4096] = {0};
    sprintf(link, "/proc/self/fd/%%d", descriptor);
    if (!access("%(file)s", F_OK) && readlink(link, path, 4095) > 0 && strstr(path, "%(directory)s") && !strstr(path, "%(directory)s/log"))
        usleep(40000);
    return syscall(call, descriptor);
}
int fsync(int descriptor) { return delayed(SYS_fsync, descriptor); }
int fdatasync(int descriptor) { return delayed(SYS_fdatasync, descriptor); }
"""
needs = ("cc", "insic")


def estimate(arguments: Any) -> float:
    return 300 + CARELESS_S + (arguments.keys or [KEYS])[0] / 1_000


def mset(keys: range, value: str) -> bytes:
    return encode("MSET", *(word for key in keys for word in (f"key:{key}", value)))


def fill_store(tenant: Tenant, keys: int) -> None:
    with tenant.connect() as connection:
        for first in range(0, keys, 50):
            exchange(connection, mset(range(first, first + 50), os.urandom(VALUE_BYTES // 2).hex()))


class Evicting:
    """A tenant that keeps the Cache full with new keys."""

    def __init__(self, cluster: InitCluster) -> None:
        self.node, self.keys = cluster.nodes[0], 0
        self.tenant = cluster.tenant("evicting", self.node)
        cluster.set_limits("evicting", admin.LIMITS | admin.FOR_REDIS | {"cache_databases": [0], "cache_when_full": "evict"})

    def held_bytes(self) -> int:
        return int(admin.metrics(self.node.private)['insidb_stored_bytes{store="cache"}'])

    def write(self, value_bytes: int, total_bytes: int) -> None:
        count = max(1, 100_000 // value_bytes)
        with self.tenant.connect() as connection:
            for _ in range(0, total_bytes, count * value_bytes):
                exchange(connection, mset(range(self.keys, self.keys + count), "v" * value_bytes))
                self.keys += count

    def fill(self) -> str:
        before = -MIB
        while (held := self.held_bytes()) >= before + MIB:
            before = held
            self.write(CACHED_BYTES, 16 * MIB)
        return f"The full Cache holds {held / MIB:.0f} MiB in {admin.stored_keys(self.node.private, 'cache'):,} keys."

    def drift(self) -> None:
        """Each size replaces the whole Cache, so the allocator must reuse memory that was freed in other sizes."""
        for value_bytes in DRIFTING_BYTES:
            self.write(value_bytes, self.held_bytes())


def write_reports(tenant: Tenant, total_bytes: int) -> None:
    value = os.urandom(50_000).hex()
    with tenant.connect() as connection:
        for first in range(0, total_bytes // len(value), 10):
            exchange(connection, mset(range(first, first + 10), value))


def largest_value(tenant: Tenant) -> str:
    for size in range(1, 17):
        try:
            with tenant.connect() as connection:
                exchange(connection, encode("SET", "large", "v" * size * MIB) + encode("GET", "large"))
        except (Failed, OSError) as refusal:
            return f"The largest value has {size - 1} MiB. The next gets `{refusal}`."
    return "The largest value has 16 MiB, as without a budget."


class Trial:
    def __init__(self, context: Any, cluster: InitCluster) -> None:
        self.context, self.cluster = context, cluster
        self.rows: list[Row] = []
        # The third node is slowed, restarted and rebuilt.
        self.quiet = [cluster.tenant(f"quiet-{n}", cluster.nodes[n % 2]) for n in range(QUIET_TENANTS)]

    def insic(self, *words: str | Path) -> None:
        settings = {"INSIDB_ADMIN_URL": f"http://{self.cluster.nodes[0].private}", "INSIDB_API_KEY": self.cluster.root}
        output([program("insic"), *words], 3_600, ENVIRONMENT | settings)

    def record(self, what: str, peaks_mib: list[float], **figures: float) -> None:
        self.rows.append({"what": what, "peak MiB": max(peaks_mib), **figures})
        print(f"  {what}: {[round(peak) for peak in peaks_mib]} MiB", flush=True)
        if max(peaks_mib) > PEAK_MIB_MAX:
            self.context.fail(f"{what}: a process has passed nine tenths of its budget")

    @contextlib.contextmanager
    def phase(self, what: str) -> Iterator[None]:
        quiet, began = Quiet(), time.monotonic()
        for process in self.cluster.processes():
            Path(f"/proc/{process.child.pid}/clear_refs").write_text("5")  # Resets the peak.
        with quiet.sending(self.quiet):
            yield
        peaks = [process.resident_bytes("VmHWM") / MIB for process in self.cluster.processes()]
        self.record(what, peaks, seconds=time.monotonic() - began, errors=len(quiet.errors))
        for error, count in Counter(quiet.errors).most_common(3):
            self.context.fail(f"{what}: quiet tenants got `{error}` {count:,} times")

    def slow_follower(self, tenant: Tenant, total_bytes: int) -> None:
        cluster, switch = self.cluster, self.context.scratch / "slow"
        switch.touch()
        write_reports(tenant, total_bytes)
        switch.unlink()
        if cluster.leader() is cluster.nodes[2]:
            self.context.fail("the node with the slow disk was not a follower")
        cluster.await_whole(600)

    def rejoin(self, evicting: Evicting) -> None:
        cluster, before = self.cluster, evicting.held_bytes()
        cluster.kill(cluster.nodes[2])
        cluster.spawn(cluster.nodes[2])
        with ThreadPoolExecutor(1) as pool:
            whole = pool.submit(cluster.await_whole, 600, equal=False)
            while not whole.done():
                evicting.write(CACHED_BYTES, MIB)
                if evicting.held_bytes() < before / 2:
                    self.context.fail("the Cache was lost while a node rejoined")
            whole.result()

    def run(self, keys: int) -> None:
        cluster, backup = self.cluster, self.context.scratch / "backup.zst"
        large, rebuilt = cluster.tenant("large", cluster.leader()), cluster.nodes[2]
        cluster.set_limits("large", admin.LIMITS | admin.FOR_REDIS)
        evicting = Evicting(cluster)
        with self.phase("the Cache is filled"):
            self.context.note(evicting.fill())
        with self.phase("the sizes of cached values drift"):
            evicting.drift()
        with self.phase("a restarted node rejoins the full Cache under writes"):
            self.rejoin(evicting)
        with self.phase("a follower has a slow disk"):
            self.slow_follower(large, keys * VALUE_BYTES // 5)
        with self.phase(f"{keys * VALUE_BYTES / 1e9:g} GB are written"):
            fill_store(large, keys)
        with self.phase("ever larger values"):
            self.context.note(largest_value(large))
        careless = [Careless(cluster.tenant(load.name, cluster.leader()), load) for load in loads()]
        for each in careless:
            each.prepare()
        with sending(careless), self.phase("eleven careless tenants"):
            time.sleep(CARELESS_S)
        with self.phase("a backup"):
            self.insic("backup", backup)
        with self.phase("a tenant is restored"):
            self.insic("keys", "restore", careless[0].load.name, "--at", "now", "--yes")
        with self.phase("a node is rebuilt"):
            cluster.kill(rebuilt)
            # Deleting gigabytes would stall the disk that all three nodes share here.
            (rebuilt.data / "data").rename(rebuilt.data / "lost")
            cluster.spawn(rebuilt)
            cluster.await_whole(3_600, equal=False)
        command = [program("insid"), "restore", backup, "--data-dir", backup.with_name("restored")]
        restore = Process("restore", command, backup.with_suffix(".log"))
        _, status, usage = os.wait4(restore.child.pid, 0)
        if status:
            self.context.fail(restore.log.read_text())
        self.record("insid restore", [usage.ru_maxrss / 1024])


def run(context: Any) -> list[Table]:
    options = f"--memory={BUDGET_MIB}MiB", "--history=1d", f"--backup-directory={context.scratch / 'archive'}"
    source = PROCESSORS_64 + SLOW_DISK % {"file": context.scratch / "slow", "directory": "/cluster/node3/data"}
    with preloading(context.scratch, source), InitCluster(context.scratch / "cluster", *options) as cluster:
        trial = Trial(context, cluster)
        trial.run((context.arguments.keys or [KEYS])[0])
    return [table("The largest resident memory of a node", {"seconds": 0, "errors": 0, "peak MiB": 0}, trial.rows)]
