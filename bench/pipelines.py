"""Commands, scripts, pipelines and transactions of Redis clients on one node, beside Valkey or Redis, and Kvrocks"""

import contextlib
import os
import re
import statistics
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import machine
import peers
import resp
from processes import program
from report import Table
from resp import KEYS, NUMBER, Command, Load, Series, Target

CONNECTIONS, VALUE_BYTES, FILL_KEYS = 64, 100, 1_000
VALUE_STORE, CACHE = 0, 1
SYNC_ALWAYS = ("--appendonly", "yes", "--appendfsync", "always")
needs = ()

KEY, VALUE = f"key:{NUMBER}", "v" * VALUE_BYTES
# No key that a GET reads may expire during the suite.
DAY_S = "86400"
LIMITER_SCRIPT = ("local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('PEXPIRE', KEYS[1], 60000) end "
                  "return {n, redis.call('PTTL', KEYS[1])}")
GET, SET = Command(("GET", KEY), lines=2), Command(("SET", KEY, VALUE))
LIMITER, LIMITER_ONE_KEY = (Command(("EVAL", LIMITER_SCRIPT, "1", key), lines=3) for key in (f"rate:{NUMBER}", "rate"))
COUNT = Command(("INCR", f"count:{NUMBER}")), Command(("EXPIRE", f"count:{NUMBER}", "60"))

COMMANDS = {
    "get": Load(VALUE_STORE, (GET,)),
    "get, pipelines of 16": Load(VALUE_STORE, (GET,), 16),
    "durable set": Load(VALUE_STORE, (SET,)),
    "durable set, pipelines of 16": Load(VALUE_STORE, (SET,), 16),
    "cache set": Load(CACHE, (SET,)),
    "cache set, pipelines of 16": Load(CACHE, (SET,), 16),
    "cache set with an expiry, pipelines of 16": Load(CACHE, (Command(("SET", KEY, VALUE, "EX", "600")),), 16),
    "durable INCR, one key": Load(VALUE_STORE, (Command(("INCR", "hits")),)),
    "durable SET NX of a lock that is held": Load(VALUE_STORE, (Command(("SET", "lock", "owner", "NX", "EX", DAY_S)),)),
    "durable GETEX, pipelines of 16": Load(VALUE_STORE, (Command(("GETEX", KEY, "EX", DAY_S), lines=2),), 16),
    "durable limiter script": Load(VALUE_STORE, (LIMITER,)),
    "durable limiter script, one key": Load(VALUE_STORE, (LIMITER_ONE_KEY,)),
    "cache limiter script": Load(CACHE, (LIMITER,)),
    "cache limiter script, one key": Load(CACHE, (LIMITER_ONE_KEY,)),
    "durable INCRBYFLOAT, one key": Load(VALUE_STORE, (Command(("INCRBYFLOAT", "spent", "0.25"), lines=2),)),
}
SEQUENCES = {
    "durable pipeline of GET, SET, INCR, EXPIRE and the limiter script": Load(VALUE_STORE, (GET, SET, *COUNT, LIMITER)),
    "durable MULTI of INCR and EXPIRE": Load(VALUE_STORE, (Command(("MULTI",)), *COUNT, Command(("EXEC",), lines=3))),
}
LOADS = COMMANDS | SEQUENCES


@dataclass(frozen=True)
class Rival:
    """The server that InsiDB is compared with."""

    program: str
    name: str
    version: str

    @staticmethod
    def find(context: Any) -> "Rival":
        """Valkey if it is installed, else Redis. The results name the choice."""
        for server, name in (("valkey-server", "Valkey"), ("redis-server", "Redis")):
            if program(server) and (version := re.search(r"v=([\d.]+)", machine.version(server))):
                context.note(f"The peer is {name} {version[1]}.")
                return Rival(server, name, version[1])
        raise SystemExit("this suite needs valkey-server or redis-server: bench/README.md explains how to install them")

    def start(self, stack: contextlib.ExitStack, context: Any, name: str, *settings: str) -> Target:
        [peer] = peers.redis(name, context.scratch, *settings, server=self.program)
        stack.callback(peer.processes[0].kill)
        return Target([peer.address], peer.processes)


def estimate(arguments: Any) -> float:
    return 10 + arguments.rounds * (1 + len(LOADS) * 3 * (arguments.seconds + 0.3))


def run(context: Any) -> list[Table]:
    rival = Rival.find(context)
    rows = measure(context, rival, LOADS, fill, with_kvrocks=True)
    means = [mean("single commands", [rows[what] for what in COMMANDS]), mean("all", list(rows.values()))]
    both = [*columns(rival), ("Kvrocks /s", "kvrocks", 0), ("ratio to Kvrocks", "kvrocks_ratio", 2)]
    return [Table(f"{CONNECTIONS} connections, {KEYS:,} keys, values of {VALUE_BYTES} bytes", both, list(rows.values())),
            Table(f"Ratios to {rival.name} {rival.version}",
                  [("loads", "what", None), ("count", "count", 0), ("geometric mean", "mean", 2), ("lowest", "lowest", 2)], means)]


