"""Whether the work that trails writers keeps up with them for five minutes, in 512 MiB"""

import contextlib
import itertools
import shutil
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import admin
import peers
from report import Table
from resp import NUMBER, Target
from tenants import MIB, encode, exchange

SECONDS, SAMPLE_SECONDS, WRITERS, PIPELINE, CACHE = 300, 2, 4, 200, 1
# A backlog that grows steadily has a ratio of 3.
GROWTH_MAX = 2
needs = ()


@dataclass(frozen=True)
class Job:
    what: str
    unit: str
    # What a writer sends in one turn. `NUMBER` stands for a number below `names`, which changes with each turn.
    commands: bytes
    names: int
    # The backlog, from the node's private address and its data directory.
    backlog: Callable[[str, Path], float]
    database: int = 0
    settings: dict[str, str] = field(default_factory=dict)


def store_mib(_: str, data: Path) -> float:
    sizes = []
    for file in (data / "store").iterdir():
        with contextlib.suppress(FileNotFoundError):
            sizes.append(file.stat().st_size)
    return sum(sizes) / MIB


def sets(value_bytes: int, *options: str) -> bytes:
    return b"".join(encode("SET", f"{at:03}:{NUMBER}", "v" * value_bytes, *options) for at in range(PIPELINE))


def short_lived_hash() -> bytes:
    fields = [word for at in range(2_000) for word in (f"field:{at}", "v" * 100)]
    return encode("HSET", NUMBER, *fields) + encode("DEL", NUMBER)


# By the names that `--operations` takes.
JOBS = {
    "cache-expiry": Job("SETs that live for a second, in the Cache", "keys", sets(40, "PX", "1000"), 10**12,
                        lambda private, _: admin.stored_keys(private, "cache"), CACHE),
    "expiry": Job("SETs that live for a second, in the Value Store", "keys", sets(40, "PX", "1000"), 10**12,
                  lambda private, _: admin.stored_keys(private, "vs")),
    "reaping": Job("hashes of 2,000 fields that are deleted at once", "MiB of the store", short_lived_hash(), 10**12, store_mib),
    "compaction": Job("overwrites of 20,000 values of 1 kB", "MiB of the store", sets(1_000), 100, store_mib),
    "archive": Job("the same, with history", "seconds of lag", sets(1_000), 100,
                   lambda private, _: admin.metrics(private)["insidb_history_lag_seconds"],
                   settings={"backup_every": "365d", "backup_history": "1d"}),
}


def estimate(arguments: Any) -> float:
    return (SECONDS + 10) * len(arguments.operations or JOBS)


def write(target: Target, job: Job, writer: int, until: float) -> int:
    """Returns the number of turns."""
    client, parts = target.connect(target.addresses[0], job.database), job.commands.split(NUMBER.encode())
    for turn in itertools.count():
        if time.monotonic() >= until:
            break
        exchange(client.socket, (b"%012d" % ((turn * WRITERS + writer) % job.names)).join(parts))
    return turn


def measure(context: Any, job: Job) -> dict[str, Any]:
    with contextlib.ExitStack() as stack:
        home = context.scratch / "backlog"
        home.mkdir()
        stack.callback(shutil.rmtree, home)
        data, destination = home / "insid", {"backup_directory": home / "archive"} if job.settings else {}
        process, addresses = peers.insid_dev(data, {"memory": "512MiB"} | job.settings | destination)
        stack.callback(process.kill)
        private, root = addresses["private"], peers.root_key(data)
        [key] = admin.create_keys(private, root, 1)
        admin.set_limits(private, root, key, {"patience_ms": 30_000})

        target, until, samples = Target([addresses["resp"]], [process], key), time.monotonic() + SECONDS, []
        with ThreadPoolExecutor(WRITERS) as pool:
            writers = [pool.submit(write, target, job, writer, until) for writer in range(WRITERS)]
            while time.monotonic() + SAMPLE_SECONDS < until and not any(writer.done() for writer in writers):
                time.sleep(SAMPLE_SECONDS)
                samples.append(job.backlog(private, data))
            sent_bytes = len(job.commands) * sum(writer.result() for writer in writers)
        third = len(samples) // 3
        first, last = max(samples[:third]), max(samples[-third:])
        return {"what": job.what, "rate": sent_bytes / MIB / SECONDS, "unit": job.unit, "first": first, "last": last,
                "growth": last / max(first, 1), "peak": process.resident_bytes("VmHWM") / MIB}


def run(context: Any) -> list[Table]:
    names, rows = context.arguments.operations or list(JOBS), []
    if not set(names) <= set(JOBS):
        raise SystemExit(f"the operations of this suite are {', '.join(JOBS)}")
    for name in dict.fromkeys(names):
        if context.deadline.is_past(SECONDS):
            context.fail(f"{name}: the time was over")
            continue
        rows.append(measure(context, JOBS[name]))
        if rows[-1]["growth"] > GROWTH_MAX:
            context.fail(f"{name}: the backlog has grown {rows[-1]['growth']:.1f} times")
    columns = [("writers", "what", None), ("MiB/s", "rate", 1), ("backlog", "unit", None), ("peak, first third", "first", 0),
               ("peak, last third", "last", 0), ("growth", "growth", 2), ("node's peak MiB", "peak", 0)]
    return [Table("Backlogs under five minutes of writes", columns, rows)]
