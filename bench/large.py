"""A large store beside a small one: rates, disk, bytes written, latency, an orderly stop, and a start after SIGKILL

Each size has a node of its own. They take short turns, so that a machine whose speed changes treats all alike. A node is frozen
outside of its turns: its checkpoints and merges use its own time, and nobody else's.
"""

import contextlib
import json
import os
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise, product
from pathlib import Path
from typing import Any

import load
import peers
from expiry import resp_port
from fill import fill_redis, settle
from operations import named
from processes import ENVIRONMENT, OutOfTime, end_with_parent, output, program
from report import Table
from startup import start

KEYS, KEY_BYTES, VALUE_BYTES, CONNECTIONS = [10_000, 10_000_000], 20, 100, 64
TURN_S = 3
# By field: the operation, and how many turns it takes. Sets go on until ten million keys have been through a whole merge.
OPERATIONS = {"set": ("set", 48), "get": ("get", 12), "page": ("iterate 100 after", 3), "cold_get": ("get", 2), "cold_set": ("set", 2)}
# Some machines drop from memory what was not read for a minute. So the files are read anew after so many turns.
WARM_TURNS = 3
OPEN_LOOP_S = 45
BEFORE_END_S = 10
STALLS_S, FREED_GIB = 15, 2
needs = ("wrk", "insic")
RATES = [("keys", "keys", 0), ("sets/s", "set", 0), ("gets/s", "get", 0), ("pages of 100 keys/s", "page", 0),
         ("bytes read from the disk for a set", "set_read", 0), ("for a get", "get_read", 0),
         ("from cold files: gets/s", "cold_get", 0), ("sets/s", "cold_set", 0)]
COSTS = [("keys", "keys", 0), ("disk, of the data", "disk", 2), ("bytes written for each byte set", "written", 1),
         ("resident at most, MiB", "resident_mib", 0), ("p99.9 ms of sets at half the rate", "p999", 1), ("of a bare timer meanwhile", "timer", 1),
         ("stop after SIGTERM, s", "stop", 2), ("start after that, s", "start", 2), ("start after SIGKILL, s", "restart", 2)]


class Store:
    """A node with so many keys, and what was found of it."""

    def __init__(self, context: Any, count: int, stack: contextlib.ExitStack) -> None:
        self.count, self.home = count, context.scratch / str(count)
        self.home.mkdir()
        self.node = stack.enter_context(peers.One("insid", self.home))
        stack.callback(self.send, signal.SIGCONT)
        self.client = load.Client(self.home, context.deadline)
        self.row: dict[str, float] = {"keys": count}
        self.requests: Counter[str] = Counter()
        self.written_bytes = 0
        fill_redis(resp_port(self.home), count, VALUE_BYTES, context.deadline, self.node.api_keys[0])
        settle(self.node, context.deadline)
        self.send(signal.SIGSTOP)

    def send(self, kind: signal.Signals) -> None:
        self.node.processes[0].child.send_signal(kind)

    def files(self) -> list[Path]:
        return list((self.home / "insid" / "store").iterdir())

    def warm(self) -> None:
        subprocess.run(["cat", *self.files()], stdout=subprocess.DEVNULL, check=True)

    def cool(self) -> None:
        """Drops the files from the operating system's memory, as if the store were far larger than that."""
        for path in self.files():
            with path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    @contextlib.contextmanager
    def turn(self) -> Iterator[None]:
        before = device_written_bytes(self.home)
        self.send(signal.SIGCONT)
        yield
        self.send(signal.SIGSTOP)
        self.written_bytes += device_written_bytes(self.home) - before


def estimate(arguments: Any) -> float:
    turns = sum(turns for _, turns in OPERATIONS.values())
    return 2 * STALLS_S + sum(count / 100_000 + turns * TURN_S + OPEN_LOOP_S + 4 * BEFORE_END_S for count in arguments.keys or KEYS)


def run(context: Any) -> list[Table]:
    stores: list[Store] = []
    disk = stalls(context)
    try:
        with contextlib.ExitStack() as stack:
            stores.extend(Store(context, count, stack) for count in context.arguments.keys or KEYS)
            in_turns(stores, "set")
            for store in stores:
                weigh(context, store)
            for field in ("get", "page"):
                in_turns(stores, field)
            # Before the files are dropped from memory: see `stalls`.
            for store in stores:
                store.warm()
                with store.turn():
                    store.row |= open_loop(context, store)
            for field in ("cold_get", "cold_set"):
                in_turns(stores, field)
            for store in stores:
                store.warm()
                with store.turn():
                    store.row["resident_mib"] = store.node.resident_bytes("VmHWM") / (1 << 20)
                    store.row |= ends(context, store)
    except OutOfTime:
        context.note("The time was over before all was measured.")
    rows = [store.row for store in stores]
    ratios = [{"keys": row["keys"]} | {field: row[field] / former[field] for field in OPERATIONS if field in row} for former, row in pairwise(rows)]
    return [Table(f"{CONNECTIONS} connections, values of {VALUE_BYTES} bytes", RATES, rows),
            Table("To the size before", RATES[:1] + [(field, field, 2) for field in OPERATIONS], ratios), Table("Costs", COSTS, rows),
            Table("The disk alone", [("", "when", None), (f"the longest bare fdatasync in {STALLS_S} s, ms", "longest", 0)], disk)]


