"""What a node holds and takes in 512 MiB, beside a Valkey whose maxmemory is three quarters of that"""

import contextlib
import itertools
import resource
import shutil
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import admin
import peers
from hits import Redis
from pipelines import Rival
from report import Table
from resp import NUMBER, Failed, Target
from tenants import MIB, encode, exchange

BUDGET_MIB, PASSWORD, CACHE = 512, "the-password-of-the-bench-alone", 1
PAGE, PIPELINE, ROUNDS_MAX, CONNECTIONS, DURABLE_KEYS = "p" * 20_000, 100, 30, 8_000, 10_000_000
SIZES_KIB, FIELDS = (256, 512, 1_024, 2_048, 4_096, 8_192, 16_000), (10_000, 20_000, 50_000, 100_000)
needs = ()

# Yields each count that a server has reached. A refusal ends it, and the last count is the result.
Measure = Callable[[Target], Iterator[int]]


def estimate(arguments: Any) -> float:
    return 60 * len(arguments.operations or ROWS)


def read(client: Redis) -> Any:
    line = client.answers.readline().rstrip()
    if line[:1] in (b"-", b""):
        raise Failed(line[1:].decode() or "the server closed a connection")
    if line.startswith(b"*"):
        return [read(client) for _ in range(int(line[1:]))]
    if line.startswith(b"$"):
        return None if line == b"$-1" else client.answers.read(int(line[1:]) + 2)[:-2].decode()
    return line[1:].decode()


def ask(client: Redis, *words: str) -> Any:
    """Unlike `Redis.ask`, this reads arrays, and a refusal does not end the run."""
    client.socket.sendall(encode(*words))
    return read(client)


def connect(target: Target, database: int = 0) -> Redis:
    client = Redis(target.addresses[0])
    client.socket.settimeout(60)
    ask(client, "AUTH", PASSWORD)
    ask(client, "SELECT", str(database))
    return client


def sets(prefix: str, *arguments: str) -> Iterator[bytes]:
    """SETs of new keys, in a scattered order."""
    parts = encode("SET", prefix + NUMBER, *arguments).split(NUMBER.encode())
    return ((b"%012d" % (number * 1_236_067_977 % 2_000_000_000)).join(parts) for number in itertools.count())


