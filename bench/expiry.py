"""Keys that expire beside keys that do not: sets, memory, and a start; and a million that are due at once"""

import contextlib
import json
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import admin
import load
import peers
from fill import fill_redis, settle
from operations import named
from processes import OutOfTime, output, program
from report import Table
from startup import start

KEYS, VALUE_BYTES, CONNECTIONS = 10_000, 100, 64
TTL_MS = 600_000
DUE_KEYS, BATCH_KEYS, WRITERS = 1_000_000, 1_000, 4
# Of those that are kept, beside as many that never expire.
KEPT_KEYS, KEPT_TTL_S = 10_000_000, 86_400
# Written again before SIGKILL: less than a checkpoint lets gather.
LOGGED_KEYS = 100_000
# How long after the filling begins its keys are due: it takes less.
DUE_AFTER_S = 35
# What others write meanwhile, and how long.
OTHERS_RATE, OTHERS_S = 2_000, 5
USAGE_EVERY_S = 0.25
STARTS = 9
needs = ("wrk", "insic")


def estimate(arguments: Any) -> float:
    return 2 * (arguments.rounds * (4 * arguments.seconds + DUE_AFTER_S + 10) + 5 * STARTS + kept_keys(arguments) / 60_000)


def run(context: Any) -> list[Table]:
    scratch, client, rates, due = context.scratch, load.Client(context.scratch, context.deadline), [], []
    kept: list[dict[str, Any]] = []
    try:
        with peers.One("insid", scratch) as node:
            root = peers.root_key(scratch / "insid")
            for _ in range(context.arguments.rounds):
                for store in ("vs", "cache"):
                    rates.append({"store": store} | beside(client, node, store, context.arguments.seconds))
            for store, field in (("vs", "bytes_on_disk"), ("cache", "bytes_in_memory")) * context.arguments.rounds:
                [other] = admin.create_keys(node.private, root, 1)
                due.append({"store": store} | at_once(context, node, store, field, other))
        kept = keep(context, kept_keys(context.arguments))
        kept.append({"kind": "the latter to the former"} | {field: kept[1][field] / kept[0][field] for field in ("resident", "start", "restart")})
    except OutOfTime:
        context.note("The time was over before all was measured.")
    return [Table(f"{CONNECTIONS} connections, {KEYS:,} keys", [("store", "store", None), ("sets/s", "plain", 0), ("with ttl_ms", "expiring", 0), ("ratio", "ratio", 2)], rates),
            Table(f"{DUE_KEYS:,} keys of one tenant due at once", [("store", "store", None), ("seconds until the usage is 0", "took_s", 1), ("another tenant's p99 of sets before, ms", "before", 2), ("meanwhile, ms", "meanwhile", 2)], due),
            Table(f"{kept_keys(context.arguments):,} keys of the Value Store", [("that", "kind", None), ("resident, MiB", "resident", 2), ("start after SIGTERM, s", "start", 2), ("start after SIGKILL, s", "restart", 2)], kept)]


def kept_keys(arguments: Any) -> int:
    return max(arguments.keys or [KEPT_KEYS])


def keep(context: Any, count: int) -> list[dict[str, Any]]:
    """What so many keys cost without and with a time to live: in memory, and at the median of starts that are made in turns."""
    with contextlib.ExitStack() as stack:
        kinds = {"never expire": Kept(context, count, None, stack), "expire in a day": Kept(context, count, KEPT_TTL_S, stack)}
        for kept in [*kinds.values()] * STARTS:
            kept.start_twice()
    return [{"kind": kind, "resident": kept.resident_mib, "start": statistics.median(kept.starts), "restart": statistics.median(kept.restarts)}
            for kind, kept in kinds.items()]


class Kept:
    """A node with keys of one kind. It is stopped outside of its turns."""

    def __init__(self, context: Any, count: int, ttl_s: int | None, stack: contextlib.ExitStack) -> None:
        self.deadline, self.count, self.ttl_s, self.home = context.deadline, count, ttl_s, context.scratch / f"kept-{ttl_s or 0}"
        self.home.mkdir()
        self.node = stack.enter_context(peers.One("insid", self.home))
        self.starts: list[float] = []
        self.restarts: list[float] = []
        self.fill(count)
        settle(self.node, self.deadline)
        self.resident_mib = self.node.resident_bytes() / (1 << 20)
        self.node.processes[0].stop()

    def fill(self, count: int) -> None:
        fill_redis(resp_port(self.home), count, VALUE_BYTES, self.deadline, peers.root_key(self.home / "insid"), self.ttl_s)

    def start_twice(self) -> None:
        """After an orderly stop, and after SIGKILL with writes in the log."""
        self.starts.append(start(self.node, self.home / "insid", {}))
        self.fill(min(self.count, LOGGED_KEYS))
        self.node.processes[0].kill()
        self.restarts.append(start(self.node, self.home / "insid", {}))
        self.node.processes[0].stop()