def stalls(context: Any) -> list[dict[str, Any]]:
    """The disk of a virtual machine may stall while its host takes back free memory. Merges free memory: that of the old files."""
    at_rest = max(context.sync(STALLS_S))
    memory = b"x" * (FREED_GIB << 30)
    del memory
    return [{"when": "at rest", "longest": at_rest * 1e3},
            {"when": f"after {FREED_GIB} GiB of memory were freed", "longest": max(context.sync(STALLS_S)) * 1e3}]


def in_turns(stores: list[Store], field: str) -> None:
    """Measures one operation. The files are in the operating system's memory, unless the field says that they are cold."""
    name, turns = OPERATIONS[field]
    found: dict[Store, list[dict[str, float]]] = {store: [] for store in stores}
    for turn, store in product(range(turns), stores):
        if field.startswith("cold"):
            store.cool()
        elif turn % WARM_TURNS == 0:
            store.warm()
        with store.turn():
            found[store].append(store.client.run(store.node, named(name), store.count, VALUE_BYTES, CONNECTIONS, TURN_S))
    for store, runs in found.items():
        store.requests[field] = requests = sum(int(run["requests"]) for run in runs)
        store.row[field] = requests / sum(run["seconds"] for run in runs)
        store.row[f"{field}_read"] = sum(run["disk_read_bytes"] * run["requests"] for run in runs) / requests
        print(f"  {field}, {store.count:,} keys: {store.row[field]:,.0f}/s", flush=True)


def weigh(context: Any, store: Store) -> None:
    """What the sets have cost on the disk: the room right after them, and what is written until merging rests."""
    pair_bytes = KEY_BYTES + VALUE_BYTES
    store.row["disk"] = sum(path.stat().st_blocks * 512 for path in store.files()) / (store.count * pair_bytes)
    with store.turn():
        settle(store.node, context.deadline)
    store.row["written"] = store.written_bytes / (store.requests["set"] * pair_bytes)


def open_loop(context: Any, store: Store) -> dict[str, float]:
    """The p99.9 in ms of sets that are due at half the peak rate. They go to as many keys of their own."""
    if context.deadline.is_past(OPEN_LOOP_S):
        raise OutOfTime
    keys = store.home / "insic.keys"
    keys.write_text("\n".join(store.node.api_keys) + "\n")
    command = [program("insic"), "--json", "--url", f"http://{store.node.address}", "bench", "--op", "set", "--no-fill", "--keys", store.count,
               "--value-size", VALUE_BYTES, "--connections", CONNECTIONS, "--api-keys-file", keys, "--duration", f"{OPEN_LOOP_S}s",
               "--rate", int(store.row["set"] / 2)]
    settle(store.node, context.deadline)
    with ThreadPoolExecutor(1) as pool:
        timer = pool.submit(timer_lateness_ms, OPEN_LOOP_S)
        return {"p999": json.loads(output(command, 10 * OPEN_LOOP_S))["latency_us"]["p99_9"] / 1e3, "timer": timer.result()}


def timer_lateness_ms(seconds: int, rate: int = 200) -> float:
    """The p99.9 of how late a thread wakes that only sleeps. It shows when the whole machine stalls."""
    began, late = time.monotonic(), []
    for tick in range(seconds * rate):
        due = began + tick / rate
        time.sleep(max(0, due - time.monotonic()))
        late.append(time.monotonic() - due)
    return sorted(late)[int(len(late) * 0.999)] * 1e3


def ends(context: Any, store: Store) -> dict[str, float]:
    data = store.home / "insid"
    found = {"stop": ended_under_load(context, store, signal.SIGTERM), "start": start(store.node, data, {})}
    ended_under_load(context, store, signal.SIGKILL)
    return found | {"restart": start(store.node, data, {})}


def device_written_bytes(folder: Path) -> int:
    """What was written to the disk under this folder so far, by anybody. What the kernel counts for a process is too much where
    the page cache has large folios: each write then counts as a whole one."""
    device = os.stat(folder).st_dev
    sectors_written = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]
    return int(sectors_written) * 512


def ended_under_load(context: Any, store: Store, kind: signal.Signals) -> float:
    """Ends the node while it takes sets. Answers how many seconds that took."""
    node = store.node
    path = load.script(store.home, node, named("set"), store.count, VALUE_BYTES)
    wrk = subprocess.Popen([str(word) for word in load.wrk_command(node.address, path, CONNECTIONS, 86_400)], env=ENVIRONMENT,
                           stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
                           preexec_fn=end_with_parent)  # noqa: PLW1509 - no other thread runs now
    try:
        time.sleep(BEFORE_END_S)
        if context.deadline.is_past():
            raise OutOfTime
        began = time.monotonic()
        store.send(kind)
        node.processes[0].child.wait(120)
        return time.monotonic() - began
    finally:
        wrk.kill()
        wrk.wait()