def start_ours(stack: contextlib.ExitStack, data: Path, insid: Path | None = None) -> Target:
    process, addresses = peers.insid_dev(data, insid=insid, needs_resp=True)
    stack.callback(process.kill)
    return Target([addresses["resp"]], [process], peers.root_key(data))


def start_kvrocks(stack: contextlib.ExitStack, context: Any) -> Target | None:
    if not program("kvrocks"):
        context.note("NOT MEASURED: Kvrocks is not installed.")
        return None
    context.note(f"{machine.version('kvrocks')} syncs every write, and has one worker for each processor.")
    settings = "--rocksdb.write_options.sync", "yes", "--workers", str(os.cpu_count())
    return Rival("kvrocks", "Kvrocks", "").start(stack, context, "kvrocks", *settings)


def measure(context: Any, rival: Rival, loads: dict[str, Load], prepare: Callable[[Target], None],
            with_kvrocks: bool = False) -> dict[str, dict[str, Any]]:
    """Runs each load against new servers, and returns its row."""
    context.note(f"{rival.name} runs with `appendfsync always` in the durable rows, and without persistence in the others.")
    with contextlib.ExitStack() as stack:
        ours = start_ours(stack, context.scratch / "insid")
        durable, in_memory = rival.start(stack, context, "fsync", *SYNC_ALWAYS), rival.start(stack, context, "memory")
        kvrocks = start_kvrocks(stack, context) if with_kvrocks else None
        for target in filter(None, (ours, durable, in_memory, kvrocks)):
            prepare(target)
        sides = {what: (Series(f"{what}, InsiDB", ours, load, CONNECTIONS),
                        Series(f"{what}, {rival.name}", durable if what.startswith("durable") else in_memory, load, CONNECTIONS),
                        Series(f"{what}, Kvrocks", kvrocks, load, CONNECTIONS) if kvrocks and load.database == VALUE_STORE else None)
                 for what, load in loads.items()}
        resp.rounds(context, [series for side in sides.values() for series in side if series])
    rows = {}
    for what, (mine, theirs, third) in sides.items():
        beside = compare(what, mine, third)
        rows[what] = compare(what, mine, theirs) | {"kvrocks": beside.get("theirs"), "kvrocks_ratio": beside.get("ratio")}
    return rows


def fill(target: Target) -> None:
    client = target.connect(target.addresses[0], VALUE_STORE)
    for first in range(0, KEYS, FILL_KEYS):
        keys = (KEY.replace(NUMBER, f"{number:012}") for number in range(first, first + FILL_KEYS))
        client.ask("MSET", *(word for key in keys for word in (key, VALUE)))


def columns(rival: Rival) -> list[tuple[str, str, int | None]]:
    """The columns for the rows of `compare`."""
    return [("what", "what", None), ("InsiDB /s", "ours", 0), (f"{rival.name} /s", "theirs", 0), ("ratio", "ratio", 2),
            ("ratio by round", "spread", None), ("InsiDB CPU us", "ours_cpu_us", 1), (f"{rival.name} CPU us", "theirs_cpu_us", 1),
            ("generator % at InsiDB", "ours_generator", 0), (f"generator % at {rival.name}", "theirs_generator", 0)]


def compare(what: str, ours: Series, theirs: Series | None) -> dict[str, Any]:
    """The medians of both series, their ratio, and the range of the ratios within a round."""
    row: dict[str, Any] = {"what": what}
    for side, series in (("ours", ours), ("theirs", theirs)):
        if series and series.has_failed:
            row["spread"] = "FAILED"
        elif series and series.runs:
            row[side] = statistics.median(run.rate for run in series.runs)
            row[f"{side}_cpu_us"] = statistics.median(run.cpu_us for run in series.runs)
            row[f"{side}_generator"] = statistics.median(run.generator for run in series.runs)
    if theirs and {"ours", "theirs"} <= row.keys() and (ratios := [mine.rate / other.rate for mine, other in zip(ours.runs, theirs.runs)]):
        row |= {"ratio": row["ours"] / row["theirs"], "spread": f"{min(ratios):.2f} to {max(ratios):.2f}"}
    return row


def mean(what: str, rows: list[dict[str, Any]]) -> dict[str, Any]:
    """There is no mean unless every row has a ratio: leaving out a failed row would raise it."""
    ratios = [row["ratio"] for row in rows if "ratio" in row]
    if len(ratios) < len(rows):
        return {"what": f"{what}: {len(rows) - len(ratios)} without a result", "count": len(rows)}
    return {"what": what, "count": len(rows), "mean": statistics.geometric_mean(ratios), "lowest": min(ratios)}