def fill(client: Redis, round_keys: int, prefix: str, *arguments: str) -> int:
    """Sets new keys until the server evicts about as many as it gains. Returns the number of keys."""
    commands, held = sets(prefix, *arguments), int(ask(client, "DBSIZE"))
    for _ in range(ROUNDS_MAX):
        for _ in range(round_keys // PIPELINE):
            exchange(client.socket, b"".join(itertools.islice(commands, PIPELINE)))
        before, held = held, int(ask(client, "DBSIZE"))
        if abs(held - before) < round_keys / 4:
            break
    return held


def small_keys(target: Target, options: tuple[str, ...] = ()) -> Iterator[int]:
    yield fill(connect(target, CACHE), 300_000, "session:", "v" * 100, *options)


def durable_keys(target: Target) -> Iterator[int]:
    client, commands = connect(target), sets("session:", "v" * 100)
    for _ in range(DURABLE_KEYS // (PIPELINE * 100)):
        for _ in range(100):
            exchange(client.socket, b"".join(itertools.islice(commands, PIPELINE)))
        yield int(ask(client, "DBSIZE"))


def pages(target: Target) -> Iterator[int]:
    next(small_keys(target))
    client, cursor, names = connect(target, CACHE), "", set()
    fill(client, 5_000, "page:", PAGE, "EX", "3600")
    while cursor != "0":
        cursor, found = ask(client, "SCAN", cursor or "0", "MATCH", "page:*", "COUNT", "1000")
        names.update(found)
    yield sum(ask(client, "GET", name) == PAGE for name in names)


def value(target: Target) -> Iterator[int]:
    client = connect(target)
    for kib in SIZES_KIB:
        ask(client, "SET", "value", "v" * (kib << 10))
        yield len(ask(client, "GET", "value")) >> 10


def job(target: Target) -> Iterator[int]:
    client = connect(target)
    for kib in SIZES_KIB:
        ask(client, "EVAL", "redis.call('HSET', KEYS[1], 'data', ARGV[1])", "1", "job", "j" * (kib << 10))
        yield len(ask(client, "EVAL", "return redis.call('HGETALL', KEYS[1])", "1", "job")[1]) >> 10


def whole_hash(target: Target) -> Iterator[int]:
    client = connect(target)
    for first in range(0, FIELDS[-1], 1_000):
        ask(client, "HSET", "hash", *(word for number in range(first, first + 1_000) for word in (f"field:{number}", "v" * 100)))
        if first + 1_000 in FIELDS:
            yield len(ask(client, "HGETALL", "hash")) // 2


def connections(target: Target) -> Iterator[int]:
    kept = []
    for _ in range(CONNECTIONS):
        kept.append(connect(target))
        yield len(kept)


# By the names that `--operations` takes: the heading, the least ratio to the rival, and the measurement.
ROWS: dict[str, tuple[str, float, Measure]] = {
    "keys": ("cached keys of 100 bytes", 0.7, small_keys),
    "expiring": ("cached keys of 100 bytes with a deadline", 0.7, partial(small_keys, options=("EX", "3600"))),
    "durable": ("durable keys of 100 bytes", 1, durable_keys),
    "pages": ("cached pages of 20 kB after small keys", 0.5, pages),
    "value": ("KiB of a value", 1, value),
    "job": ("KiB of a job through scripts", 1, job),
    "hash": ("fields in one HGETALL", 1, whole_hash),
    "connections": ("connections", 1, connections),
}


def start_node(stack: contextlib.ExitStack, context: Any) -> Target:
    data = context.scratch / "insid"
    process, addresses = peers.insid_dev(data, {"password": PASSWORD, "memory": f"{BUDGET_MIB}MiB"})
    stack.callback(shutil.rmtree, data)
    stack.callback(process.kill)
    body = {"key_uuid": "default", "limits": admin.LIMITS | {"cache_databases": [CACHE], "cache_when_full": "evict"}}
    process.wait_for("the limits", lambda: admin.request(addresses["private"], "POST", "/admin/limits/set", peers.root_key(data), body)[0] == 200)
    return Target([addresses["resp"]], [process])


def reach(context: Any, what: str, measure: Measure, target: Target) -> tuple[int, float]:
    """Returns the count, and the server's peak of resident memory in MiB."""
    counts = [0]
    try:
        counts.extend(measure(target))
    except (Failed, OSError) as refusal:
        context.note(f"{what}: `{refusal}` after {counts[-1]:,}.")
    return counts[-1], target.processes[0].resident_bytes("VmHWM") / MIB


def run(context: Any) -> list[Table]:
    names = context.arguments.operations or list(ROWS)
    if not set(names) <= set(ROWS):
        raise SystemExit(f"the operations of this suite are {', '.join(ROWS)}")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    rival, rows = Rival.find(context), []
    settings = "--requirepass", PASSWORD, "--maxmemory", f"{BUDGET_MIB * 3 // 4}mb"
    for name in dict.fromkeys(names):
        what, least, measure = ROWS[name]
        if context.deadline.is_past(0):
            context.fail(f"{what}: the time was over")
            continue
        with contextlib.ExitStack() as stack:
            ours, peak = reach(context, f"InsiDB, {what}", measure, start_node(stack, context))
        with contextlib.ExitStack() as stack:
            policy = ("--appendonly", "yes") if name == "durable" else ("--maxmemory-policy", "allkeys-lru")
            theirs, their_peak = reach(context, f"{rival.name}, {what}", measure, rival.start(stack, context, name, *settings, *policy))
        ratio = ours / theirs if theirs else 0
        rows.append({"what": what, "ours": ours, "peak": peak, "theirs": theirs, "their_peak": their_peak, "ratio": ratio, "least": least})
        if ratio < least:
            context.fail(f"{what}: the ratio is {ratio:.3f}, and must be at least {least}")
        if peak > BUDGET_MIB:
            context.fail(f"{what}: the node has passed its budget")
    columns = [("what", "what", None), ("InsiDB", "ours", 0), ("peak MiB", "peak", 0), (rival.name, "theirs", 0),
               ("its peak MiB", "their_peak", 0), ("ratio", "ratio", 2), ("least ratio", "least", 1)]
    return [Table(f"The capacity of {BUDGET_MIB} MiB", columns, rows)]