def resp_port(home: Path) -> int:
    """Where the node takes Redis clients, whose pipelines fill it quickly."""
    addresses = json.loads((home / "insid" / "addresses.json").read_text())
    return int(addresses["resp"].rsplit(":", 1)[1])


def beside(client: load.Client, node: Any, store: str, seconds: float) -> dict[str, float]:
    """Sets without and with a time to live, in turns."""
    operation = named("set" if store == "vs" else "cache set")
    plain = client.run(node, operation, KEYS, VALUE_BYTES, CONNECTIONS, seconds)["rate"]
    expiring = client.run(node, operation.with_ttl(TTL_MS), KEYS, VALUE_BYTES, CONNECTIONS, seconds)["rate"]
    return {"plain": plain, "expiring": expiring, "ratio": expiring / plain}


def at_once(context: Any, node: Any, store: str, field: str, other: str) -> dict[str, float]:
    """How long the keys of `other` stay in its usage after their time, and what the first tenant notices."""
    due_at = time.monotonic() + DUE_AFTER_S
    if context.deadline.is_past(DUE_AFTER_S + 30):
        raise OutOfTime
    with ThreadPoolExecutor(WRITERS) as pool:
        batches = range(0, DUE_KEYS, BATCH_KEYS)
        list(pool.map(lambda first: fill(node.address, store, other, first, due_at), batches))
    settle(node, context.deadline)

    def has_usage() -> bool:
        return bool(json.loads(admin.request(node.address, "GET", "/limits", other)[1])["usage"][field])

    # Asking for the usage takes a processor from the others, so it is done before, too.
    before, _ = open_loop_asking(context, node, store, lambda: has_usage() and time.monotonic() < due_at - 1)
    if time.monotonic() > due_at:
        context.note("The keys were due before the first p99 was measured: this machine fills too slowly.")
    time.sleep(max(0, due_at - time.monotonic()))
    meanwhile, gone_at = open_loop_asking(context, node, store, has_usage)
    return {"took_s": gone_at - due_at, "before": before, "meanwhile": meanwhile}


def open_loop_asking(context: Any, node: Any, store: str, ask: Callable[[], bool]) -> tuple[float, float]:
    """The p99 of an open loop while `ask` is called again and again, and when that first said no."""
    with ThreadPoolExecutor(1) as pool:
        p99 = pool.submit(open_loop, context, node, store)
        while ask():
            time.sleep(USAGE_EVERY_S)
        ended_at = time.monotonic()
        return p99.result(), ended_at


def open_loop(context: Any, node: Any, store: str) -> float:
    """The p99 in ms of sets that are due at their time, so many a second, as those of a service are."""
    keys = context.scratch / "insic.keys"
    keys.write_text("\n".join(node.api_keys) + "\n")
    command = [program("insic"), "--json", "--url", f"http://{node.address}", "bench", "--op", "set", "--store", "values" if store == "vs" else "cache",
               "--connections", 16, "--rate", OTHERS_RATE, "--duration", f"{OTHERS_S}s", "--api-keys-file", keys]
    return json.loads(output(command, 10 * OTHERS_S))["latency_us"]["p99"] / 1e3


def fill(address: str, store: str, api_key: str, first: int, due_at: float) -> None:
    ttl_ms = int((due_at - time.monotonic()) * 1e3)
    writes = [{"op": "set", "key": f"due:{number}", "value": "x" * 20, "ttl_ms": ttl_ms} for number in range(first, first + BATCH_KEYS)]
    status, said = admin.request(address, "POST", f"/{store}/batch", api_key, {"writes": writes}, timeout_s=60)
    if status != 200:
        raise SystemExit(f"a batch was answered {status}: {said.decode(errors='replace')}")
