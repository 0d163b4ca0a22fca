"""The peak memory of three nodes with a budget of 512 MiB, beside quiet tenants"""

import contextlib
import itertools
import os
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import admin
from isolation import InitCluster, Row, table
from processes import ENVIRONMENT, Process, output, preloading, program
from report import Table
from resp import Failed
from tenants import MIB, Careless, Quiet, Tenant, encode, exchange, loads, sending

BUDGET_MIB, KEYS, VALUE_BYTES, QUIET_TENANTS, CARELESS_S = 512, 500_000, 10_000, 9, 60
PROCESSORS_64 = """#include <string.h>
int sched_getaffinity(int process, size_t size, void *mask) { memset(mask, 0, size); memset(mask, 255, 8); return 0; }
"""
needs = ("cc", "insic")


def estimate(arguments: Any) -> float:
    return 60 + CARELESS_S + (arguments.keys or [KEYS])[0] / 1_000


def mset(keys: range, value: str) -> bytes:
    return encode("MSET", *(word for key in keys for word in (f"key:{key}", value)))


def fill_store(tenant: Tenant, keys: int) -> None:
    with tenant.connect() as connection:
        for first in range(0, keys, 50):
            exchange(connection, mset(range(first, first + 50), os.urandom(VALUE_BYTES // 2).hex()))


def fill_cache(tenant: Tenant) -> str:
    """Values of this size reach the limits on the data and on its overhead at about the same time."""
    with tenant.connect() as connection:
        try:
            for first in itertools.count(0, 500):
                exchange(connection, encode("SELECT", "1") + mset(range(first, first + 500), "v" * 200))
        except Failed as refusal:
            if "OOM" not in str(refusal):
                raise
    return f"The Cache took {first:,} values of 200 bytes."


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
        # The third node is rebuilt.
        self.quiet = [cluster.tenant(f"quiet-{n}", cluster.nodes[n % 2]) for n in range(QUIET_TENANTS)]

    def insic(self, *words: str | Path) -> None:
        settings = {"INSIDB_ADMIN_URL": f"http://{self.cluster.nodes[0].private}", "INSIDB_API_KEY": self.cluster.root}
        output([program("insic"), *words], 3_600, ENVIRONMENT | settings)

    def record(self, what: str, peaks_mib: list[float], **figures: float) -> None:
        self.rows.append({"what": what, "peak MiB": max(peaks_mib), **figures})
        print(f"  {what}: {[round(peak) for peak in peaks_mib]} MiB", flush=True)
        if max(peaks_mib) > BUDGET_MIB:
            self.context.fail(f"{what}: a process has passed its budget")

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

    def run(self, keys: int) -> None:
        cluster, backup = self.cluster, self.context.scratch / "backup.zst"
        large, rebuilt = cluster.tenant("large", cluster.leader()), cluster.nodes[2]
        cluster.set_limits("large", admin.LIMITS | admin.FOR_REDIS | {"cache_databases": [1]})
        with self.phase("the Cache is filled"):
            self.context.note(fill_cache(large))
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
    with preloading(context.scratch, PROCESSORS_64), InitCluster(context.scratch / "cluster", *options) as cluster:
        trial = Trial(context, cluster)
        trial.run((context.arguments.keys or [KEYS])[0])
    return [table("The largest resident memory of a node", {"seconds": 0, "errors": 0, "peak MiB": 0}, trial.rows)]
