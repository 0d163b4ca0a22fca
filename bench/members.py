"""Hashes, sets, sorted sets and lists on one node, beside Valkey or Redis: rates, the cost of size, and memory"""

import contextlib
import statistics
import time
from typing import Any

import pipelines
from pipelines import CACHE, CONNECTIONS, VALUE_STORE, Rival
from report import Table
from resp import KEYS, NUMBER, Command, Load, Target

needs = ()
SMALL, LARGE, HASHES, STEP = 1_000, 10_000_000, 1_000_000, 10_000
FIELDS = tuple(word for number in range(10) for word in (f"field{number}", "v" * 10))
WINDOW = ("local t = redis.call('TIME') local now = t[1] * 1000 + math.floor(t[2] / 1000) "
          "redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, now - 1000) if redis.call('ZCARD', KEYS[1]) >= 100 then return 0 end "
          "redis.call('ZADD', KEYS[1], now, t[1] .. t[2]) redis.call('PEXPIRE', KEYS[1], 60000) return 1")
FILL_HASHES = "for n = ARGV[1], ARGV[2] do redis.call('HSET', string.format('user:%012d', n), unpack(ARGV, 3)) end return 1"


def loads() -> dict[str, Load]:
    found = {"get": Load(VALUE_STORE, (pipelines.GET,)), "durable set": Load(VALUE_STORE, (pipelines.SET,))}
    for keys, number in (("many keys", NUMBER), ("one key", "0" * 12)):
        for what, commands in {
            "HGETALL of ten fields": (Command(("HGETALL", f"user:{number}"), lines=41),),
            "durable HSET": (Command(("HSET", f"hash:{number}", NUMBER, "v" * 100)),),
            "durable SADD and SREM": (Command(("SADD", f"set:{number}", NUMBER)), Command(("SREM", f"set:{number}", NUMBER))),
            "durable ZADD with INCR": (Command(("ZADD", f"scores:{number}", "INCR", "1", NUMBER), lines=2),),
            "durable sliding window": (Command(("EVAL", WINDOW, "1", f"window:{number}")),),
            "durable LPUSH and BRPOP": (Command(("LPUSH", f"jobs:{number}", "v" * 100)), Command(("BRPOP", f"jobs:{number}", "0"), lines=5)),
        }.items():
            found[f"{what}, {keys}"] = Load(VALUE_STORE, commands)
    return found


def estimate(arguments: Any) -> float:
    return 400 + arguments.rounds * (1 + len(loads()) * 2 * (arguments.seconds + 0.3))


def run(context: Any) -> list[Table]:
    rival = Rival.find(context)
    rows = pipelines.measure(context, rival, loads(), fill)
    rates = Table(f"{CONNECTIONS} connections, {KEYS:,} keys", pipelines.columns(rival), list(rows.values()))
    return [rates, memory(context, rival), sizes(context)]


def fill(target: Target) -> None:
    pipelines.fill(target)
    fill_hashes(target, VALUE_STORE, KEYS, FIELDS)


def fill_hashes(target: Target, database: int, count: int, fields: tuple[str, ...]) -> None:
    client = target.connect(target.addresses[0], database)
    for first in range(0, count, 500):
        client.ask("EVAL", FILL_HASHES, "0", str(first), str(first + 499), *fields)


def memory(context: Any, rival: Rival) -> Table:
    rows = []
    with contextlib.ExitStack() as stack:
        targets = {"InsiDB": pipelines.start_ours(stack, context.scratch / "small"), rival.name: rival.start(stack, context, "hashes")}
        for name, target in targets.items():
            before = target.processes[0].resident_bytes()
            fill_hashes(target, CACHE, HASHES, FIELDS[:6])
            rows.append({"what": name, "mib": (target.processes[0].resident_bytes() - before) / 2**20})
    return Table(f"{HASHES:,} hashes of three fields in the Cache", [("server", "what", None), ("resident MiB", "mib", 0)], rows)


def sizes(context: Any) -> Table:
    """The latency of one client on a small and on a large hash."""
    rows = []
    with contextlib.ExitStack() as stack:
        target = pipelines.start_ours(stack, context.scratch / "sizes")
        client = target.connect(target.addresses[0], VALUE_STORE)

        def took_ms(*words: str) -> float:
            start = time.perf_counter()
            client.ask(*words)
            return (time.perf_counter() - start) * 1000

        for size in (SMALL, LARGE):
            for first in range(0, size, STEP):
                client.ask("HSET", "hash", *(word for field in range(first, min(first + STEP, size)) for word in (str(field), "v")))
            fields = [str(field) for field in range(0, size, size // SMALL)]
            rows.append({"what": f"{size:,}", "read": statistics.median(took_ms("HGET", "hash", field) for field in fields),
                         "write": statistics.median(took_ms("HSET", "hash", field, "w") for field in fields),
                         "delete": took_ms("DEL", "hash"),
                         "after": statistics.median(took_ms("SET", field, "v") for field in fields)})
    columns = [("fields", "what", None), ("HGET p50 ms", "read", 3), ("HSET p50 ms", "write", 3), ("DEL ms", "delete", 2),
               ("SET p50 ms while its rows are removed", "after", 3)]
    return Table("One hash in the Value Store, one connection", columns, rows)
